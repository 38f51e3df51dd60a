# Five nodes of the tableserver example, each with its own volume:
#
#   make compose-up      builds the image, starts the nodes, and waits until they are healthy
#   make compose-down    removes the containers, the network and the volumes
#
# Any node serves any key: curl 'localhost:8181/kv/get?key=user:789'
#
# The nodes have fixed IP addresses, because gossip and Raft reach peers by address.
# When you reconnect a container, give it the same address again
# (docker network connect --ip 10.213.7.13 …). If the subnet or the ports are in
# use, override CLUSTERKIT_NET and the port variables.
#
# The nodes share one secret, which make compose-up generates in bin/secrets. Their
# APIs therefore use HTTPS. The stores use plain HTTP (TLS_HTTP is unset), so all ports
# are published on loopback only.

x-node: &node
  image: ${CLUSTERKIT_IMAGE:-clusterkit-tableserver} # made by scripts/image.sh
  restart: unless-stopped
  secrets: [cluster]
  stop_grace_period: 35s # A node may need its ShutdownTimeout of 25 s, and 5 s more to close its files.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  INITIAL_MEMBERS: "node-1=${CLUSTERKIT_NET:-10.213.7}.11:8080,node-2=${CLUSTERKIT_NET:-10.213.7}.12:8080,node-3=${CLUSTERKIT_NET:-10.213.7}.13:8080,node-4=${CLUSTERKIT_NET:-10.213.7}.14:8080,node-5=${CLUSTERKIT_NET:-10.213.7}.15:8080"
  PARTITION_COUNT: "64"
  REPLICATION_FACTOR: "3"
  CLUSTER_SECRET_FILE: /run/secrets/cluster

services:
  node-1:
    <<: *node
    environment:
      <<: *environment
      NODE_ID: node-1
      RAFT_ADDR: ${CLUSTERKIT_NET:-10.213.7}.11:9001
      KV_ADVERTISE: ${CLUSTERKIT_NET:-10.213.7}.11:8180
    ports: ["127.0.0.1:${CLUSTERKIT_HTTP_1:-8081}:8080", "127.0.0.1:${CLUSTERKIT_KV_1:-8181}:8180"]
    networks: {cluster: {ipv4_address: "${CLUSTERKIT_NET:-10.213.7}.11"}}
    volumes: ["node-1:/data"]

  node-2:
    <<: *node
    environment:
      <<: *environment
      NODE_ID: node-2
      RAFT_ADDR: ${CLUSTERKIT_NET:-10.213.7}.12:9001
      KV_ADVERTISE: ${CLUSTERKIT_NET:-10.213.7}.12:8180
    ports: ["127.0.0.1:${CLUSTERKIT_HTTP_2:-8082}:8080", "127.0.0.1:${CLUSTERKIT_KV_2:-8182}:8180"]
    networks: {cluster: {ipv4_address: "${CLUSTERKIT_NET:-10.213.7}.12"}}
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    environment:
      <<: *environment
      NODE_ID: node-3
      RAFT_ADDR: ${CLUSTERKIT_NET:-10.213.7}.13:9001
      KV_ADVERTISE: ${CLUSTERKIT_NET:-10.213.7}.13:8180
    ports: ["127.0.0.1:${CLUSTERKIT_HTTP_3:-8083}:8080", "127.0.0.1:${CLUSTERKIT_KV_3:-8183}:8180"]
    networks: {cluster: {ipv4_address: "${CLUSTERKIT_NET:-10.213.7}.13"}}
    volumes: ["node-3:/data"]

  node-4:
    <<: *node
    environment:
      <<: *environment
      NODE_ID: node-4
      RAFT_ADDR: ${CLUSTERKIT_NET:-10.213.7}.14:9001
      KV_ADVERTISE: ${CLUSTERKIT_NET:-10.213.7}.14:8180
    ports: ["127.0.0.1:${CLUSTERKIT_HTTP_4:-8084}:8080", "127.0.0.1:${CLUSTERKIT_KV_4:-8184}:8180"]
    networks: {cluster: {ipv4_address: "${CLUSTERKIT_NET:-10.213.7}.14"}}
    volumes: ["node-4:/data"]

  node-5:
    <<: *node
    environment:
      <<: *environment
      NODE_ID: node-5
      RAFT_ADDR: ${CLUSTERKIT_NET:-10.213.7}.15:9001
      KV_ADVERTISE: ${CLUSTERKIT_NET:-10.213.7}.15:8180
    ports: ["127.0.0.1:${CLUSTERKIT_HTTP_5:-8085}:8080", "127.0.0.1:${CLUSTERKIT_KV_5:-8185}:8180"]
    networks: {cluster: {ipv4_address: "${CLUSTERKIT_NET:-10.213.7}.15"}}
    volumes: ["node-5:/data"]

secrets:
  cluster:
    # Compose mounts the file with its own mode. Let user 65532 read it, and hide it in a private directory.
    file: ${CLUSTERKIT_SECRETS:-../../bin/secrets}/secret

networks:
  cluster:
    ipam:
      config: [{subnet: "${CLUSTERKIT_NET:-10.213.7}.0/24"}]

volumes:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
