#!/usr/bin/env bash
# Builds the container image clusterkit-server-side, which has examples/server-side and the CLI.
set -euo pipefail
cd "$(dirname "$0")/.."
export CGO_ENABLED=0

mkdir -p bin/image/data
go build -C examples -trimpath -ldflags='-s -w' -o ../bin/image/server-side ./server-side
go build -trimpath -ldflags='-s -w' -o bin/image/clusterkit ./cmd/clusterkit
docker build -q -t clusterkit-server-side -f examples/server-side/Dockerfile bin/image
