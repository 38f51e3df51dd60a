package main

import (
	"slices"
	"strings"
)

// tables has the tables that a page can ask for, by name.
var tables = map[string]table{
	"loads": {
		all:  line{title: "system", step: "loads", show: rangeOfMedians},
		rows: loadRows,
		columns: []line{
			{title: "an acknowledged write is on", show: durability},
			{title: "writes/s", metric: writeRate},
			{title: "p99, ms", metric: "write, 64 callers: p99"},
			{title: "reads/s", metric: readRate},
			{title: "p99, ms", metric: "read, 64 callers: p99"},
			{title: "peak MB per node", metric: "write, 64 callers: peak memory per node"},
		},
	},
	"ratios": {
		all:  line{title: "ClusterKit's rate", step: "loads", system: "table"},
		rows: []line{{title: "writes", metric: writeRate}, {title: "reads", metric: readRate}},
		columns: []line{
			{title: "× etcd", show: advantageOver("etcd-batched")},
			{title: "× dragonboat", show: advantageOver("dragonboat")},
			{title: "× Redis", show: advantageOver("redis")},
		},
	},
	"rows": {
		all:          line{title: "feature/interface/size/callers", step: "rows", system: "table"},
		measuredRows: eachRow,
		columns: []line{
			{title: "ClusterKit", show: rangeOfMedians},
			{title: "unit", show: unit},
			{title: "× etcd", show: advantageOver("etcd")},
			{title: "× dragonboat", show: advantageOver("dragonboat")},
		},
	},
	"footprint": {
		all:  line{title: "program", step: "footprint", show: median},
		rows: []line{{title: "looks up owners", system: "owners"}, {title: "has a table", system: "table"}},
		columns: []line{
			{title: "binary, MB", metric: "binary"},
			{title: "other modules", metric: "other modules"},
			{title: "memory, MB", metric: "idle memory"},
			{title: "CPU, % of a core", metric: "idle CPU"},
		},
	},
	"lookup": {
		all: line{title: "call", step: "lookup", system: "table"},
		rows: []line{
			{title: "`GetPartition` and `IsPrimary`", metric: "GetPartition and IsPrimary"},
			{title: "a cached `Get` of 100 bytes", metric: "cached Get on the primary"},
		},
		columns: []line{
			{title: "ns"},
		},
	},
	"outages-in-brief": {
		all: line{title: "median outage, ms", step: "failover", show: rangeOfMedians},
		rows: slices.DeleteFunc(slices.Clone(failoverRows), func(row line) bool {
			return strings.HasPrefix(row.system, "table-lease-")
		}),
		columns: outageColumns,
	},
	"outages": {
		all:     line{title: "median outage, ms", step: "failover", show: rangeOfMedians},
		rows:    failoverRows,
		columns: outageColumns,
	},
	"slow": {all: line{title: "system", step: "slow"}, measuredRows: eachSystem, columns: []line{
		{title: "impaired / healthy rate", metric: "slow node: impaired / healthy rate"},
		{title: "roles moved, s", metric: "slow node: roles moved"},
		{title: "roles returned, s", metric: "slow node: roles returned"},
	}},
	"slow-store": {all: line{title: "system", step: "slow-store"}, measuredRows: eachSystem, columns: []line{
		{title: "writes over 100 ms, %", metric: "slow store: writes over 100 ms"},
		{title: "impaired / healthy rate", metric: "slow store: impaired / healthy rate"},
	}},
	"store": {
		all: line{title: "a map on three nodes", step: "store", show: rangeOfMedians},
		rows: []line{
			{title: "writes/s, callers inside the nodes", metric: "own store: writes inside the nodes"},
			{title: "writes/s, each an HTTP request", metric: "own store: writes over HTTP"},
			{title: "rolling restart, s", metric: "own store: rolling restart"},
		},
		columns: []line{
			{title: "by hand", system: "store-by-hand"},
			{title: "package `store`", system: "store"},
			{title: "gain, ×", system: "store", show: advantageOver("store-by-hand")},
		},
	},
	"shards": {
		all: line{title: "per second", step: "shards"},
		rows: []line{
			{title: "samples in batches of 1,000", metric: "shards: samples in batches of 1,000"},
			{title: "single calls to another node", metric: "shards: single calls to another node"},
		},
		columns: []line{
			{title: "routes", system: "routes", show: rangeOfMedians},
			{title: "functions", system: "functions", show: rangeOfMedians},
			{title: "gain, ×", system: "functions", show: advantageOver("routes")},
		},
	},
	"shard-moves": {
		all:  line{title: "a planned move, ms", step: "shards", system: "functions"},
		rows: []line{{title: "1 kB", metric: "shards: 1 kB"}, {title: "100 MB", metric: "shards: 100 MB"}},
		columns: []line{
			{title: "pause", metric: ": pause"},
			{title: "beyond `Save`, transfer and `Load`", metric: ": pause beyond Save, transfer and Load"},
		},
	},
	"join": {
		all: line{title: "a fourth node joins", step: "join", system: "table"},
		rows: []line{
			{title: "size of the table, MB", metric: "scale-out: size of the table"},
			{title: "until it has its first primary, s", metric: "scale-out: first primary"},
			{title: "until it has its share of the primaries, s", metric: "scale-out: share of the primaries"},
			{title: "until all is balanced and in sync, s", metric: "scale-out: balanced and in sync"},
			{title: "changes of primary", metric: "scale-out: changes of primary"},
			{title: "suspensions", metric: "scale-out: suspensions"},
			{title: "median write before the join, ms", metric: "scale-out: median write before"},
			{title: "median write during the join, ms", metric: "scale-out: median write during"},
		},
		columns: []line{{title: "measured"}},
	},
	"scan": {
		all: line{title: "50,000 rows of one hash tag", step: "scan", system: "table"},
		rows: []line{
			{title: "on the primary", metric: "scan on the primary"},
			{title: "from a client", metric: "scan by a client"},
		},
		columns: []line{
			{title: "all, ms", metric: ": all 50,000"},
			{title: "first 50, µs", metric: ": first 50"},
			{title: "latest 50, µs", metric: ": latest 50"},
			{title: "latest / first, during writes", metric: ": latest 50 / first 50, during writes"},
		},
	},
	"archive": {
		all: line{title: "`backup --follow` on three nodes", step: "archive", system: "table"},
		rows: []line{
			{title: "writes/s over those without it", metric: "writes with the archiver, over those without"},
			{title: "restore of the full backup alone, s", metric: "restore of the full backup"},
			{title: "restore with the changes, s", metric: "restore with the changes"},
			{title: "its peak memory, MB", metric: "restore with the changes: peak memory of the CLI"},
			{title: "wrong keys at 100 random moments", metric: "moments: wrong keys"},
			{title: "oldest write that a moment lacks, s", metric: "moments: age of the oldest lost write"},
		},
		columns: []line{{title: "measured"}},
	},
	"methods": {
		all: line{title: "`Method`, 64 callers", step: "methods", system: "method"},
		rows: []line{
			{title: "10,000 small values", metric: "small-rooms"},
			{title: "300 keys of 13 KB", metric: "large-rooms"},
			{title: "one key of 13 KB", metric: "busy-room"},
			{title: "… and half of the calls fail", metric: "refusing-room"},
		},
		columns: []line{
			{title: "calls/s", metric: ", 64 callers: throughput"},
			{title: "CPU per call, µs", metric: ", 64 callers: CPU per operation", show: median},
		},
	},
	"machines": {
		all:  line{title: "64 callers", step: "machine-map", system: "statemachine"},
		rows: []line{{title: "a Go map", metric: "overwrite, 64 callers: throughput"}},
		columns: []line{
			{title: "commands/s", show: rangeOfMedians},
			{title: "× dragonboat", show: advantageOver("dragonboat")},
		},
	},
	"ycsb": {
		all: line{title: "workload", step: "ycsb", system: "table", metric: ", 64 callers: throughput"},
		rows: []line{
			{title: "A: 50 % updates", metric: "ycsb-a"},
			{title: "B: 5 % updates", metric: "ycsb-b"},
			{title: "C: only reads", metric: "ycsb-c"},
			{title: "D: 5 % inserts, reads of the latest", metric: "ycsb-d"},
			{title: "E: scans, 5 % inserts", metric: "ycsb-e"},
			{title: "F: 50 % read-modify-write", metric: "ycsb-f"},
		},
		columns: []line{
			{title: "operations/s", show: rangeOfMedians},
			{title: "× etcd", show: advantageOver("etcd-batched")},
			{title: "× Redis", show: advantageOver("redis")},
		},
	},
	"balance": {
		all: line{title: "primaries are balanced", step: "balance"},
		rows: []line{
			{title: "by load, the default", system: "limited-by-load"},
			{title: "by count", system: "limited-by-count"},
		},
		columns: []line{{title: "requests/s before a node saturates", metric: "rate before saturation"}},
	},
	"examples": {
		all: line{title: "example", metric: writeRate},
		rows: []line{
			{title: "`sync`, ten nodes", step: "clients", system: "sync", show: againstTarget(1500)},
			{title: "`async`, ten nodes", step: "clients", system: "async", show: againstTarget(50_000)},
			{
				title: "`server-side`, six nodes", step: "server-side", system: "server-side",
				show: againstTarget(10_000),
			},
		},
		columns: []line{{title: "writes/s"}},
	},
	"hook": {
		all:  line{title: "event", step: "hook", system: "plain"},
		rows: []line{{title: "a sixth node joins", metric: "join"}, {title: "one of six is killed", metric: "kill"}},
		columns: []line{
			{title: "new primaries, ms", metric: ": new primaries on every node"},
			{title: "the hook has fired on every node, s", metric: ": OnPartitionChange on every node"},
			{title: "balanced and in sync, s", metric: ": balanced and in sync"},
			{title: "replicas moved, %", metric: ": replicas moved"},
			{title: "minimum, %", metric: ": replicas that must move"},
		},
	},
	"scale": {
		all: line{title: "256 partitions"},
		rows: []line{
			{title: "formation in batches, s", metric: "formation"},
			{title: "one more node joins, s", metric: "join"},
			{title: "new primaries after the leader is killed, ms", metric: "failover of the leader"},
			{title: "new primaries after another node is killed, ms", metric: "failover of a follower"},
			{title: "idle CPU per node, % of a core", metric: "idle CPU"},
			{title: "resident memory per node, MB", metric: "idle memory"},
		},
		columns: []line{
			{title: "10 nodes", step: "scale", system: "10 nodes"},
			{title: "30 nodes", step: "scale", system: "30 nodes"},
			{title: "100 nodes", step: "scale-100", system: "100 nodes"},
		},
	},
	"scale-virtual": {
		all: line{title: "256 partitions, in virtual time"},
		rows: []line{
			{title: "all nodes start together: virtual ms", metric: "formation: virtual time"},
			{title: "… CPU of the leader, ms", metric: "formation: CPU of the leader"},
			{title: "… CPU of another node, ms", metric: "formation: CPU of another node"},
			{title: "… sent by the leader, MB", metric: "formation: sent by the leader"},
			{title: "one node joins: virtual ms", metric: "join: virtual time"},
			{title: "… CPU of the leader, ms", metric: "join: CPU of the leader"},
			{title: "… sent by the leader, MB", metric: "join: sent by the leader"},
			{title: "the leader is killed: virtual ms", metric: "failover of the leader: virtual time"},
			{title: "… CPU of the new leader, ms", metric: "failover of the leader: CPU of the leader"},
			{title: "… sent by the new leader, MB", metric: "failover of the leader: sent by the leader"},
			{title: "another node is killed: virtual ms", metric: "failover of a follower: virtual time"},
			{title: "… CPU of the leader, ms", metric: "failover of a follower: CPU of the leader"},
			{title: "… sent by the leader, MB", metric: "failover of a follower: sent by the leader"},
			{title: "5 idle seconds: CPU of the leader, ms", metric: "idle: CPU of the leader"},
			{title: "… CPU of another node, ms", metric: "idle: CPU of another node"},
			{title: "… sent by the leader, MB", metric: "idle: sent by the leader"},
		},
		columns: []line{
			{title: "100 nodes", step: "scale-virtual", system: "100 nodes"},
			{title: "300 nodes", step: "scale-virtual", system: "300 nodes"},
			{title: "1,000 nodes", step: "scale-virtual-1000", system: "1000 nodes"},
		},
	},
}

const (
	writeRate = "write, 64 callers: throughput"
	readRate  = "read, 64 callers: throughput"
)

var (
	loadRows = []line{
		{title: "ClusterKit", system: "table"},
		{title: "etcd", system: "etcd-batched"},
		{title: "dragonboat", system: "dragonboat"},
		{title: "Redis", system: "redis"},
	}

	failoverRows = []line{
		{title: "ClusterKit", system: "table"},
		{title: "etcd", system: "etcd"},
		{title: "… ÷ ClusterKit", system: "table", show: advantageOver("etcd")},
		{title: "etcd, election timeout of 25 ms", system: "etcd-fastest"},
		{title: "… ÷ ClusterKit", system: "table", show: advantageOver("etcd-fastest")},
		{title: "ClusterKit, lease of 50 ms", system: "table-lease-50ms"},
		{title: "ClusterKit, lease of 20 ms", system: "table-lease-20ms"},
		{title: "etcd with 25 ms ÷ that", system: "table-lease-20ms", show: advantageOver("etcd-fastest")},
	}

	outageColumns = []line{
		{title: "leader killed", metric: "outage, kill-leader"},
		{title: "other node killed", metric: "outage, kill-follower"},
		{title: "leader's host lost", metric: "outage, lose-leader"},
		{title: "other host lost", metric: "outage, lose-follower"},
	}
)
