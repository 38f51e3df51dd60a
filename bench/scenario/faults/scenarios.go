package faults

import (
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
)

// scenario is a fault and its requirements. The checks of trial.execute apply to all scenarios.
type scenario struct {
	name, summary string
	// run injects the fault while clients are working. It does not have to heal the fault.
	run func(*trial)
	// maxEpochs limits the growth of the sum of all partitions' epochs. 0 forbids any failover.
	maxEpochs uint64
	// backoff is added to the time in which all replicas must be in sync again.
	backoff time.Duration
	// quick scenarios run by default.
	quick bool
	// outage means that the cluster may serve no requests during the fault.
	outage bool
	// keepsProcesses means that no node exits, so the soak can look for leaks afterwards.
	keepsProcesses bool
	// tool names a program without which the scenario is skipped.
	tool string

	// exclusive gives the scenario a new cluster, which no other scenario uses. The field smallDisks
	// requires it, and gives each node a file system of its own.
	exclusive, smallDisks bool
	tls                   bool

	// caughtBy marks a mutant, which passes only if the named check fails.
	caughtBy string
	// falseAcks records failed writes as acknowledged. skipHealing leaves the fault in place.
	falseAcks, skipHealing bool
	// staleClaims records a node without a lease as the primary of the partitions that it had before.
	staleClaims bool
}

const unlimited = math.MaxUint64

func all() []scenario {
	plain := slices.Concat(processScenarios, networkScenarios, membershipScenarios, diskScenarios, repairScenarios)
	var secured []scenario
	for _, s := range plain {
		if slices.Contains([]string{"kill-follower", "kill-leader", "rolling-restart", "cut-leader"}, s.name) {
			s.name = "tls-" + s.name
			s.summary += ", with TLS"
			s.tls = true
			s.quick = false
			secured = append(secured, s)
		}
	}
	return slices.Concat(plain, secured, mutants)
}

var processScenarios = []scenario{
	{name: "kill-follower", summary: "kill a follower",
		run: func(t *trial) { kill(t, t.follower()) }, maxEpochs: 2 * partitions},
	{name: "kill-leader", summary: "kill the Raft leader", quick: true,
		run: func(t *trial) { kill(t, t.leader()) }, maxEpochs: 2 * partitions},
	{name: "kill-two", summary: "kill the leader and a follower", quick: true,
		run: killTwo, maxEpochs: 4 * partitions},
	{name: "kill-three", summary: "kill three of five nodes",
		run: killThree, maxEpochs: 4 * partitions, outage: true},
	{name: "power-loss", summary: "kill a follower without closing its connections",
		run: powerLoss, maxEpochs: 2 * partitions},
	{name: "hang-3s", summary: "pause a follower for 3 s", keepsProcesses: true,
		run: func(t *trial) { hang(t, t.follower(), 3*time.Second) }, maxEpochs: 2 * partitions},
	{name: "hang-8s", summary: "pause the leader for 8 s", quick: true, keepsProcesses: true,
		run: func(t *trial) { hang(t, t.leader(), 8*time.Second) }, maxEpochs: 2 * partitions},
	{name: "hang-all", summary: "pause all nodes for longer than the TTL of some keys", quick: true,
		run: pauseAll, maxEpochs: 4 * partitions, outage: true, keepsProcesses: true},
	{name: "stop", summary: "restart a follower gracefully",
		run: func(t *trial) { restart(t, t.follower()) }, maxEpochs: 3 * partitions},
	{name: "rolling-restart", summary: "restart every node gracefully, one at a time", quick: true,
		run: func(t *trial) { restart(t, t.Nodes()...) }, maxEpochs: 6 * partitions},
	{name: "restart-all", summary: "kill all nodes and start them again", quick: true,
		run: restartAll, maxEpochs: 4 * partitions, outage: true},
	{name: "clocks", summary: "restart nodes with their monotonic clocks up to 100 days ahead, and back",
		run: jumpClocks, maxEpochs: 8 * partitions, exclusive: true},
}

var networkScenarios = []scenario{
	{name: "cut-leader", summary: "isolate the leader", quick: true, keepsProcesses: true,
		run: func(t *trial) { isolate(t, 8*time.Second, t.leader()) }, maxEpochs: 2 * partitions},
	{name: "cut-follower", summary: "isolate a follower", keepsProcesses: true,
		run: func(t *trial) { isolate(t, 8*time.Second, t.follower()) }, maxEpochs: 2 * partitions},
	{name: "split-2-3", summary: "isolate the leader together with a follower", quick: true, keepsProcesses: true,
		run: func(t *trial) { isolate(t, 12*time.Second, t.leader(), t.follower()) }, maxEpochs: 3 * partitions},
	{name: "one-way-outbound", summary: "drop the packets from a follower", quick: true, keepsProcesses: true,
		run: oneWay(fault.DropOutbound), maxEpochs: 3 * partitions},
	{name: "one-way-inbound", summary: "drop the packets to a follower", keepsProcesses: true,
		run: oneWay(fault.DropInbound), maxEpochs: 3 * partitions},
	{name: "store-closed", summary: "block a follower's key-value port for the other nodes",
		run: blockStorePort, maxEpochs: 0},
	{name: "loss-30", summary: "drop 30 % of all packets", quick: true, keepsProcesses: true,
		run: degradeLinks(15*time.Second, network.Link{Loss: 0.3}), maxEpochs: 4 * partitions},
	{name: "loss-10", summary: "drop 10 % of all packets", keepsProcesses: true,
		run: degradeLinks(20*time.Second, network.Link{Loss: 0.1}), maxEpochs: 1},
	{name: "delay-100ms", summary: "delay every packet by 100 ms", keepsProcesses: true,
		run: degradeLinks(15*time.Second, network.Link{Delay: 100 * time.Millisecond}), maxEpochs: 1},
	{name: "delay-200ms", summary: "delay every packet by 200 ms", keepsProcesses: true,
		run: degradeLinks(15*time.Second, network.Link{Delay: 200 * time.Millisecond}), maxEpochs: 1},
	{name: "reordering", summary: "reorder packets, and duplicate 5 % of them", keepsProcesses: true,
		run: degradeLinks(15*time.Second, reorderingLink), maxEpochs: 1},
	{name: "corruption", summary: "corrupt 1 % of all packets", keepsProcesses: true,
		run: degradeLinks(15*time.Second, network.Link{Corrupt: 0.01}), maxEpochs: 1},
}

var membershipScenarios = []scenario{
	{name: "address-one", summary: "restart a follower at a new IP address",
		run: func(t *trial) { readdress(t, t.follower()) }, maxEpochs: 2 * partitions},
	{name: "address-all", summary: "restart all nodes at new IP addresses", quick: true,
		run: func(t *trial) { readdress(t, t.Nodes()...) }, maxEpochs: 4 * partitions, outage: true},
	{name: "storm-20", summary: "add 20 nodes concurrently, then let them all leave",
		run: joinStorm, maxEpochs: unlimited, exclusive: true},
	{name: "storm-100", summary: "run 100 overlapping joins, leaves and kills",
		run: churn, maxEpochs: unlimited, exclusive: true},
	{name: "flapping", summary: "isolate a follower for 4 s of every 8 s, five times",
		run: flap, maxEpochs: 4 * partitions, exclusive: true},
	{name: "islands", summary: "split the cluster into three minorities for 42 s",
		run: islands, maxEpochs: 4 * partitions, exclusive: true, outage: true},
	{name: "mixed", summary: "inject random process and network faults for a minute",
		run: mixed, maxEpochs: unlimited, exclusive: true},
}

var diskScenarios = []scenario{
	{name: "disk-hung-leader", summary: "block the syncs of the leader's Raft log", tool: "strace", quick: true,
		run: hungRaftLog, maxEpochs: 2 * partitions, keepsProcesses: true},
	{name: "disk-hung-node", summary: "block a follower's disk writes and syncs", tool: "strace", quick: true,
		run: hungDisk, maxEpochs: 3 * partitions, keepsProcesses: true},
	{name: "disk-eio-leader", summary: "fail the syncs of the leader's Raft log", tool: "strace", quick: true,
		run: failRaftSync, maxEpochs: 2 * partitions},
	{name: "disk-eio-follower", summary: "fail the writes to a follower's Raft log", tool: "strace",
		run: failRaftWrite, maxEpochs: 2 * partitions},
	{name: "disk-eio-store", summary: "fail the writes to a follower's table log", tool: "strace", quick: true,
		run: failTableLog, maxEpochs: 2 * partitions},
	{name: "disk-full", summary: "fill a node's file system", tool: "mkfs.ext4", quick: true,
		run:       func(t *trial) { fullDisk(t, fault.FullDisk) },
		maxEpochs: 2 * partitions, exclusive: true, smallDisks: true},
	{name: "disk-full-restart", summary: "fill all file systems, and restart all nodes", tool: "mkfs.ext4", quick: true,
		run:       func(t *trial) { restartOnFullDisks(t, fault.FullDisk) },
		maxEpochs: 4 * partitions, exclusive: true, smallDisks: true, outage: true},
	{name: "disk-filling", summary: "keep filling a node's file system", tool: "mkfs.ext4", quick: true,
		run:       func(t *trial) { fullDisk(t, fault.FillingDisk) },
		maxEpochs: 2 * partitions, exclusive: true, smallDisks: true},
	{name: "disk-filling-restart", summary: "keep filling all file systems, and restart all nodes", tool: "mkfs.ext4",
		run:       func(t *trial) { restartOnFullDisks(t, fault.FillingDisk) },
		maxEpochs: 4 * partitions, quick: true, exclusive: true, smallDisks: true, outage: true},
	{name: "disk-slow-store", summary: "delay the writes to a follower's table log by 100 ms", tool: "strace",
		run:       sickTableLog(fault.SlowDisk(sickDiskDelay, fault.TableLog...), "disk slow"),
		maxEpochs: 2 * partitions, quick: true, keepsProcesses: true},
	{name: "disk-hung-store", summary: "block the writes to a follower's table log", tool: "strace",
		run:       sickTableLog(fault.HungDisk(fault.TableLog...), "disk stuck"),
		maxEpochs: 2 * partitions, quick: true, keepsProcesses: true},
	{name: "disk-damage", summary: "damage the files of a stopped node in eight ways", quick: true,
		run: damageFiles, maxEpochs: unlimited, exclusive: true},
	{name: "disk-wiped", summary: "delete a follower's data directory", quick: true,
		run: func(t *trial) { wipe(t, t.follower()) }, maxEpochs: 2 * partitions},
	{name: "disk-wiped-bootstrap", summary: "delete the data directory of the bootstrap node", quick: true,
		run: func(t *trial) { wipe(t, t.Nodes()[0]) }, maxEpochs: 2 * partitions, exclusive: true},
	{name: "disk-exchanged", summary: "swap the data directories of two nodes",
		run: swapDirectories, maxEpochs: 4 * partitions},
	{name: "disk-shared", summary: "start a second process on a data directory",
		run: shareDirectory, maxEpochs: 0, keepsProcesses: true},
}

var repairScenarios = []scenario{
	{name: "rot-one", summary: "flip a bit in the table data of a running node", quick: true,
		run: func(t *trial) { rot(t, t.follower()) }, maxEpochs: 2 * partitions, keepsProcesses: true},
	{name: "rot-all", summary: "flip a bit in a different value on every running node",
		run: func(t *trial) { rot(t, t.Nodes()...) }, maxEpochs: 4 * partitions, keepsProcesses: true},
	{name: "lost-files", summary: "delete the table log or the table data of a killed node",
		run: loseFiles, maxEpochs: 2 * partitions},
	{name: "catch-up", summary: "write more data than the log in memory holds while a node is down", quick: true,
		run: catchUp, maxEpochs: 2 * partitions},
	{name: "watermark", summary: "fill a node's file system beyond the high watermark", tool: "mkfs.ext4",
		run: exceedWatermark, maxEpochs: 4 * partitions},
}

// mutants break the cluster, the clients or the harness on purpose, to show that the checks can fail.
var mutants = []scenario{
	{name: "mutant-stale-claim", summary: "let an isolated leader claim its partitions without a lease", quick: true,
		run: cutLeader, maxEpochs: unlimited, exclusive: true, caughtBy: "primaries", staleClaims: true},
	{name: "mutant-false-ack", summary: "record failed writes as acknowledged", quick: true,
		run: writeToIsolatedLeader, maxEpochs: unlimited, exclusive: true, caughtBy: "history", falseAcks: true},
	{name: "mutant-unhealed", summary: "never heal a network partition", quick: true,
		run: cutLeader, maxEpochs: unlimited, exclusive: true, caughtBy: "agree", skipHealing: true},
}
