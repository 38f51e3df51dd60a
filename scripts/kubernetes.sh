#!/usr/bin/env bash
# Builds the programs that the pods run, and tests deploy/kubernetes on a real control plane. -keep leaves it running.
set -euo pipefail
cd "$(dirname "$0")/.."
export CGO_ENABLED=0

image=$PWD/bin/kubernetes/image
mkdir -p "$image/data"
cp examples/tableserver/Dockerfile "$image"
go build -C examples -o "$image/tableserver" ./tableserver
go build -o "$image/clusterkit" ./cmd/clusterkit
go build -C bench -o "$image/kubernetes" .
exec "$image/kubernetes" kubernetes "$@"
