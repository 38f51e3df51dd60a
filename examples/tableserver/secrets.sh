#!/usr/bin/env bash
# Generates the credentials for the five nodes of docker-compose.yml: a CA, node
# certificates, a gossip key and an auth token. Does nothing if DIR exists.
# usage: secrets.sh DIR
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
dir=$1
[ -e "$dir" ] && exit
mkdir -p "$(dirname "$dir")"
new=$(mktemp -d "$dir.XXXXXX") # mode 0700 hides the files from other users, whatever their own mode
go build -C "$root" -o "$new/clusterkit" ./cmd/clusterkit
"$new/clusterkit" cert ca --dir "$new" >/dev/null
for n in 1 2 3 4 5; do
	"$new/clusterkit" cert node "node-$n" --dir "$new" >/dev/null
	# The container mounts this directory and reads it as a different user.
	mkdir "$new/node-$n"
	mv "$new/node-$n.pem" "$new/node-$n/node.pem"
	mv "$new/node-$n-key.pem" "$new/node-$n/node-key.pem"
	cp "$new/ca.pem" "$new/node-$n/ca.pem"
	chmod a+rX "$new/node-$n" "$new/node-$n"/*
done
echo "GOSSIP_KEYS=$("$new/clusterkit" keys generate)" >"$new/nodes.env"
echo "AUTH_TOKEN=$("$new/clusterkit" keys generate | tr -d '+/=\n')" >>"$new/nodes.env"
chmod go-r "$new/nodes.env"
rm "$new/clusterkit"
mv "$new" "$dir"
