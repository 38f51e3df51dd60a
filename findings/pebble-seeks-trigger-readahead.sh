#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7; Go 1.26.
# Expected: an iterator that only seeks to keys 100 kB apart reads one block for each, in either order of the keys.
# Observed: in ascending order, pebble takes the seeks for a sequential read. It prefetches the data between them, and
#           then opens the table again for sequential reads. In descending order it does neither:
#             ascending: 262144 bytes prefetched, 1 opens for sequential reads
#             descending: 0 bytes prefetched, 0 opens for sequential reads
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath" CGO_ENABLED=0

cat >main.go <<'GO'
package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type countingFS struct {
	vfs.FS
	sequentialOpens, prefetched int64
}

func (fs *countingFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	if slices.Contains(options, vfs.SequentialReadsOption) {
		fs.sequentialOpens++
	}
	file, err := fs.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return countingFile{file, fs}, nil
}

type countingFile struct {
	vfs.File
	fs *countingFS
}

func (f countingFile) Prefetch(offset, length int64) error {
	f.fs.prefetched += length
	return f.File.Prefetch(offset, length)
}

func key(i int) []byte { return fmt.Appendf(nil, "key-%04d", i) }

// seek writes one table, and seeks to 16 of its keys.
func seek(order string, first, step int) *countingFS {
	fs := &countingFS{FS: vfs.Default}
	db, err := pebble.Open(order, &pebble.Options{FS: fs})
	must(err)
	defer db.Close()
	batch, value := db.NewBatch(), make([]byte, 1000)
	for i := range 1600 {
		rand.Read(value)
		must(batch.Set(key(i), value, nil))
	}
	must(batch.Commit(pebble.NoSync))
	must(db.Flush())
	iter, err := db.NewIter(nil)
	must(err)
	for i := range 16 {
		iter.SeekGE(key(first + i*step))
	}
	must(iter.Close())
	fmt.Printf("%s: %d bytes prefetched, %d opens for sequential reads\n", order, fs.prefetched, fs.sequentialOpens)
	return fs
}

func main() {
	up, down := seek("ascending", 0, 100), seek("descending", 1500, -100)
	if up.prefetched == 0 || up.sequentialOpens == 0 || down.prefetched > 0 || down.sequentialOpens > 0 {
		log.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -o program . 2>build.log || { cat build.log; exit 1; }
./program 2> >(grep -v 'WAL' >&2)
