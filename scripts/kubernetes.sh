#!/usr/bin/env bash
# Builds the programs that the pods run, and tests deploy/kubernetes on a real control plane. -keep leaves it running.
set -euo pipefail
cd "$(dirname "$0")/.."
export CGO_ENABLED=0
library=$(go list -m) lab=$PWD/bin/kubernetes

# Like a user, copy the templates into a new module, where they cannot import an internal package.
module=$(mktemp -d)
trap 'rm -rf "$module"' EXIT
cp -r examples/kubernetes/* go.sum "$module"
cp bench/scenario/kubernetes/testdata/*.go "$module/stateful"
go mod init -C "$module" example.com/app 2>/dev/null
go mod edit -C "$module" -require "$library@v0.0.0" -replace "$library=$PWD"

# build TEMPLATE TAG [EDIT] builds the program of the image test.local/app:TAG. EDIT is a sed script for its main.go.
build() {
	sed "${3:-}" "examples/kubernetes/$1/main.go" >"$module/$1/main.go"
	go build -C "$module" -mod=mod -ldflags='-s -w' -o "$lab/images/$2/app" "./$1"
}

build stateful stateful-1
build stateful stateful-2 '/notes := /a declareMachine(ck, nil)'
build stateful broken-machine '/notes := /a declareMachine(ck, errors.New("a bug"))'
build stateful changed-type 's/\[string]/[[]rune]/; s/string(note)/[]rune(&)/; s/(w, note)/(w, string(note))/'
build stateful slow-copies '/notes := /a slowDownScaleIn(ck)'
build stateless stateless-1
build stateless stateless-2 's/owns this key/serves this key/'
build stateless renamed-cluster '/options.Storage = /a options.Config.ClusterName = "other"'
go build -ldflags='-s -w' -o "$lab/bin/" ./cmd/clusterkit
install -D "$lab/bin/clusterkit" "$lab/images/cli/app"
go build -C bench -ldflags='-s -w' -o "$lab/pause/bench" .
"$lab/pause/bench" kubernetes "$@"
