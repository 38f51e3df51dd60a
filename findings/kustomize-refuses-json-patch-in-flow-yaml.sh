#!/usr/bin/env bash
# Software: Kustomize v5.8.2.
# Expected: a JSON patch may be written in YAML, so the block style and the flow style of one list give the same result.
# Observed: the block style works. The flow style, [{op: replace, ...}], fails with "unable to parse SM or JSON patch",
# unless a comment precedes it. A patch whose first character is "[" must be strict JSON.
#
# Requires Go and a module proxy. It runs in a temporary directory, prints its results, and fails if the behavior no
# longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
GOBIN=$dir go install sigs.k8s.io/kustomize/kustomize/v5@v5.8.2

echo '{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: app}, spec: {replicas: 3}}' >set.yaml
echo '{resources: [set.yaml], patches: [{target: {kind: StatefulSet}, path: patch.yaml}]}' >kustomization.yaml

# check NAME PATCH EXPECTED_OUTPUT
check() {
	printf '%b\n' "$2" >patch.yaml
	output=$(./kustomize build . 2>&1 || true)
	echo "$1: $(grep -o "$3" <<<"$output")"
	[[ $output == *"$3"* ]] || { echo "the behavior has changed: $output" && exit 1; }
}

operation='{op: replace, path: /spec/replicas, value: 9}'
check "block style" "- $operation" "replicas: 9"
check "flow style" "[$operation]" "unable to parse SM or JSON patch"
check "flow style after a comment" "# nine pods\n[$operation]" "replicas: 9"
