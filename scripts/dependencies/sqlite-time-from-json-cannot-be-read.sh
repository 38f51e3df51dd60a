#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: a time.Time that was written to a DATETIME column can be scanned into a time.Time.
# Observed: with the default options, that fails for a time whose zone has no name, which is what encoding/json returns
#           for an offset other than the local one. The write succeeds. The driver stores Time.String, here "... +0530
#           +0530", and cannot parse that text. The same row can be read if the writer's local zone happens to have that
#           offset.
# Output:   writer_in_utc=false writer_in_india=true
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
	"encoding/json"
	"fmt"
	"log"
	"time"

	_ "modernc.org/sqlite"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func exec(db *sql.DB, statement string, arguments ...any) {
	_, err := db.Exec(statement, arguments...)
	check(err)
}

func readable(db *sql.DB, document string) bool {
	var written, read time.Time
	check(json.Unmarshal([]byte(document), &written))
	exec(db, "REPLACE INTO events VALUES (1, ?)", written)
	return db.QueryRow("SELECT at FROM events").Scan(&read) == nil && read.Equal(written)
}

func main() {
	db, err := sql.Open("sqlite", "test.db")
	check(err)
	exec(db, "CREATE TABLE events (id INTEGER PRIMARY KEY, at DATETIME)")
	const document = `"2026-01-15T12:00:00+05:30"`
	time.Local = time.UTC
	fmt.Print("writer_in_utc=", readable(db, document))
	time.Local = time.FixedZone("IST", (5*60+30)*60)
	fmt.Printf(" writer_in_india=%t\n", readable(db, document))
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "writer_in_utc=false writer_in_india=true" ]
