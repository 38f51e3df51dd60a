#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: in WAL mode with synchronous=NORMAL, a checkpoint syncs the WAL. So after Exec("PRAGMA
#           wal_checkpoint(FULL)") has returned nil, all earlier commits survive a power failure.
# Observed: while another connection reads an older state, as a backup does, the checkpoint has no page to copy and
#           syncs no file. Exec still returns nil, because SQLite reports the blocked checkpoint in a result row. A
#           commit with synchronous=FULL does sync the WAL beside the same reader. The output counts the sync calls of
#           each step.
# Output:   checkpoint_alone=2 checkpoint_beside_reader=0 commit_beside_reader=1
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

func exec(db *sql.DB, statement string, arguments ...any) {
	_, err := db.Exec(statement, arguments...)
	check(err)
}

// step prints a marker before and after the statement, so that the trace shows which system calls belong to it.
func step(db *sql.DB, name, statement string) {
	fmt.Println("BEGIN", name)
	exec(db, statement)
	fmt.Println("END", name)
}

func main() {
	db, err := sql.Open("sqlite", "test.db?_journal_mode=WAL&_synchronous=NORMAL&_busy_timeout=100")
	check(err)
	exec(db, "CREATE TABLE numbers (n)")
	step(db, "checkpoint_alone", "PRAGMA wal_checkpoint(FULL)")

	reader, err := db.Begin()
	check(err)
	var count int
	check(reader.QueryRow("SELECT count(*) FROM numbers").Scan(&count))
	exec(db, "INSERT INTO numbers VALUES (1)")
	step(db, "checkpoint_beside_reader", "PRAGMA wal_checkpoint(FULL)")
	step(db, "commit_beside_reader", "PRAGMA synchronous = FULL; INSERT INTO numbers VALUES (2)")
	check(reader.Rollback())
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
strace -f -o trace -e trace=fsync,fdatasync,write ./finding >/dev/null
output=$(awk '
	/"BEGIN / { syncs = 0 }
	/ (fsync|fdatasync)\(/ { syncs++ }
	match($0, /"END [a-z_]+/) { print substr($0, RSTART + 5, RLENGTH - 5) "=" syncs }' trace | paste -s -d ' ')
echo "$output"
[ "$output" = "checkpoint_alone=2 checkpoint_beside_reader=0 commit_beside_reader=1" ]
