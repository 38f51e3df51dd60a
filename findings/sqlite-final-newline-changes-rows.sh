#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1); Go 1.26.
# Expected: a newline after the last semicolon of a query does not change its result.
# Observed: if the last of two statements finds no row, the query returns no row. With a final newline, as in most raw
#           strings and files, it returns the rows of the first statement instead. The driver replaces earlier rows with
#           an empty result only if the statement ends at the last byte of the text.
# Output:   without_newline=none with_newline=first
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
	"errors"
	"fmt"
	"log"

	_ "modernc.org/sqlite"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func firstRow(db *sql.DB, query string) (text string) {
	err := db.QueryRow(query).Scan(&text)
	if errors.Is(err, sql.ErrNoRows) {
		return "none"
	}
	check(err)
	return text
}

func main() {
	db, err := sql.Open("sqlite", "test.db")
	check(err)
	const query = "SELECT 'first'; SELECT 'second' WHERE false;"
	fmt.Printf("without_newline=%s with_newline=%s\n", firstRow(db, query), firstRow(db, query+"\n"))
	check(db.Close())
}
GO
go mod init finding 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "without_newline=none with_newline=first" ]
