#!/usr/bin/env bash
# Uses this checkout as a new user would after a release. It serves the published modules from a file proxy, installs
# the CLI, and builds the programs and imports of the documentation in a new module. Last, it breaks a build
# with an upgrade, and repairs it as the manual says. Only that part needs the real module proxy once the cache is full.
# The unreleased version enters only a temporary module cache. internal/repotest tests the steps without a tag.
set -euo pipefail
cd "$(dirname "$0")/.."

version=v$(sed -n 's/^const Release = "\(.*\)"/\1/p' internal/version/version.go)
root=$PWD
library=github.com/skshohagmiah/clusterkit
raft=github.com/hashicorp/raft
nested=(adapters examples)
modules=("$library" "${nested[@]/#/$library/}")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# With -trimpath, the build cache does not depend on the location of the module cache, so a second run compiles little.
export GOFLAGS="-modcacherw -trimpath" GOWORK=off CGO_ENABLED=0

# tag_copy commits the working tree to a new repository, and creates the tags of the release there.
tag_copy() {
	scripts/origin.sh "$work/repository"
	for prefix in "" "${nested[@]/%//}"; do
		GIT_CONFIG_GLOBAL=/dev/null git -C "$work/repository" tag "$prefix$version"
	done
}

# fill_proxy downloads the tagged modules from that repository, with the same command as a real proxy. It adds
# the versions of the library that the nested modules require.
fill_proxy() (
	wanted=("${modules[@]/%/@$version}")
	for directory in "${nested[@]}"; do
		wanted+=("$(go list -C "$directory" -m -f '{{.Path}}@{{.Version}}' "$library")")
	done
	cd "$work"
	export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.file://$work/repository.insteadOf GIT_CONFIG_VALUE_0=https://$library
	GOMODCACHE=$work/proxy GOPROXY=direct GOSUMDB=off go mod download "${wanted[@]}"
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

# fail ends the check with a message.
fail() {
	echo "release check: $1" >&2
	exit 1
}

# remedy prints the lines for a user's go.mod that a page of the manual has.
remedy() {
	sed -n -E 's/^ *((replace|exclude) github\.com\/hashicorp\/.*)/\1/p' "$root/$1"
}

# shadow_raft lets the file proxy answer every request for raft. It offers the tested version, and an empty placeholder
# for the excluded one. We never download that version, and an exclude directive is not enough to prevent it:
# "go get" reads the go.mod of a module's latest version in any case, to look for retractions.
shadow_raft() {
	local versions=$work/proxy/cache/download/$raft/@v
	mkdir -p "$versions"
	cp "$dependencies/$raft/@v/$tested_raft".{info,mod,zip} "$versions"
	printf '%s\n' "$tested_raft" "$excluded_raft" >"$versions/list"
	echo "{\"Version\": \"$excluded_raft\"}" >"$versions/$excluded_raft.info"
	echo "module $raft" >"$versions/$excluded_raft.mod"
	touch "$versions/$excluded_raft.zip"
}

# build_with_tested_raft builds the current module, and verifies that it has kept our version of raft.
build_with_tested_raft() {
	local selected
	selected=$(go list -m -f '{{.Version}}' "$raft")
	[ "$selected" = "$tested_raft" ] || fail "the module has selected raft $selected instead of $tested_raft"
	quietly go build .
}

# The real module cache serves the dependencies, whose checksums go has verified against go.sum.
for directory in . "${nested[@]}"; do
	go mod download -C "$directory"
done
dependencies=$(go env GOMODCACHE)/cache/download
imports=$(git grep -h -E "^(import |[[:space:]]+)(\w+ )?\"${library}[^\"]*\"" -- '*.md' | cut -d '"' -f 2 | sort -u)
real_proxy=$(go env GOPROXY)
tested_raft=$(go list -m -f '{{.Version}}' "$raft")
replace_line=$(remedy docs/problems.md | grep '^replace ') || fail "docs/problems.md has no replace directive"
exclude_line=$(remedy docs/problems.md | grep "^exclude $raft ") || fail "docs/problems.md does not exclude raft"
excluded_raft=${exclude_line##* }
[ "$(remedy README.md)" = "$(remedy docs/problems.md)" ] || fail "README.md and docs/problems.md differ in their remedy"

tag_copy
quietly fill_proxy
export GOMODCACHE=$work/modules GOBIN=$work/bin GOSUMDB=off GONOPROXY=none
export GOPROXY=file://$work/proxy/cache/download,file://$dependencies

echo "release check: go install the CLI"
cd "$work"
quietly go install "$library/cmd/clusterkit@latest"
printed=$("$GOBIN/clusterkit" version)
[ "$printed" = "clusterkit ${version#v}" ] || fail "the CLI of $version prints \"$printed\""

echo "release check: go get the library, and build the program of the README"
new_module readme
awk '/^package main$/ { inside = 1 } inside && /^```/ { exit } inside' "$root/README.md" >main.go
quietly go get . # The root package alone would not add the checksums of the modules that tables need.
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

echo "release check: the newest memberlist and serf break a build without the manual's replace directive"
shadow_raft
export GOPROXY=file://$work/proxy/cache/download,$real_proxy
new_module upgrade
echo "$exclude_line" >>go.mod
printf 'package user\n\nimport _ "%s"\nimport _ "github.com/hashicorp/serf/serf"\n' "$library" >user.go
quietly go get "$library"
quietly go get github.com/hashicorp/memberlist@latest github.com/hashicorp/serf@latest
if go build . 2>"$work/output"; then
	fail "the build works without the replace directive: remove that from the manual"
fi
if ! grep -q -F github.com/hashicorp/go-metrics/compat "$work/output"; then
	fail "the build fails with another error than the manual shows: $(cat "$work/output")"
fi

echo "release check: the manual's lines repair that build"
go mod edit -require "$raft@$excluded_raft" # An earlier "go get -u" leaves this requirement behind.
echo "$replace_line" >>go.mod
quietly go mod tidy
build_with_tested_raft

echo "release check: the repair survives go get -u"
quietly go get -u
build_with_tested_raft
go list -m "$raft" github.com/hashicorp/{go-metrics,memberlist,serf}
echo "release check: $version passed"
