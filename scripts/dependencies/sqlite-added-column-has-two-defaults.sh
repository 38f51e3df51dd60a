#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: after ADD COLUMN with a constant default, old rows have the same value as new rows that omit the column.
# Observed: with TEXT DEFAULT 1.50, old rows read '1.50' and new rows '1.5', also in a STRICT table. A query for either
#           value misses the other rows.
# Output:   old=1.50 new=1.5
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

func main() {
	db, err := sql.Open("sqlite", ":memory:?_pragma=foreign_keys(ON)")
	check(err)
	db.SetMaxOpenConns(1)
	exec := func(script string) error {
		_, err := db.Exec(script)
		return err
	}
	check(exec(`CREATE TABLE items (age TEXT) STRICT;
		INSERT INTO items (age) VALUES ('old');
		ALTER TABLE items ADD COLUMN price TEXT DEFAULT 1.50;
		INSERT INTO items (age) VALUES ('new')`))
	var prices string
	check(db.QueryRow(`SELECT group_concat(age || '=' || price, ' ' ORDER BY rowid) FROM items`).Scan(&prices))
	fmt.Println(prices)
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "old=1.50 new=1.5" ]
