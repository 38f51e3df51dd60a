package disk

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

const (
	// logHeadroom is how many bytes of disk space stay allocated beyond the end of the log file. The log grows
	// into them when the disk is full. They hold four times the 1 MiB of entries that trigger a snapshot.
	logHeadroom = 4 << 20
	// spareSuffix marks the file that receives the next version of the identity.
	spareSuffix = ".spare"
)

// keepHeadroom allocates the log file and logHeadroom more bytes, because bbolt extends its file without allocating
// blocks. After a failure the log uses the headroom that it has, and the next call tries again. Calls must not
// overlap.
func (l *Log) keepHeadroom() {
	info, err := os.Stat(l.path)
	if err != nil {
		return
	}
	size := info.Size() + logHeadroom
	if size > l.allocated && allocate(l.path, size) == nil {
		l.allocated = size
	}
}

// replaceUsingSpare replaces a file atomically, like fsutil.WriteDurably. It overwrites a spare file and then
// exchanges the two files, so it needs no free disk space once both exist.
func replaceUsingSpare(path string, b []byte) error {
	// An earlier process may have exited before its exchange was durable.
	if err := fsutil.SyncDir(filepath.Dir(path)); err != nil {
		return err
	}
	spare := path + spareSuffix
	f, err := os.OpenFile(spare, os.O_WRONLY|os.O_CREATE, 0o600) //#nosec G304 -- the operator chooses DataDir
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Truncate(int64(len(b))), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := exchange(spare, path); err != nil {
		return fsutil.Rename(spare, path) // The file is new, or the file system cannot exchange files.
	}
	return fsutil.SyncDir(filepath.Dir(path))
}
