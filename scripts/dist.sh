#!/usr/bin/env bash
# Builds the files of a release in bin/dist: an archive of the CLI for each platform, and their checksums.
# It also writes the version's section of CHANGELOG.md to bin/release-notes.md.
# usage: dist.sh TAG [OS/ARCH...], as in dist.sh v0.1.0 linux/amd64; the default is all six platforms
set -euo pipefail
cd "$(dirname "$0")/.."

tag=${1:?pass the tag, as in v0.1.0}
shift
[ $# -gt 0 ] || set -- {linux,darwin,windows}/{amd64,arm64}
version=v$(sed -n 's/^const Release = "\(.*\)"/\1/p' internal/version/version.go)
if [ "$tag" != "$version" ]; then
	echo "the tag is $tag, but the source has version $version; change the tag or internal/version.Release" >&2
	exit 1
fi
dist=$PWD/bin/dist
rm -rf "$dist"
mkdir -p "$dist"

# The notes appear outside the repository, so relative links must become links to the tag.
awk -v version="${version#v}" '/^## / { inside = ($2 == version); next } inside' CHANGELOG.md |
	sed -E "s|\]\(([^):#][^):]*)\)|](https://github.com/skshohagmiah/clusterkit/blob/$version/\1)|g" >bin/release-notes.md
if [ ! -s bin/release-notes.md ]; then
	echo "CHANGELOG.md has no section for this version; add the heading \"## ${version#v}\"" >&2
	exit 1
fi

for platform in "$@"; do
	os=${platform%/*}
	arch=${platform#*/}
	name=clusterkit_${version#v}_${os}_$arch
	echo "building $name"
	CGO_ENABLED=0 GOOS=$os GOARCH=$arch go build -trimpath -ldflags='-s -w' -o "$dist/$name/" ./cmd/clusterkit
	cp LICENSE "$dist/$name"
	if [ "$os" = windows ]; then
		(cd "$dist" && zip -q -r "$name.zip" "$name")
	else
		tar -C "$dist" -czf "$dist/$name.tar.gz" "$name"
	fi
	rm -r "${dist:?}/$name"
done

cd "$dist"
shasum -a 256 clusterkit_* | tee SHA256SUMS
