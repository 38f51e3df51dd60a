#!/usr/bin/env bash
# Starts five nodes of examples/tableserver in containers, or removes them.
# usage: compose.sh up|down
set -euo pipefail
cd "$(dirname "$0")/.."

compose=(docker compose)
docker compose version >/dev/null 2>&1 || compose=(docker-compose)
compose+=(-p clusterkit -f examples/tableserver/docker-compose.yml)

wait_until_healthy() {
	local container=$1 state
	for _ in {1..120}; do
		state=$(docker inspect -f '{{.State.Health.Status}}' "$container")
		[ "$state" != healthy ] || return 0
		sleep 0.5
	done
	docker logs --tail 20 "$container"
	echo "a node is $state after a minute; its log is above" >&2
	return 1
}

case ${1:-} in
up)
	scripts/image.sh
	examples/tableserver/secrets.sh bin/secrets
	"${compose[@]}" up -d
	for container in $("${compose[@]}" ps -q); do
		wait_until_healthy "$container"
	done
	cat <<-'TEXT'
		Five nodes are healthy. Dashboards: http://localhost:8081/ui to :8085/ui. Stores: http://localhost:8181 to :8185.
		  curl -X POST localhost:8181/kv/set -d '{"key":"user:789","value":"Jane Doe"}'
		  curl localhost:8185/kv/get?key=user:789
		  curl -H "Authorization: Bearer $(sed -n s/AUTH_TOKEN=//p bin/secrets/nodes.env)" -X POST localhost:8081/nodes/node-3/drain
	TEXT
	;;
down)
	"${compose[@]}" down -v --rmi all
	rm -rf bin/secrets
	;;
*)
	echo "usage: compose.sh up|down" >&2
	exit 2
	;;
esac
