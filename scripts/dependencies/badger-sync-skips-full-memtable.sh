#!/usr/bin/env bash
# Software: github.com/dgraph-io/badger/v4 v4.9.6.
# Expected: after DB.Sync has returned nil, every earlier commit is on disk.
# Observed: Sync covers only the log of the active memtable and the value log. If a memtable has just become full, its
#           commits are in a log that was never synced, until a background flush has written their sstable. Sync does
#           not wait for that flush. A power failure in between can lose those commits and keep later ones. The output
#           says which files had been synced when Sync returned.
# Output:   first_log=0 second_log=1 sstables=0
#
# Requires Linux, strace, Go and a module proxy. The script runs in a temporary directory, prints its results, and fails
# if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath" CGO_ENABLED=0

cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/dgraph-io/badger/v4"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	db, err := badger.Open(badger.DefaultOptions("db").WithLogger(nil))
	check(err)
	// Write until the first memtable is full, which creates the log of the second one.
	for i := range 100_000 {
		check(db.Update(func(txn *badger.Txn) error { return txn.Set(fmt.Append(nil, i), make([]byte, 4000)) }))
		if _, err := os.Stat("db/00002.mem"); err == nil {
			break
		}
	}
	check(db.Sync())
	fmt.Println("RETURNED")
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/dgraph-io/badger/v4@v4.9.6 2>/dev/null
go build -o finding .
# Badger maps its files and syncs them with msync, so the addresses in the trace identify the files.
strace -f -z -y -o trace -e trace=mmap,msync,fsync,fdatasync,write ./finding >/dev/null
output=$(awk '
	/ mmap\(/ && match($0, /[0-9]+\.(mem|sst)>/) { files[$NF] = substr($0, RSTART, RLENGTH - 1) }
	/ msync\(/ && match($0, /0x[0-9a-f]+/) { synced[files[substr($0, RSTART, RLENGTH)]] = 1 }
	/ f(data)?sync\(/ && match($0, /[0-9]+\.(mem|sst)>/) { synced[substr($0, RSTART, RLENGTH - 1)] = 1 }
	/"RETURNED/ {
		printf "first_log=%d second_log=%d sstables=%d\n", synced["00001.mem"], synced["00002.mem"], synced["000001.sst"]
		exit
	}' trace)
echo "$output"
[ "$output" = "first_log=0 second_log=1 sstables=0" ]
