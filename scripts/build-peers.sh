#!/usr/bin/env bash
# Puts etcd, etcdctl, Redis, and the harness that drives them and dragonboat, in bin/peers.
set -euo pipefail
cd "$(dirname "$0")/.."

peers=$PWD/bin/peers

# unpack_redis does not install Debian's packages, because that would start Redis as a service.
unpack_redis() (
	mkdir -p "$peers/redis.new" && cd "$peers/redis.new" || return
	apt-get -o APT::Sandbox::User=root download -qq redis-server redis-tools libjemalloc2 liblzf1 libatomic1 || return
	for package in *.deb; do
		dpkg-deb --fsys-tarfile "$package" |
			tar -x --transform='s|.*/||' --wildcards './usr/bin/redis-*' './usr/lib/*.so*' 2>/dev/null
	done
	rm -f ./*.deb
	[ -x redis-server ] && mv ../redis.new ../redis
)

[ -d "$peers/redis" ] || unpack_redis || echo "Redis is unavailable: its Debian packages could not be downloaded"
CGO_ENABLED=0 go build -C bench/peers/servers -o "$peers/etcd" go.etcd.io/etcd/server/v3
CGO_ENABLED=0 go build -C bench/peers/servers -o "$peers/etcdctl" go.etcd.io/etcd/etcdctl/v3
CGO_ENABLED=1 go build -C bench/peers -o "$peers/bench" .
