#!/usr/bin/env bash
# Starts nodes with a PostgreSQL server alongside each. Under load it kills, empties, restores and restarts them, and
# checks every read. The steps are in main_test.go. The arguments go to "go test".
set -euo pipefail
cd "$(dirname "$0")"

fail() {
	echo "$1" >&2
	exit 1
}

# find_programs prints a directory with the server and its tools. Most packages keep them out of PATH.
find_programs() {
	local dir
	for dir in "$(dirname "$(command -v postgres)")" /usr/lib/postgresql/*/bin /usr/pgsql-*/bin \
		{/opt/homebrew,/usr/local}/opt/postgresql*/bin; do
		if [ -x "$dir/initdb" ] && [ -x "$dir/pg_dump" ] && [ -x "$dir/psql" ]; then
			echo "$dir"
			return
		fi
	done
	return 1
}

command -v go >/dev/null || fail 'Go is not installed: see https://go.dev/doc/install'
programs=$(find_programs) ||
	fail 'PostgreSQL is not installed: run "sudo apt-get install postgresql" or "brew install postgresql@17"'
if [ "$(id -u)" = 0 ] && ! command -v setpriv >/dev/null; then
	fail 'PostgreSQL refuses to run as root: run this script as another user, or install setpriv from util-linux'
fi
PATH=$programs:$PATH:/usr/sbin exec go test -tags postgres -count=1 -v -run '^TestPostgres_LosesNoWrite$' "$@"
