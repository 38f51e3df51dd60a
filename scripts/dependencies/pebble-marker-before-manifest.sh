#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7.
# Expected: a store opens after a power failure at any moment, as simulated by pebble's own vfs.MemFS.CrashClone.
# Observed: when pebble rotates its manifest, it creates the marker that names the new manifest before it syncs the
#           directory. If a power failure keeps only the later of the two directory entries, Open returns an error
#           because the manifest does not exist. A sync of the directory before the marker prevents it.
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
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// markerFS simulates power failures just after the creation of each manifest marker.
type markerFS struct {
	*vfs.MemFS
	armed, syncFirst bool
	clones           []*vfs.MemFS
}

func (fs *markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !strings.Contains(name, "marker.manifest.") || !fs.armed {
		return fs.MemFS.Create(name, category)
	}
	if fs.syncFirst {
		dir, err := fs.OpenDir("db")
		check(err)
		check(errors.Join(dir.Sync(), dir.Close()))
	}
	file, err := fs.MemFS.Create(name, category)
	for seed := range uint64(50) {
		config := vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(seed, 0))}
		fs.clones = append(fs.clones, fs.CrashClone(config))
	}
	return file, err
}

// countRefusals returns the number of power failures after which Open misses the manifest.
func countRefusals(syncFirst bool) int {
	fs := &markerFS{MemFS: vfs.NewCrashableMem(), syncFirst: syncFirst}
	db, err := pebble.Open("db", &pebble.Options{FS: fs, MaxManifestFileSize: 1})
	check(err)
	fs.armed = true
	for _, key := range []string{"a", "b", "c"} {
		check(db.Set([]byte(key), nil, pebble.Sync))
		check(db.Flush())
	}
	check(db.Close())

	refusals := 0
	var example error
	for _, clone := range fs.clones {
		db, err := pebble.Open("db", &pebble.Options{FS: clone})
		if errors.Is(err, os.ErrNotExist) && strings.Contains(err.Error(), "MANIFEST") {
			refusals++
			example = err
			continue
		}
		check(err)
		check(db.Close())
	}
	fmt.Printf("extra sync: %v; Open fails %d of %d times: %v\n", syncFirst, refusals, len(fs.clones), example)
	return refusals
}

func main() {
	if countRefusals(true) > 0 || countRefusals(false) == 0 {
		fmt.Println("this is new: Open used to fail without the extra sync, and only then")
		os.Exit(1)
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -o program . 2>build.log || { cat build.log; exit 1; }
./program 2> >(grep -v 'WAL\|(db,\|(dir' >&2)
