#!/usr/bin/env bash
# Builds an archive for each platform in bin/dist, and their checksums. An archive has the CLI, the alert rules and the
# Grafana dashboard. The script also writes the version's section of CHANGELOG.md to bin/release-notes.md.
# It needs Go, Git, and sha256sum or shasum.
#
#   scripts/dist.sh              # all six platforms
#   scripts/dist.sh linux/amd64  # clusterkit_0.2.0-1a2b3c4d_linux_amd64.tar.gz, if commit 1a2b3c4d has no release tag
#   scripts/dist.sh v0.2.0       # refuses unless the source has this version, and the changelog has its notes
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
	echo "$1" >&2
	exit 1
}

release=$(sed -n 's/^const Release = "\(.*\)"/\1/p' internal/version/version.go)
notes=$(awk -v release="$release" '/^## / { inside = ($2 == release); next } inside' CHANGELOG.md)
if [ $# -gt 0 ] && [[ $1 != */* ]]; then
	[ "$1" = "v$release" ] ||
		fail "the tag is $1, but the source has version v$release; change the tag or internal/version.Release"
	[ -n "$notes" ] || fail "CHANGELOG.md has no section for this version; add the heading \"## $release\""
	shift
fi
[ $# -gt 0 ] || set -- {linux,darwin,windows}/{amd64,arm64}

command -v go >/dev/null || fail "Go is not installed; get Go 1.27 from https://go.dev/dl"
command -v git >/dev/null || fail "Git is not installed; install the package git"
[ -e .git ] || fail "this directory is not a Git checkout, so its commit is unknown; run the script in a clone"
checksum=(sha256sum)
command -v sha256sum >/dev/null || checksum=(shasum -a 256)
command -v "${checksum[0]}" >/dev/null || fail "sha256sum and shasum are missing; install the package coreutils"

# Only the unchanged files of the release's tag get the plain version.
revision=$(git rev-parse --short=8 HEAD)
version=$release-$revision
if [ -n "$(git status --porcelain)" ]; then
	version+=-dirty
elif [ -n "$(git tag --points-at HEAD "v$release")" ]; then
	revision=v$release
	version=$release
fi

dist=$PWD/bin/dist
rm -rf "$dist"
mkdir -p "$dist"

# The notes appear outside the repository, so relative links must become links to the revision.
sed -E "s|\]\(([^):#][^):]*)\)|](https://github.com/skshohagmiah/clusterkit/blob/$revision/\1)|g" \
	<<<"$notes" >bin/release-notes.md

for platform in "$@"; do
	os=${platform%/*}
	arch=${platform#*/}
	name=clusterkit_${version}_${os}_$arch
	program=$dist/clusterkit
	format=tar.gz
	if [ "$os" = windows ]; then
		program+=.exe
		format=zip
	fi
	echo "building $name"
	CGO_ENABLED=0 GOOS=$os GOARCH=$arch go build -trimpath -ldflags='-s -w' -o "$program" ./cmd/clusterkit
	# Git writes both formats, so the machine needs neither tar nor zip.
	git -c tar.umask=022 archive --output="$dist/$name.$format" --prefix="$name/" --add-file="$program" \
		--add-file=deploy/monitoring/{alerts.yml,dashboard.json} HEAD LICENSE
	rm "$program"
done

cd "$dist"
"${checksum[@]}" clusterkit_* | tee SHA256SUMS
