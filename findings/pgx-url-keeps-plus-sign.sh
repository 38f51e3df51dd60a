#!/usr/bin/env bash
# Software: github.com/jackc/pgx/v5 v5.10.0, v5.11.0 and v5.13.0; Go 1.26.
# Expected: a connection URL that net/url has built means the same after a minor upgrade of pgx.
# Observed: since v5.11.0 (September 2026), pgx parses URLs as libpq does. url.Values.Encode writes a space as "+",
# which now stays a plus sign, without an error. The changelog lists this as an edge case. Write %20 instead.
#   v5.10.0: password "open sesame", search_path "app, public"
#   v5.11.0: password "open+sesame", search_path "app,+public"
#   v5.13.0: password "open+sesame", search_path "app,+public"
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath"

go mod init example.com/program
cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"net/url"

	"github.com/jackc/pgx/v5/pgconn"
)

func main() {
	query := url.Values{"password": {"open sesame"}, "search_path": {"app, public"}}
	address := url.URL{Scheme: "postgres", Host: "localhost", Path: "shop", RawQuery: query.Encode()}
	config, err := pgconn.ParseConfig(address.String())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("password %q, search_path %q\n", config.Password, config.RuntimeParams["search_path"])
}
GO
for version in v5.10.0 v5.11.0 v5.13.0; do
	go get "github.com/jackc/pgx/v5@$version"
	go run . | sed "s/^/$version: /"
done >output

want='v5.10.0: password "open sesame", search_path "app, public"
v5.11.0: password "open+sesame", search_path "app,+public"
v5.13.0: password "open+sesame", search_path "app,+public"'
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
