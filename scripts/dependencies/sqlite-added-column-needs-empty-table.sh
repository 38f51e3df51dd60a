#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: ADD COLUMN either supports a default in parentheses, such as (60 * 60), or refuses it for every table.
# Observed: it accepts that default for an empty table, and calls it non-constant if the table has a row. A migration
#           thus passes on a new database or an empty shard, and fails on the others.
# Output:   empty=<nil> used=SQL logic error: Cannot add a column with non-constant default (1)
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
	check(exec(`CREATE TABLE empty (id); CREATE TABLE used (id); INSERT INTO used VALUES (1)`))
	const add = `ALTER TABLE %s ADD COLUMN lifetime INTEGER DEFAULT (60 * 60)`
	fmt.Printf("empty=%v used=%v\n", exec(fmt.Sprintf(add, "empty")), exec(fmt.Sprintf(add, "used")))
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "empty=<nil> used=SQL logic error: Cannot add a column with non-constant default (1)" ]
