#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7.
# Expected: if the file system returns an error for one sstable after Open, the background job that collects table
#           statistics gives up on that file, or waits before it tries again.
# Observed: the job tries again at once, and calls EventListener.BackgroundError each time. The script lets 1,000 reads
#           fail, and an idle store uses them up in well under a second. The default listener logs a line for each.
#           TableStatsLoaded fires only after the file has become readable.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="${GOFLAGS:-} -mod=mod" CGO_ENABLED=0

cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

const failures = 1000

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	mem := vfs.NewMem()
	db, err := pebble.Open("db", &pebble.Options{FS: mem})
	check(err)
	check(db.Set([]byte("a"), nil, pebble.Sync))
	check(db.Flush())
	check(db.Close())

	var reads, reports atomic.Int64
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") && reads.Add(1) <= failures {
			return syscall.EIO
		}
		return nil
	}))
	loaded := make(chan struct{})
	started := time.Now()
	db, err = pebble.Open("db", &pebble.Options{FS: fs, EventListener: &pebble.EventListener{
		BackgroundError:  func(error) { reports.Add(1) },
		TableStatsLoaded: func(pebble.TableStatsInfo) { close(loaded) },
	}})
	check(err)
	select {
	case <-loaded:
	case <-time.After(5 * time.Second):
	}
	fmt.Printf("%d background errors in %v\n", reports.Load(), time.Since(started).Round(time.Millisecond))
	if reports.Load() != failures {
		fmt.Println("this is new: the job used to repeat the read without a pause")
		os.Exit(1)
	}
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -o program . 2>build.log || { cat build.log; exit 1; }
./program 2> >(grep -v 'WAL\|(db,' >&2)
