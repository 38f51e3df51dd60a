package fstree

import "io/fs"

// StoredBytes returns the length of a file. Windows allocates all of it, unless the file is marked as sparse.
func StoredBytes(info fs.FileInfo) int64 { return info.Size() }
