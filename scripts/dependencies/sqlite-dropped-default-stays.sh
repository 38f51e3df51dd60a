#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: DROP CONSTRAINT of a named DEFAULT removes the default, or returns an error as it does for a named UNIQUE.
# Observed: it returns nil, and removes only the name. New rows still get the default.
# Output:   unique-refused=true default-refused=false fee=5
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
	check(exec(`CREATE TABLE orders (id CONSTRAINT one_id UNIQUE, fee CONSTRAINT usual_fee DEFAULT 5)`))
	uniqueErr := exec(`ALTER TABLE orders DROP CONSTRAINT one_id`)
	defaultErr := exec(`ALTER TABLE orders DROP CONSTRAINT usual_fee`)
	var fee any
	check(db.QueryRow(`INSERT INTO orders (id) VALUES (1) RETURNING fee`).Scan(&fee))
	fmt.Printf("unique-refused=%t default-refused=%t fee=%v\n", uniqueErr != nil, defaultErr != nil, fee)
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "unique-refused=true default-refused=false fee=5" ]
