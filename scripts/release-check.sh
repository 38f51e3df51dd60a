#!/usr/bin/env bash
# Uses this checkout as a new user would after a release. It serves the published modules from a file proxy, installs
# the CLI, and builds the programs and imports of the documentation in a new module.
# The unreleased version enters only a temporary module cache. internal/repotest tests the steps with a clone.
set -euo pipefail
cd "$(dirname "$0")/.."

version=v$(sed -n 's/^const Release = "\(.*\)"/\1/p' internal/version/version.go)
root=$PWD
library=github.com/skshohagmiah/clusterkit
nested=(adapters examples)
modules=("$library" "${nested[@]/#/$library/}")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# With -trimpath, the build cache does not depend on the location of the module cache, so a second run compiles little.
export GOFLAGS="-modcacherw -trimpath" GOWORK=off CGO_ENABLED=0

# tag_copy commits the working tree to a new repository, and creates the tags of the release there.
tag_copy() (
	export GIT_CONFIG_GLOBAL=/dev/null
	git init -q --bare "$work/repository"
	export GIT_DIR=$work/repository GIT_WORK_TREE=$root
	git add -A
	git -c user.name=release -c user.email=release@example.com commit -q -m "$version"
	for prefix in "" "${nested[@]/%//}"; do
		git tag "$prefix$version"
	done
)

# fill_proxy downloads the tagged modules from that repository, with the same command as a real proxy.
fill_proxy() (
	cd "$work"
	export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.file://$work/repository.insteadOf GIT_CONFIG_VALUE_0=https://$library
	GOMODCACHE=$work/proxy GOPROXY=direct GOSUMDB=off go mod download "${modules[@]/%/@$version}"
)

# new_module creates an empty module and makes it the current directory.
new_module() {
	mkdir "$work/$1"
	cd "$work/$1"
	go mod init "example.com/$1" 2>/dev/null
}

# quietly runs a command, and shows its output only if it fails.
quietly() {
	"$@" >"$work/output" 2>&1 || {
		cat "$work/output" >&2
		echo "release check: this command failed: $*" >&2
		return 1
	}
}

# The real module cache serves the dependencies, whose checksums go has verified against go.sum.
for directory in . "${nested[@]}"; do
	go mod download -C "$directory"
done
dependencies=$(go env GOMODCACHE)/cache/download
imports=$(git grep -h -E "^(import |[[:space:]]+)(\w+ )?\"${library}[^\"]*\"" -- '*.md' | cut -d '"' -f 2 | sort -u)

tag_copy
quietly fill_proxy
export GOMODCACHE=$work/modules GOBIN=$work/bin GOSUMDB=off GONOPROXY=none
export GOPROXY=file://$work/proxy/cache/download,file://$dependencies

echo "release check: go install the CLI"
cd "$work"
quietly go install "$library/cmd/clusterkit@latest"
printed=$("$GOBIN/clusterkit" version)
if [ "$printed" != "clusterkit ${version#v}" ]; then
	echo "release check: the CLI of $version prints \"$printed\"" >&2
	exit 1
fi

echo "release check: go get the library, and build the program of the README"
new_module readme
awk '/^package main$/ { inside = 1 } inside && /^```/ { exit } inside' "$root/README.md" >main.go
quietly go get "$library"
quietly go build -o "$GOBIN/" .

for package in $imports; do
	echo "release check: import $package"
	new_module "import-${package//\//-}"
	printf 'package user\n\nimport _ "%s"\n' "$package" >user.go
	quietly go get "$package"
	quietly go build .
done

echo "release check: build every published package"
new_module all
quietly go get "${modules[@]/%//...@$version}"
quietly go build "$library/..."
echo "release check: $version passed"
