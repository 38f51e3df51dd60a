#!/usr/bin/env bash
# Starts five nodes of examples/tableserver in containers, or removes them.
# usage: compose.sh up|down
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/unset-variables.sh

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

# create_secret keeps the secret of running nodes. The containers read the file as another user, so only the mode of its
# directory hides it.
create_secret() {
	install -d -m 700 bin/secrets
	[ -s bin/secrets/secret ] || bin/image/clusterkit keys generate >bin/secrets/secret
	chmod 644 bin/secrets/secret
	bin/image/clusterkit keys show ca --secret-file bin/secrets/secret --host localhost >bin/secrets/ca.pem
}

case ${1:-} in
up)
	scripts/image.sh
	create_secret
	"${compose[@]}" up -d
	for container in $("${compose[@]}" ps -q); do
		wait_until_healthy "$container"
	done
	cat <<-'TEXT'
		Five nodes are healthy. Stores: http://localhost:8181 to :8185.
		  curl -X POST localhost:8181/kv/set -d '{"key":"user:789","value":"Jane Doe"}'
		  curl localhost:8185/kv/get?key=user:789
		  bin/image/clusterkit drain node-3 --addr localhost:8081 --secret-file bin/secrets/secret
		Dashboards: https://localhost:8081/ui to :8085/ui. Your browser warns unless it trusts bin/secrets/ca.pem.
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
