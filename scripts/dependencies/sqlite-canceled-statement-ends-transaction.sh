#!/usr/bin/env bash
# Software: modernc.org/sqlite v1.63.0 (SQLite 3.54.1).
# Expected: a statement that exceeds its own deadline inside a sql.Tx fails alone, or makes the rest of the transaction
#           fail. In either case, no row of a transaction that never commits is stored.
# Observed: SQLite rolls back the whole transaction when it interrupts a write, and the sql.Tx does not notice. The next
#           statement of that Tx succeeds and commits by itself. After Rollback, the row from before the deadline is
#           gone, and the row from after it is stored.
# Output:   timed_out=true rollback_failed=true stored=after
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
	"context"
	"database/sql"
	"errors"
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

const slowInsert = `
	WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 200000000)
	INSERT INTO notes SELECT max(n) FROM numbers`

func main() {
	db, err := sql.Open("sqlite", "test.db")
	check(err)
	_, err = db.Exec("CREATE TABLE notes (text)")
	check(err)

	tx, err := db.Begin()
	check(err)
	_, err = tx.Exec("INSERT INTO notes VALUES ('before')")
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err = tx.ExecContext(ctx, slowInsert)
	timedOut := errors.Is(err, context.DeadlineExceeded)
	_, err = tx.Exec("INSERT INTO notes VALUES ('after')")
	check(err)
	rollbackFailed := tx.Rollback() != nil

	var stored sql.NullString
	check(db.QueryRow("SELECT group_concat(text) FROM notes").Scan(&stored))
	fmt.Printf("timed_out=%t rollback_failed=%t stored=%s\n", timedOut, rollbackFailed, stored.String)
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get modernc.org/sqlite@v1.63.0 2>/dev/null
go build -o finding .
output=$(./finding)
echo "$output"
[ "$output" = "timed_out=true rollback_failed=true stored=after" ]
