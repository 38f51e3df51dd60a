#!/usr/bin/env bash
# Runs the Windows builds of the tests under Wine. The arguments are those of go test.
# It needs the Debian packages wine, wine64 and binutils-mingw-w64-x86-64.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/unset-variables.sh

for tool in wine x86_64-w64-mingw32-ld; do
	command -v $tool >/dev/null || {
		echo "$tool is missing: apt-get install wine wine64 binutils-mingw-w64-x86-64" >&2
		exit 1
	}
done

export WINEPREFIX=$PWD/bin/wine WINEDEBUG=-all WINEDLLOVERRIDES="mscoree=;mshtml="
mkdir -p bin
# Wine derives access control lists from Unix modes, and does not store the ones that a program sets.
umask 077
[ -d "$WINEPREFIX" ] || wine wineboot --init >/dev/null 2>&1

# Go takes random numbers from a library that Wine 8 lacks. This one forwards to an older function.
library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
if [ ! -e "$library" ]; then
	printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$WINEPREFIX/prng.def"
	x86_64-w64-mingw32-as /dev/null -o "$WINEPREFIX/empty.o"
	x86_64-w64-mingw32-ld --shared -e 0 -o "$library" "$WINEPREFIX/empty.o" "$WINEPREFIX/prng.def"
fi

# Wine 8 lacks the call that os.RemoveAll tries first. This file in package testing selects Go's fallback.
cat >"$WINEPREFIX/fallback.go" <<'GO'
package testing

import "internal/syscall/windows"

func init() { windows.TestDeleteatFallback = true }
GO
printf '{"Replace": {"%s": "%s"}}\n' "$(go env GOROOT)/src/testing/wine_windows.go" "$WINEPREFIX/fallback.go" >"$WINEPREFIX/overlay.json"

# Wine 8 cannot open Go's UDP sockets, so the default is the packages whose nodes use an in-memory network.
if [ $# -eq 0 ]; then
	set -- ./internal/util/fsutil ./internal/auth/localauth ./internal/transport/netutil ./raftstore/... \
		./replica/internal/{wal,storage} ./clustertest
fi
GOOS=windows GOARCH=amd64 CGO_ENABLED=0 go test -short -vet=off -count=1 -timeout 20m \
	-overlay "$WINEPREFIX/overlay.json" -skip TestIsPrivate_FollowsPermissions -exec wine "$@"
