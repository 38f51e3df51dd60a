package faults

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// fenceTimeout is the longest lease plus three polling intervals of check.Ledger.
const fenceTimeout = 1500*time.Millisecond + 3*40*time.Millisecond

var reorderingLink = network.Link{Delay: 5 * time.Millisecond, Jitter: 40 * time.Millisecond, Duplicate: 0.05}

func isolate(t *trial, duration time.Duration, minority ...*cluster.Node) {
	majority := t.Running(minority...)
	t.start = time.Now()
	t.inject(fault.Partition, minority...)
	t.waitFailover(2*failoverTimeout, minority...)
	replaced := time.Now()
	requireFenced(t, duration-time.Since(t.start), minority...)
	// A partition with two isolated replicas refuses writes, and each refusal occupies a client for 2 s. The number
	// of the clients' successful writes then depends on where their keys are.
	if len(minority) == 1 {
		t.must(enoughOperations(t.clients.since(replaced, majority...).Writes()))
	}
	keys := writableKeys(t, majority)
	t.must(t.within(2*time.Second, func(ctx context.Context) error {
		return workload.ForEach(ctx, clientCount, len(keys), func(ctx context.Context, i int) error {
			return system.HTTPClient{majority[i%len(majority)]}.Set(ctx, keys[i], "majority")
		})
	}))
	t.addSlowestWrite(majority...)
}

// writableKeys returns minOperations keys of the partitions that have enough replicas on the nodes to accept writes.
func writableKeys(t *trial, nodes []*cluster.Node) (keys []string) {
	const minInSyncReplicas, maxCandidates = 2, 1000
	var doc api.Document
	t.must(nodes[0].Get(t.ctx, "/cluster", &doc))
	holders := cluster.Holders(&doc)
	for i := 0; len(keys) < minOperations; i++ {
		t.require(i < maxCandidates, "too few partitions have two replicas in the majority: %v", holders)
		key := fmt.Sprintf("%s-majority-%d", t.clients.prefix, i)
		partition, err := t.Locate(t.ctx, key)
		t.must(err)
		replicas := 0
		for _, n := range nodes {
			if slices.Contains(holders[partition.ID], n.ID) {
				replicas++
			}
		}
		if replicas >= minInSyncReplicas {
			keys = append(keys, key)
		}
	}
	return keys
}

// requireFenced waits until the leases of nodes without a quorum have expired. For the given time
// after that, they must have no primaries, commit nothing and acknowledge no write.
func requireFenced(t *trial, duration time.Duration, nodes ...*cluster.Node) {
	t.sleep(fenceTimeout - time.Since(t.start))
	fenced := time.Now()
	versions := make(map[*cluster.Node]uint64)
	for time.Since(fenced) < duration {
		for _, n := range nodes {
			owned, err := check.GetOwnership(t.ctx, n)
			t.must(err)
			t.require(len(owned.Primaries) == 0, "%s is primary of %v without a quorum", n.ID, owned.Primaries)
			previous, known := versions[n]
			t.require(!known || previous == owned.Version, "%s committed without a quorum", n.ID)
			versions[n] = owned.Version
		}
		t.sleep(100 * time.Millisecond)
	}
	writes := t.clients.since(fenced, nodes...).Writes().Succeeded().Count()
	t.require(writes == 0, "%d writes were acknowledged without a quorum", writes)
}

func oneWay(drop fault.Fault) func(*trial) {
	return func(t *trial) {
		n := t.follower()
		t.start = time.Now()
		t.inject(drop, n)
		t.waitFailover(2*failoverTimeout, n)
		t.sleep(8*time.Second - time.Since(t.start))
		t.addSlowestWrite(t.Running(n)...)
	}
}

func blockStorePort(t *trial) {
	n := t.follower()
	firewall := network.Link{BlockedPort: uint16(n.Ports[cluster.KV])} //#nosec G115 -- a port number
	t.inject(fault.Links("firewall", network.Link{}, firewall), n)
	t.sleep(8 * time.Second)
	t.addSlowestWrite()
}

func degradeLinks(duration time.Duration, link network.Link) func(*trial) {
	return func(t *trial) {
		affected := func() uint64 {
			counts := t.Spec.Network.Counts()
			return counts.Lost + counts.Duplicated + counts.Corrupted + counts.Delayed
		}
		before := affected()
		fault.SetLinks(t.Nodes(), t.Nodes(), link)
		t.sleep(duration)
		t.require(affected() > before, "the fault affected no packet")
		t.addCount("affected packets", int(affected()-before)) //#nosec G115 -- a small count
		t.addCount("writes per second", int(t.clients.since(t.start).Writes().PerSecond()))
		t.addSlowestWrite()
	}
}

func flap(t *trial) {
	n := t.follower()
	for range 5 {
		reconnect := t.inject(fault.Partition, n)
		t.sleep(4 * time.Second)
		t.must(reconnect(t.ctx))
		t.sleep(4 * time.Second)
	}
}

// islands keeps three minorities apart for longer than gossip remembers dead nodes.
func islands(t *trial) {
	t.inject(fault.Partition, t.Nodes()[:2]...)
	t.inject(fault.Partition, t.Nodes()[2:4]...)
	requireFenced(t, 40*time.Second, t.Nodes()...)
}

func mixed(t *trial) {
	onRandomNode := func(f fault.Fault) { t.inject(f, t.randomNode(t.Nodes())) }
	steps := []func(){
		func() { onRandomNode(fault.Kill) },
		func() { onRandomNode(fault.Pause) },
		func() { onRandomNode(fault.Restart) },
		func() { onRandomNode(fault.Partition) },
		func() { onRandomNode(fault.DropOutbound) },
		func() { fault.SetLinks(t.Nodes(), t.Nodes(), network.Link{Loss: 0.2, Jitter: 20 * time.Millisecond}) },
		func() {
			onRandomNode(fault.Partition)
			onRandomNode(fault.Kill)
		},
	}
	count := 0
	for ; time.Since(t.start) < time.Minute; count++ {
		steps[t.rng.IntN(len(steps))]()
		t.sleep(time.Duration(500+t.rng.IntN(4000)) * time.Millisecond)
		t.must(t.heal())
		if t.rng.IntN(2) == 0 {
			t.sleep(time.Duration(t.rng.IntN(5000)) * time.Millisecond)
		}
	}
	t.addCount("faults", count)
}

func cutLeader(t *trial) {
	t.inject(fault.Partition, t.leader())
	t.sleep(5 * time.Second)
}

// writeToIsolatedLeader sends writes that must fail, and reads their keys from the other nodes.
func writeToIsolatedLeader(t *trial) {
	const writers = 6
	leader := t.leader()
	t.inject(fault.Partition, leader)
	t.sleep(time.Second) // packets in flight arrive
	t.must(workload.ForEach(t.ctx, writers, writers, func(_ context.Context, i int) error {
		key := fmt.Sprintf("%s-lost-%d", t.clients.prefix, i)
		// The history records the outcomes, so the errors are not needed here.
		_ = t.within(requestTimeout, func(ctx context.Context) error {
			return t.clients.write(ctx, leader, clientCount+i, key, "lost")
		})
		for _, n := range t.Running(leader) {
			_ = t.within(requestTimeout, func(ctx context.Context) error {
				return t.clients.read(ctx, n, clientCount+i, key)
			})
		}
		return nil
	}))
}
