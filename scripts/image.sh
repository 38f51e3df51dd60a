#!/usr/bin/env bash
# Builds the container image clusterkit-tableserver, which has examples/tableserver and the CLI.
set -euo pipefail
cd "$(dirname "$0")/.."
export CGO_ENABLED=0

mkdir -p bin/image/data
go build -C examples -trimpath -ldflags='-s -w' -o ../bin/image/tableserver ./tableserver
go build -trimpath -ldflags='-s -w' -o bin/image/clusterkit ./cmd/clusterkit
docker build -q -t clusterkit-tableserver -f examples/tableserver/Dockerfile bin/image
