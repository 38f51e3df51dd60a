package faults

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// sickNodeTimeout limits the time until a node with a slow, stuck or full disk delays no partition.
	sickNodeTimeout = 3 * time.Second
	// sickDiskDelay is over twice the default of replica.NodeOptions.SlowReplicaThreshold.
	sickDiskDelay = 100 * time.Millisecond
	// sampleKeys is a number of keys that reaches every partition.
	sampleKeys = 10 * partitions
)

// dialTable returns a client of the nodes' table. The caller must close it.
func dialTable(t *trial) cluster.Client {
	client, err := system.DialExampleTable(t.Cluster)
	t.must(err)
	return client
}

// forSample calls f for sampleKeys keys of the trial, and ends the scenario if a call fails.
func forSample(t *trial, timeout time.Duration, f func(ctx context.Context, key string) error) {
	t.must(t.within(timeout, func(ctx context.Context) error {
		return workload.ForEach(ctx, 16, sampleKeys, func(ctx context.Context, i int) error {
			return f(ctx, t.clients.prefix+"-sample-"+strconv.Itoa(i))
		})
	}))
}

// isExcluded reports whether a node is neither a primary nor an in-sync replica.
func isExcluded(doc *api.Document, n *cluster.Node) bool {
	_, copies := cluster.Loads(doc)
	return copies[n.ID] == 0
}

// waitExcluded waits until all other nodes have excluded n, for at most sickNodeTimeout since the fault.
func waitExcluded(t *trial, n *cluster.Node) {
	watcher := cluster.Watch(t.ctx, t.Running(n))
	defer watcher.Stop()
	t.must(t.within(sickNodeTimeout-time.Since(t.start), func(ctx context.Context) error {
		return watcher.Wait(ctx, n.ID+" to leave all in-sync sets", func(v cluster.Views) bool {
			return v.All(func(doc *api.Document) bool { return isExcluded(doc, n) })
		})
	}))
	t.addDuration("excluded", time.Since(t.start))
}

// requireImpaired requires that the health report, the metrics and the log of another node name n.
func requireImpaired(t *trial, n *cluster.Node, reason string) {
	observer := t.Running(n)[0]
	want := fmt.Sprintf("%s is suspended (%s)", n.ID, reason)
	t.must(t.poll(time.Second, "the report of the impairment", func() error {
		var health, metrics []byte
		err := errors.Join(observer.Get(t.ctx, "/status", &health), observer.Get(t.ctx, "/metrics", &metrics))
		if err != nil {
			return err
		}
		_, gauge, _ := strings.Cut(string(metrics), "\nclusterkit_node_suspended{")
		gauge, _, _ = strings.Cut(gauge, "\n")
		switch {
		case !strings.Contains(string(health), want):
			return fmt.Errorf("the health report is %s", health)
		case !strings.Contains(gauge, strconv.Quote(n.ID)):
			return fmt.Errorf("the metric node_suspended has the labels %q", gauge)
		case !strings.Contains(observer.Output(), want):
			return errors.New("the log does not name the node")
		}
		return nil
	}))
}

// sickTableLog applies a fault to a node that is both a primary and a follower. The node must leave
// all in-sync sets, and stay out for longer than its first report of an impairment lasts.
func sickTableLog(f fault.Fault, reason string) func(*trial) {
	return func(t *trial) {
		n := t.follower()
		t.inject(f, n)
		t.start = time.Now()
		waitExcluded(t, n)
		requireImpaired(t, n, reason)
		excluded := time.Now()
		for time.Since(excluded) < 6*time.Second {
			t.require(isExcluded(t.topology(), n), "%s returned after %v with a sick disk", n.ID, time.Since(excluded))
			t.sleep(50 * time.Millisecond)
		}
		writes := t.clients.since(excluded, t.Running(n)...).Writes()
		t.must(errors.Join(writes.Err(), enoughOperations(writes)))
		latency := writes.Percentile(90)
		t.require(latency < sickDiskDelay, "the node still delays writes: their p90 is %v", latency)
		t.addDuration("write latency p90", latency)
	}
}

// fullDisk fills the disk of one node. The others must take over its primaries and accept all writes.
func fullDisk(t *trial, f fault.Fault) {
	n := t.follower()
	client := dialTable(t)
	defer func() { _ = client.Close() }()
	defer startCommits(t, t.Running(n)...).Stop()
	t.inject(f, n)
	t.start = time.Now()
	t.waitFailover(sickNodeTimeout, n)
	requireImpaired(t, n, "disk full")
	value := workload.Value(0, 20_000)
	forSample(t, failoverTimeout, func(ctx context.Context, key string) error { return client.Set(ctx, key, value) })
	t.sleep(4 * time.Second)
	t.require(n.Running(), "%s has exited", n.ID)
}

// restartOnFullDisks requires that nodes whose disks are all full start, and serve reads and deletes.
func restartOnFullDisks(t *trial, f fault.Fault) {
	client := dialTable(t)
	defer func() { _ = client.Close() }()
	var written check.Acknowledged
	value := workload.Value(0, 50_000)
	write := func(ctx context.Context, key string) error { return written.Write(ctx, client.Set, key, value) }
	forSample(t, recoveryTimeout, write)

	t.inject(f, t.Nodes()...)
	t.inject(fault.Kill, t.Nodes()...)
	t.start = time.Now()
	for _, n := range t.Nodes() {
		t.must(n.Start())
	}
	t.must(t.within(recoveryTimeout, func(ctx context.Context) error { return written.Verify(ctx, client) }))
	t.addDuration("all keys read", time.Since(t.start))
	forSample(t, recoveryTimeout, client.Delete)
	t.require(len(t.Running()) == nodeCount, "only %d nodes are running", len(t.Running()))

	t.must(t.heal())
	forSample(t, recoveryTimeout, write)
}

// pauseAll pauses all nodes for longer than the TTL of some keys. Those must expire only afterwards.
func pauseAll(t *trial) {
	const ttl, pause = 5 * time.Second, 8 * time.Second
	client := dialTable(t)
	defer func() { _ = client.Close() }()
	expirer, ok := client.(cluster.Expirer)
	t.require(ok, "the client cannot set a TTL")
	forSample(t, time.Second, func(ctx context.Context, key string) error {
		return expirer.SetWithTTL(ctx, key, "held", ttl)
	})
	resume := t.inject(fault.Pause, t.Nodes()...)
	t.sleep(pause)
	t.must(resume(t.ctx))
	requireValue := func(ctx context.Context, key, want string) error {
		got, err := client.Get(ctx, key)
		if err == nil && got != want {
			return fmt.Errorf("%s is %q, want %q", key, got, want)
		}
		return err
	}
	forSample(t, recoveryTimeout, func(ctx context.Context, key string) error { return requireValue(ctx, key, "held") })
	forSample(t, ttl+recoveryTimeout, func(ctx context.Context, key string) error {
		return cluster.Poll(ctx, "the expiry", func() error { return requireValue(ctx, key, "") })
	})
}
