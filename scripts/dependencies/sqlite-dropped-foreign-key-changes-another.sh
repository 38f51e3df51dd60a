#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: ALTER TABLE DROP CONSTRAINT removes one foreign key, and leaves the others as they are.
# Observed: if the dropped key of a column ends in NOT DEFERRABLE, those two words stay in the schema. They then apply
#           to the deferred key of the previous column, which becomes immediate. A transaction that inserts a child
#           before its parent succeeds before the drop, and fails after it.
# Output:   before=<nil> after=constraint failed: FOREIGN KEY constraint failed (787)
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
	check(exec(`CREATE TABLE users (id INTEGER PRIMARY KEY);
		CREATE TABLE orders (
			buyer  INTEGER REFERENCES users DEFERRABLE INITIALLY DEFERRED,
			seller INTEGER CONSTRAINT known_seller REFERENCES users NOT DEFERRABLE)`))
	const childFirst = `BEGIN; INSERT INTO orders (buyer) VALUES (%[1]d); INSERT INTO users VALUES (%[1]d); COMMIT`
	before := exec(fmt.Sprintf(childFirst, 1))
	check(exec(`ALTER TABLE orders DROP CONSTRAINT known_seller`))
	fmt.Printf("before=%v after=%v\n", before, exec(fmt.Sprintf(childFirst, 2)))
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "before=<nil> after=constraint failed: FOREIGN KEY constraint failed (787)" ]
