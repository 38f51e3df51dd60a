#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.60.1 (SQLite 3.53.4) and v1.63.0 (SQLite 3.54.1).
# Expected: a CHECK accepts NULL, so ALTER TABLE can add one to a column that has a NULL, in either release.
# Observed: both releases insert a NULL under the CHECK, but only the newer one adds the CHECK over a NULL. The same
#           migration of the same rows thus fails on one node and succeeds on another.
# Output:   v1.60.1: insert=<nil> add=constraint failed (19); v1.63.0: insert=<nil> add=<nil>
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
	check(exec(`CREATE TABLE checked (price CHECK (price > 0));
		CREATE TABLE items (price); INSERT INTO items VALUES (1), (NULL)`))
	fmt.Printf("insert=%v add=%v\n", exec(`INSERT INTO checked VALUES (NULL)`),
		exec(`ALTER TABLE items ADD CONSTRAINT positive CHECK (price > 0)`))
}
GO
run() {
	rm -f go.mod go.sum
	go mod init example.com/program 2>/dev/null
	go get "modernc.org/sqlite@$1" 2>/dev/null
	go run .
}
output="v1.60.1: $(run v1.60.1); v1.63.0: $(run v1.63.0)"
echo "$output"
[ "$output" = "v1.60.1: insert=<nil> add=constraint failed (19); v1.63.0: insert=<nil> add=<nil>" ]
