package main

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/figures"
)

// nodeVariable names, in the environment, what this program is a node of.
const nodeVariable = "PEERS_NODE"

// nodes are what this program can be a node of: systems that are libraries.
var nodes = map[string]func(context.Context) error{
	"table":           func(ctx context.Context) error { return serveTable(ctx, 0) },
	"table-fast":      func(ctx context.Context) error { return serveTable(ctx, 60*time.Millisecond) },
	"dragonboat":      serveDragonboat(200),
	"recipe":          serveRecipe,
	"dragonboat-fast": serveDragonboat(20),
}

// What a read promises.
const (
	linearizable = "linearizable"
	mayBeOld     = "may be old"
)

// systems are compared, in this order. Three copies of everything are kept by all.
var systems = []system{
	{figures.Ours, "server-side", "3 disks", linearizable, openServerSide},
	{figures.Ours, "replica.Table", "3 disks", linearizable, openTable("table")},
	{figures.Ours, "replica.Table, fast", "3 disks", linearizable, openTable("table-fast")},
	{"etcd", "defaults", "2 of 3 disks", linearizable, openEtcd()},
	{"etcd", "fast", "2 of 3 disks", linearizable, openEtcd("--heartbeat-interval=10", "--election-timeout=100")},
	{"dragonboat", "as its examples", "2 of 3 disks", linearizable, openFronted("dragonboat", 3)},
	{"dragonboat", "fast", "2 of 3 disks", linearizable, openFronted("dragonboat-fast", 3)},
	{"memberlist and raft", "defaults", "3 disks", mayBeOld, openFronted("recipe", 5)},
	{"NATS JetStream", "defaults", "no disk", mayBeOld, openNATS("")},
	{"NATS JetStream", "synced", "2 of 3 disks", mayBeOld, openNATS("sync_interval: always")},
	{"Redis Cluster", "defaults", "no disk", mayBeOld, openRedis()},
	{
		"Redis Cluster", "fast, synced", "1 disk", mayBeOld,
		openRedis("--cluster-node-timeout", "1000", "--appendonly", "yes", "--appendfsync", "always"),
	},
}
