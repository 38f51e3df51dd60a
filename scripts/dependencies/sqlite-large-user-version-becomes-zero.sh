#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: PRAGMA user_version stores the number that it is given, or returns an error if the number does not fit.
# Observed: a number above 2,147,483,647 returns nil and resets the version to 0. A program that keeps its position in a
#           log there starts again from the beginning.
# Output:   largest=2147483647 next=0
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
	"database/sql"
	"fmt"
	"log"

	_ "modernc.org/sqlite"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func store(db *sql.DB, version int64) (stored int64) {
	_, err := db.Exec(fmt.Sprint("PRAGMA user_version = ", version))
	check(err)
	check(db.QueryRow("PRAGMA user_version").Scan(&stored))
	return stored
}

func main() {
	db, err := sql.Open("sqlite", "test.db")
	check(err)
	fmt.Printf("largest=%d next=%d\n", store(db, 1<<31-1), store(db, 1<<31))
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "largest=2147483647 next=0" ]
