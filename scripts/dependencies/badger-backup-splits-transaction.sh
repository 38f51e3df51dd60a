#!/usr/bin/env bash
# Software: github.com/dgraph-io/badger/v4 v4.9.6.
# Expected: a full DB.Backup beside a writer holds the database as it was at one moment, so it has all or nothing of
#           each transaction.
# Observed: each of the backup's goroutines opens its own read transaction, and copies some of the key ranges. Here
#           every transaction sets 100 keys to the same number, and a backup holds different numbers for them. Backup
#           returns nil. A scan in one View always sees a single number.
# Output:   view_differs=false backup_differs=true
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
	"bytes"
	"fmt"
	"log"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

const counters = 100

func open(dir string) *badger.DB {
	options := badger.DefaultOptions(dir).WithInMemory(dir == "").WithLogger(nil)
	db, err := badger.Open(options.WithMemTableSize(8 << 20))
	check(err)
	return db
}

func counterKey(i int) []byte { return fmt.Appendf(nil, "%03d/counter", i) }

func setCounters(db *badger.DB, number int) {
	check(db.Update(func(txn *badger.Txn) error {
		for i := range counters {
			check(txn.Set(counterKey(i), fmt.Append(nil, number)))
		}
		return nil
	}))
}

func countersDiffer(db *badger.DB) bool {
	numbers := make(map[string]bool)
	check(db.View(func(txn *badger.Txn) error {
		for i := range counters {
			item, err := txn.Get(counterKey(i))
			check(err)
			number, err := item.ValueCopy(nil)
			check(err)
			numbers[string(number)] = true
		}
		return nil
	}))
	return len(numbers) > 1
}

func main() {
	// Other data between the counters gives the backup several key ranges.
	db := open("db")
	batch := db.NewWriteBatch()
	for i := range 100_000 {
		check(batch.Set(fmt.Appendf(nil, "%03d/other/%d", i%counters, i), make([]byte, 200)))
	}
	check(batch.Flush())
	setCounters(db, 0)

	var writer sync.WaitGroup
	var stop atomic.Bool
	writer.Go(func() {
		for number := 1; !stop.Load(); number++ {
			setCounters(db, number)
		}
	})
	var viewDiffers, backupDiffers bool
	for attempt := 0; attempt < 100 && !backupDiffers; attempt++ {
		viewDiffers = viewDiffers || countersDiffer(db)
		var backup bytes.Buffer
		_, err := db.Backup(&backup, 0)
		check(err)
		restored := open("")
		check(restored.Load(&backup, 16))
		backupDiffers = countersDiffer(restored)
		check(restored.Close())
	}
	stop.Store(true)
	writer.Wait()
	check(db.Close())
	fmt.Printf("view_differs=%t backup_differs=%t\n", viewDiffers, backupDiffers)
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/dgraph-io/badger/v4@v4.9.6 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "view_differs=false backup_differs=true" ]
