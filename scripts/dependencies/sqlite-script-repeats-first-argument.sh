#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: Exec with two statements, two "?" and the arguments 10 and 20 stores 10 and 20, or returns an error.
# Observed: it stores 10 twice and returns nil. The driver numbers the parameters of each statement from 1, and does not
#           report that no statement has used the second argument.
# Output:   debit=10 credit=10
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

func exec(db *sql.DB, statement string, arguments ...any) {
	_, err := db.Exec(statement, arguments...)
	check(err)
}

func main() {
	db, err := sql.Open("sqlite", "test.db")
	check(err)
	exec(db, "CREATE TABLE debits (n); CREATE TABLE credits (n)")
	exec(db, "INSERT INTO debits VALUES (?); INSERT INTO credits VALUES (?)", 10, 20)
	var debit, credit int
	check(db.QueryRow("SELECT debits.n, credits.n FROM debits, credits").Scan(&debit, &credit))
	fmt.Printf("debit=%d credit=%d\n", debit, credit)
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "debit=10 credit=10" ]
