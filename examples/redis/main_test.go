//go:build redis

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	clients       = 4
	roundsPerStep = 100
)

// load is a set of clients. Each has its own keys, and so knows what every read must return.
type load struct {
	*deployment
	values  [clients][]string // by client and number of the key; "" if the key is deleted
	rounds  atomic.Int64
	stopped atomic.Bool
	running sync.WaitGroup
}

func keyName(client, number int) string { return fmt.Sprintf("key-%d-%d", client, number) }

// startLoad starts the clients. The first error of one fails the test, and cancels the returned context.
func startLoad(ctx context.Context, t *testing.T, d *deployment) (context.Context, *load) {
	ctx, cancel := context.WithCancel(ctx)
	l := &load{deployment: d}
	t.Cleanup(l.stop)
	t.Cleanup(cancel)
	for client := range clients {
		l.running.Go(func() {
			for !l.stopped.Load() {
				if err := l.round(ctx, client); err != nil {
					t.Error(err)
					cancel()
					return
				}
				l.rounds.Add(1)
			}
		})
	}
	return ctx, l
}

func (l *load) stop() {
	l.stopped.Store(true)
	l.running.Wait()
}

// round adds, overwrites or deletes a key, and then verifies a random one.
func (l *load) round(ctx context.Context, client int) error {
	values := l.values[client]
	method, number, value := http.MethodPut, rand.N(len(values)+1), fmt.Sprint(rand.Uint64())
	if number == len(values) || rand.N(3) == 0 {
		number = len(values)
		values = append(values, "")
	} else if rand.N(2) == 0 {
		method, value = http.MethodDelete, ""
	}
	if _, err := l.do(ctx, method, keyName(client, number), value); err != nil {
		return err
	}
	values[number] = value
	l.values[client] = values
	number = rand.N(len(values))
	return l.verify(ctx, keyName(client, number), values[number])
}

// progress waits until the clients have finished more rounds.
func (l *load) progress(ctx context.Context) error {
	goal := l.rounds.Load() + roundsPerStep
	return cluster.Poll(ctx, "the clients", func() error {
		if missing := goal - l.rounds.Load(); missing > 0 {
			return fmt.Errorf("%d rounds are missing", missing)
		}
		return nil
	})
}

// verifyAll reads every key. The clients must have stopped.
func (l *load) verifyAll(ctx context.Context) error {
	var errs []error
	for client, values := range l.values {
		for number, value := range values {
			errs = append(errs, l.verify(ctx, keyName(client, number), value))
		}
	}
	return errors.Join(errs...)
}

func TestRedis_SurvivesOneFailureAtATime(t *testing.T) {
	t.Parallel()
	t.Log("Starting three nodes, each with a Redis. Clients write and delete keys, and check every read.")
	ctx, d := deploy(t)
	ctx, l := startLoad(ctx, t, d)
	settle := func() {
		t.Helper()
		must(t, l.progress(ctx))
		must(t, d.WaitRecovered(ctx))
		t.Logf("  All replicas are in sync, after %d writes and as many correct reads.", l.rounds.Load())
	}
	settle()

	t.Log("Adding node-4.")
	_, err := d.StartNode(ctx)
	must(t, err)
	settle()
	for _, s := range d.servers {
		must(t, s.Eval(ctx, saveOldRecords, nil).Err())
	}
	must(t, d.servers["node-3"].Save(ctx).Err())

	t.Log("Killing node-1. It returns later, with a Redis that has missed writes and deletes.")
	must(t, d.Node("node-1").Kill())
	must(t, l.progress(ctx))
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
	must(t, l.progress(ctx))
	must(t, d.servers["node-1"].process.Resume())
	settle()

	t.Log("Killing the Redis of node-3. The roles move, and it later restarts from an old snapshot.")
	must(t, d.servers["node-3"].process.Kill())
	must(t, d.Wait(ctx, "the roles to move", func(v cluster.Views) bool { return v.Replaced(d.Node("node-3")) }))
	must(t, l.progress(ctx))
	d.servers["node-3"].restart(t)
	settle()

	l.stop()
	must(t, l.verifyAll(ctx))
	must(t, cluster.Poll(ctx, "equal replicas", func() error { return d.compareReplicas(ctx) }))
	t.Log("No acknowledged write is lost, no deleted key has returned, and no read has seen an empty server.")

	t.Log("As a control, rolling the servers back in a way that their nodes cannot notice.")
	for _, s := range d.servers {
		must(t, s.Eval(ctx, restoreOldRecords, nil).Err())
	}
	if err := l.verifyAll(ctx); !errors.Is(err, errLost) || !errors.Is(err, errReturned) {
		t.Fatalf("got %v, want both lost writes and deleted keys that have returned", err)
	}
	t.Log("  The same check now finds lost writes and deleted keys, as it should.")
}

// These scripts roll the records back, and leave the bookmark in place.
const (
	saveOldRecords = `
for _, key in ipairs(redis.call('KEYS', 'node-*:partition-*')) do redis.call('COPY', key, 'old:' .. key) end
return 0`
	restoreOldRecords = `
for _, key in ipairs(redis.call('KEYS', 'old:*')) do redis.call('RENAME', key, key:sub(#'old:' + 1)) end
return 0`
)

func TestRedis_SplitsUnderLoad(t *testing.T) {
	t.Parallel()
	ctx, d := deploy(t)
	ctx, l := startLoad(ctx, t, d)
	must(t, l.progress(ctx))
	must(t, d.WaitRecovered(ctx))
	before, err := d.Topology(ctx)
	must(t, err)
	must(t, cluster.Poll(ctx, "the split", func() error { // One slow write aborts an attempt.
		return d.Post(ctx, "/partitions/split", map[string]int{"count": 2 * len(cluster.Holders(before))})
	}))
	must(t, l.progress(ctx))
	must(t, d.WaitRecovered(ctx))
	l.stop()
	must(t, l.verifyAll(ctx))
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
		_, err := d.do(ctx, http.MethodPut, "color", "blue")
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
		_, err := d.try(ctx, http.MethodPut, "color", "blue")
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
	_, err := d.do(ctx, http.MethodPut, "color", "blue")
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
	must(t, d.verify(ctx, "color", "blue"))
	must(t, d.WaitRecovered(ctx))
}
