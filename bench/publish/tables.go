package main

import "slices"

// tables has the tables that a page can ask for, by name.
var tables = map[string]table{
	"ratios": {
		all: line{
			title: "a table, 64 callers", step: "loads", system: "table", metric: ", 64 callers: throughput",
		},
		rows: []line{
			{title: "durable writes", metric: "write"},
			{title: "linearizable reads", metric: "read"},
		},
		columns: []line{
			{title: "per second", show: median},
			{title: "× etcd with batches", show: ratioTo("etcd-batched")},
			{title: "× dragonboat", show: ratioTo("dragonboat")},
			{title: "× Redis in memory", show: ratioTo("redis")},
		},
	},
	"loads": {
		all: line{title: "system", step: "loads"},
		columns: []line{
			durabilityColumn,
			{title: "writes/s", metric: "write, 64 callers: throughput"},
			{title: "p50, ms", metric: "write, 64 callers: p50", show: median},
			{title: "p99, ms", metric: "write, 64 callers: p99", show: median},
			{title: "reads/s", metric: "read, 64 callers: throughput"},
			{title: "p50, ms", metric: "read, 64 callers: p50", show: median},
			{title: "p99, ms", metric: "read, 64 callers: p99", show: median},
		},
	},
	"costs": {
		all: line{title: "system", step: "loads", show: median},
		columns: []line{
			{title: "CPU per write, µs", metric: "write, 64 callers: CPU per operation"},
			{title: "bytes to disk per write", metric: "write, 64 callers: written to all disks per operation"},
			{title: "peak memory per node, MB", metric: "write, 64 callers: peak memory per node"},
			{title: "files per node, MB", metric: "write, 64 callers: files per node"},
		},
	},
	"loads-512": {
		all: line{title: "system", step: "loads-512"},
		columns: []line{
			{title: "writes/s with 512 callers", metric: "write, 512 callers: throughput"},
			{title: "p99, ms", metric: "write, 512 callers: p99"},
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
	"systems": {
		all: line{title: "system", step: "systems"},
		columns: []line{
			durabilityColumn,
			{title: "writes/s, 64 callers", metric: "write, 64 callers: throughput"},
			{title: "writes/s, 1 caller", metric: "write, 1 caller: throughput"},
			{title: "reads/s, 64 callers", metric: "read, 64 callers: throughput"},
			{title: "reads/s, 1 caller", metric: "read, 1 caller: throughput"},
			{title: "peak memory per node, MB", metric: "read, 64 callers: peak memory per node"},
		},
	},
	"outages-in-brief": {
		all:     line{title: "median outage, ms", step: "failover", show: median},
		rows:    failoverRows,
		columns: outageColumns,
	},
	"outages": {
		all:  line{title: "outage, ms", step: "failover"},
		rows: failoverRows,
		columns: append(slices.Clone(outageColumns),
			line{title: "a killed leader returns", metric: "outage, kill-leader, return of the node"}),
	},
	"slow": {all: line{title: "system", step: "slow"}, columns: []line{
		{title: "impaired / healthy rate", metric: "slow node: impaired / healthy rate"},
		{title: "roles moved, s", metric: "slow node: roles moved"},
		{title: "roles returned, s", metric: "slow node: roles returned"},
	}},
	"machine-map": {
		all:     line{title: "system", step: "machine-map"},
		columns: commandColumns("overwrite, 64 callers"),
	},
	"machine-ledger": {
		all:     line{title: "system", step: "machine-ledger"},
		columns: commandColumns("deposit, 64 callers"),
	},
	"machine-failover": {
		all:     line{title: "outage, ms", step: "machine-failover"},
		columns: outageColumns[:2],
	},
	"ycsb": {
		all: line{title: "operations/s", step: "ycsb", metric: ", 64 callers: throughput"},
		rows: []line{
			{title: "A: 50 % updates", metric: "ycsb-a"},
			{title: "B: 5 % updates", metric: "ycsb-b"},
			{title: "C: only reads", metric: "ycsb-c"},
			{title: "D: 5 % inserts, reads of the latest", metric: "ycsb-d"},
			{title: "E: scans, 5 % inserts", metric: "ycsb-e"},
			{title: "F: 50 % read-modify-write", metric: "ycsb-f"},
		},
		columns: ycsbColumns,
	},
	"ycsb-latency": {
		all: line{title: "latency, ms", step: "ycsb-latency"},
		rows: []line{
			{title: "A, p50", metric: "ycsb-a, 2000/s: p50"},
			{title: "A, p99", metric: "ycsb-a, 2000/s: p99"},
			{title: "B, p50", metric: "ycsb-b, 2000/s: p50"},
			{title: "B, p99", metric: "ycsb-b, 2000/s: p99"},
			{title: "C, p50", metric: "ycsb-c, 2000/s: p50"},
			{title: "C, p99", metric: "ycsb-c, 2000/s: p99"},
		},
		columns: ycsbColumns,
	},
	"ycsb-conditions": {
		all: line{title: "operations/s", metric: ", 64 callers: throughput"},
		rows: []line{
			{title: "700,000 records, C", step: "ycsb-large", metric: "ycsb-c-uniform"},
			{title: "700,000 records, A", step: "ycsb-large", metric: "ycsb-a-uniform"},
			{title: "20 ms between nodes, C", step: "ycsb-20ms", metric: "ycsb-c"},
			{title: "20 ms between nodes, A", step: "ycsb-20ms", metric: "ycsb-a"},
		},
		columns: ycsbColumns,
	},
	"balance": {
		all: line{title: "system", step: "balance"},
		columns: []line{
			{title: "requests/s before a node saturates", metric: "rate before saturation"},
			{title: "of these, on the hottest node", metric: "rate of the hottest node"},
			{title: "hottest node / mean", metric: "hottest node / mean"},
			{title: "moved primaries", metric: "moved primaries"},
		},
	},
	"examples": {
		all: line{title: "example", metric: "write, 64 callers: throughput"},
		rows: []line{
			{title: "`sync`; claim: 1,500", step: "clients", system: "sync"},
			{title: "`async`; claim: 50,000", step: "clients", system: "async"},
			{title: "`server-side`; claim: 10,000", step: "server-side", system: "server-side"},
			{title: "`tableserver`, over HTTP", step: "server-side", system: "tableserver-http"},
		},
		columns: []line{{title: "writes/s"}, durabilityColumn},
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
	"restart": {
		all:     line{title: "system", step: "restart"},
		columns: []line{{title: "outage, ms", metric: "outage, kill-all"}},
	},
	"upgrade": {
		all: line{title: "phase", step: "upgrade", system: "table"},
		rows: []line{
			{title: "every node is upgraded in turn", metric: "longest write: upgrade every node"},
			{title: "the Raft leader is rolled back", metric: "longest write: roll back an upgraded Raft leader"},
			{
				title:  "the leader of a mixed cluster is killed",
				metric: "longest write: kill the Raft leader of a mixed cluster",
			},
		},
		columns: []line{
			{title: "longest write, ms"},
		},
	},
	"formation": {
		all: line{title: "cluster"},
		rows: []line{
			{title: "1 node, a table with 64 partitions", step: "form-1", system: "table"},
			{title: "5 nodes, a table with 64 partitions", step: "form", system: "table"},
			{title: "4 nodes, 16,384 partitions without a store", step: "form-16384", system: "plain"},
			{title: "100 nodes, 256 partitions without a store", step: "scale-together", system: "100 nodes"},
		},
		columns: []line{
			{title: "balanced and in sync after, s", metric: "formation"},
			{title: "CPU time of all nodes, s", metric: "formation CPU"},
			{title: "Raft entries", metric: "formation, Raft entries"},
			{title: "false failovers", metric: "formation, false failovers"},
			{title: "one more node joins, s", metric: "join"},
		},
	},
	"scale": {
		all: line{title: "256 partitions"},
		rows: []line{
			{title: "formation in batches, s", metric: "formation"},
			{title: "one more node joins, s", metric: "join"},
			{title: "failover of the Raft leader, ms", metric: "failover of the leader"},
			{title: "failover of another node, ms", metric: "failover of a follower"},
			{title: "idle CPU per node, % of a core", metric: "idle CPU"},
			{title: "resident memory per node, MB", metric: "idle memory"},
			{title: "of that, private memory, MB", metric: "idle private memory"},
			{title: "idle traffic per node, bytes/s", metric: "idle traffic per node"},
		},
		columns: []line{
			{title: "10 nodes", step: "scale", system: "10 nodes"},
			{title: "30 nodes", step: "scale", system: "30 nodes"},
			{title: "100 nodes", step: "scale-100", system: "100 nodes"},
		},
	},
}

var (
	durabilityColumn = line{title: "an acknowledged write is on", show: durability}

	failoverRows = []line{
		{title: "ClusterKit", system: "table"},
		{title: "ClusterKit, lease of 50 ms", system: "table-lease-50ms"},
		{title: "ClusterKit, lease of 20 ms", system: "table-lease-20ms"},
		{title: "etcd, election timeout of 25 ms", system: "etcd-fastest"},
		{title: "etcd", system: "etcd"},
	}

	outageColumns = []line{
		{title: "leader killed", metric: "outage, kill-leader"},
		{title: "follower killed", metric: "outage, kill-follower"},
		{title: "leader's host lost", metric: "outage, lose-leader"},
		{title: "follower's host lost", metric: "outage, lose-follower"},
	}

	ycsbColumns = systems("table", "etcd-batched", "redis")
)

func commandColumns(load string) []line {
	return []line{
		durabilityColumn,
		{title: "commands/s", metric: load + ": throughput"},
		{title: "p50, ms", metric: load + ": p50"},
		{title: "p99, ms", metric: load + ": p99"},
		{title: "CPU per command, µs", metric: load + ": CPU per operation"},
	}
}
