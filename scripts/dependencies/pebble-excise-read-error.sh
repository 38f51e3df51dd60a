#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7.
# Expected: when one read of a table fails during DB.Excise, Excise returns the error or succeeds. In both cases the
#           keys outside the excised span remain.
# Observed: Excise returns nil, and keys of that table outside the span are gone, also after reopening. Pebble seeks
#           in the table to find the bounds of what remains (determineLeftTableBounds and determineRightTableBounds).
#           It takes a failed seek for "no keys", because it does not check the error of the iterator.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS=-mod=mod CGO_ENABLED=0

cat >main.go <<'GO'
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// survives excises [b, c) from a table with the keys a and b, and reports whether a remains.
func survives(failRead bool) bool {
	var armed atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		firstBlock := op.Kind == errorfs.OpFileReadAt && op.Offset == 0 && strings.HasSuffix(op.Path, ".sst")
		if firstBlock && armed.Swap(false) {
			return syscall.EIO
		}
		return nil
	}))
	options := &pebble.Options{FS: fs, FormatMajorVersion: pebble.FormatNewest}
	db, err := pebble.Open("db", options)
	check(err)
	check(db.Set([]byte("a"), make([]byte, 100), pebble.Sync))
	check(db.Set([]byte("b"), make([]byte, 100), pebble.Sync))
	check(db.Flush())
	armed.Store(failRead)
	exciseErr := db.Excise(context.Background(), pebble.KeyRange{Start: []byte("b"), End: []byte("c")})
	armed.Store(false)
	check(db.Close())

	db, err = pebble.Open("db", options)
	check(err)
	_, _, err = db.Get([]byte("a"))
	fmt.Printf("read fails: %v; error of Excise: %v; error of Get(a) after reopening: %v\n", failRead, exciseErr, err)
	return !errors.Is(err, pebble.ErrNotFound)
}

func main() {
	if !survives(false) || survives(true) {
		fmt.Println("this is new: the key used to disappear if, and only if, the read failed")
		os.Exit(1)
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -o program . 2>build.log || { cat build.log; exit 1; }
./program 2> >(grep -v 'WAL\|(db,' >&2)
