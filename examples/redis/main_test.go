//go:build redis

package main

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/kvload"
)

func TestRedis_SurvivesOneFailureAtATime(t *testing.T) {
	t.Parallel()
	t.Log("Starting three nodes, each with a Redis. Clients write and delete keys, and check every read.")
	ctx, d := deploy(t)
	ctx, l := kvload.Start(ctx, t, d.Cluster)
	settle := func() {
		t.Helper()
		must(t, l.Progress(ctx))
		must(t, d.WaitRecovered(ctx))
		t.Logf("  All replicas are in sync, after %d writes and as many correct reads.", l.Rounds())
	}
	settle()

	t.Log("Adding node-4.")
	_, err := d.StartNode(ctx)
	must(t, err)
	settle()
	old := d.readRecords(ctx, t)
	must(t, d.servers["node-3"].Save(ctx).Err())

	t.Log("Killing node-1. It returns later, with a Redis that has missed writes and deletes.")
	must(t, d.Node("node-1").Kill())
	must(t, l.Progress(ctx))
	must(t, d.Node("node-1").Start())
	settle()

	t.Log("Restarting the Redis of node-2 empty, while its node keeps running.")
	d.servers["node-2"].restart(t)
	settle()

	t.Log("Flushing the Redis of node-4.")
	must(t, d.servers["node-4"].FlushAll(ctx).Err())
	settle()

	t.Log("Pausing the Redis of node-1. It later runs the calls that have timed out.")
	must(t, d.servers["node-1"].process.Pause())
	must(t, d.Wait(ctx, "the roles to move", func(v cluster.Views) bool { return v.Replaced(d.Node("node-1")) }))
	must(t, l.Progress(ctx))
	must(t, d.servers["node-1"].process.Resume())
	settle()

	t.Log("Killing the Redis of node-3. The roles move, and it later restarts from an old snapshot.")
	must(t, d.servers["node-3"].process.Kill())
	must(t, d.Wait(ctx, "the roles to move", func(v cluster.Views) bool { return v.Replaced(d.Node("node-3")) }))
	must(t, l.Progress(ctx))
	d.servers["node-3"].restart(t)
	settle()

	l.Stop()
	must(t, l.VerifyAll(ctx))
	must(t, cluster.Poll(ctx, "equal replicas", func() error { return d.compareReplicas(ctx) }))
	t.Log("No acknowledged write is lost, no deleted key has returned, and no read has seen an empty server.")

	t.Log("As a control, rolling the servers back in a way that their nodes cannot notice.")
	d.replaceRecords(ctx, t, old)
	if err := l.VerifyAll(ctx); !errors.Is(err, kvload.ErrLost) || !errors.Is(err, kvload.ErrReturned) {
		t.Fatalf("got %v, want both lost writes and deleted keys that have returned", err)
	}
	t.Log("  The same check now finds lost writes and deleted keys, as it should.")
}

// readRecords returns the records of each partition, from one of its replicas.
func (d *deployment) readRecords(ctx context.Context, t *testing.T) map[string]map[string]string {
	doc, err := d.Topology(ctx)
	must(t, err)
	records := make(map[string]map[string]string)
	for partition, ids := range cluster.Holders(doc) {
		records[partition], err = d.servers[ids[0]].HGetAll(ctx, ids[0]+":"+partition).Result()
		must(t, err)
	}
	return records
}

// replaceRecords changes all servers, because any may have the primary roles by now. It leaves the bookmarks in place.
func (d *deployment) replaceRecords(ctx context.Context, t *testing.T, records map[string]map[string]string) {
	for id, s := range d.servers {
		for partition, fields := range records {
			must(t, s.Del(ctx, id+":"+partition).Err())
			if len(fields) > 0 {
				must(t, s.HSet(ctx, id+":"+partition, fields).Err())
			}
		}
	}
}

func TestRedis_SplitsUnderLoad(t *testing.T) {
	t.Parallel()
	ctx, d := deploy(t)
	ctx, l := kvload.Start(ctx, t, d.Cluster)
	must(t, l.Progress(ctx))
	must(t, d.WaitRecovered(ctx))
	before, err := d.Topology(ctx)
	must(t, err)
	must(t, cluster.Poll(ctx, "the split", func() error { // One slow write aborts an attempt.
		return d.Post(ctx, "/partitions/split", map[string]int{"count": 2 * len(cluster.Holders(before))})
	}))
	must(t, l.Progress(ctx))
	must(t, d.WaitRecovered(ctx))
	l.Stop()
	must(t, l.VerifyAll(ctx))
	must(t, cluster.Poll(ctx, "equal replicas", func() error { return d.compareReplicas(ctx) }))
}

func TestRedis_WritesLeaveAFailedServerAlone(t *testing.T) {
	t.Parallel()
	const writes = 200
	ctx, d := deploy(t)
	before, err := d.Topology(ctx)
	must(t, err)
	must(t, d.servers["node-3"].process.Kill())
	for range writes {
		_, err := d.client.Do(ctx, http.MethodPut, "color", "blue")
		must(t, err)
	}
	after, err := d.Topology(ctx)
	must(t, err)
	if changes := after.Cluster.Version - before.Cluster.Version; changes >= writes {
		t.Errorf("%d writes have changed the topology %d times, want no commit for each", writes, changes)
	}
}

func TestRedis_RefusesAWriteWithOneCopy(t *testing.T) {
	t.Parallel()
	ctx, d := deploy(t)
	must(t, d.servers["node-2"].process.Kill())
	must(t, d.servers["node-3"].process.Kill())
	must(t, cluster.Poll(ctx, "the refusal", func() error {
		_, err := d.client.Try(ctx, http.MethodPut, "color", "blue")
		if err == nil {
			t.Fatal("a write was acknowledged while only one server runs")
		}
		if strings.Contains(err.Error(), "fewer than 2 in-sync replicas") {
			return nil
		}
		return err
	}))
}

func TestRedis_WaitsForAnOperatorAfterAllServersRestart(t *testing.T) {
	t.Parallel()
	ctx, d := deploy(t)
	_, err := d.client.Do(ctx, http.MethodPut, "color", "blue")
	must(t, err)
	must(t, d.servers["node-2"].Save(ctx).Err())
	for _, n := range d.Nodes() {
		must(t, n.Kill())
		must(t, d.servers[n.ID].process.Kill())
	}
	for _, n := range d.Nodes() {
		d.servers[n.ID].restart(t)
		must(t, n.Start())
	}
	must(t, d.Wait(ctx, "all partitions to be offline", func(v cluster.Views) bool {
		return v.Agree() && v.AllPartitions(func(p api.PartitionDocument) bool { return p.PrimaryNode == "" })
	}))
	must(t, d.Post(ctx, "/partitions/promote", map[string]string{"node": "node-2"}))
	must(t, d.client.Verify(ctx, "color", "blue"))
	must(t, d.WaitRecovered(ctx))
}
