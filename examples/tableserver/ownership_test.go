package main_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/topology"
)

// form starts a cluster of processes that ends with the test.
func form(t *testing.T, nodes, partitions int) (context.Context, *cluster.Cluster) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	program, err := cluster.Build(t.Context(), "examples/tableserver")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	c, err := cluster.New(ctx, program, cluster.Spec{Dir: t.TempDir(), Nodes: nodes, Partitions: partitions})
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			logNodes(t, c)
		}
		c.Close()
	})
	must(t, c.Form(ctx))
	return ctx, c
}

func logNodes(t *testing.T, c *cluster.Cluster) {
	for _, n := range c.Nodes() {
		log := n.Output()
		t.Logf("%s (running: %v) logged:\n%s", n.ID, n.Running(), log[max(0, len(log)-3000):])
		for _, path := range []string{"/rebalance", "/consensus/leader"} {
			var body []byte
			err := n.Get(context.Background(), path, &body)
			t.Logf("%s%s: %.4000s (error: %v)", n.ID, path, body, err)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func inSync(v cluster.Views) bool { return v.Agree() && v.Healthy() }

// writeResponse names the primary that accepted a write.
type writeResponse struct{ Node, Partition string }

// put sends one write to a node.
func put(ctx context.Context, n *cluster.Node, key, value string) (response writeResponse, err error) {
	err = n.Do(ctx, http.MethodPost, cluster.KV, "/kv/set", map[string]string{"key": key, "value": value}, &response)
	return response, err
}

// writers store increasing numbers. Each key belongs to one worker.
type writers struct {
	cluster *cluster.Cluster
	load    *workload.Load

	mu           sync.Mutex
	acknowledged map[string]int
}

// startWriters starts workers that try one node after another until a write succeeds or times out.
func startWriters(ctx context.Context, t *testing.T, c *cluster.Cluster, timeout time.Duration) *writers {
	w := &writers{cluster: c, acknowledged: make(map[string]int)}
	keys := func(op *workload.Op) string { return fmt.Sprintf("key-%d-%d", op.Worker, op.Sequence%200) }
	w.load = workload.Start(ctx, workload.Config{Workers: 8, Timeout: timeout, Keys: keys}, w.write)
	t.Cleanup(func() { w.load.Stop() })
	return w
}

func (w *writers) write(ctx context.Context, op *workload.Op) error {
	attempt := op.Worker
	return cluster.Poll(ctx, "a write", func() error {
		nodes := w.cluster.Running()
		attempt++
		if _, err := put(ctx, nodes[attempt%len(nodes)], op.Key, strconv.Itoa(op.Sequence)); err != nil {
			return err
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.acknowledged[op.Key] = op.Sequence
		return nil
	})
}

// stopAndVerify checks that no key has an older value than the last acknowledged one.
func (w *writers) stopAndVerify(ctx context.Context, t *testing.T) workload.Result {
	t.Helper()
	result := w.load.Stop()
	if len(w.acknowledged) == 0 {
		t.Fatal("no write was acknowledged")
	}
	nodes := w.cluster.Running()
	for i, key := range slices.Sorted(maps.Keys(w.acknowledged)) {
		var response struct {
			Value int `json:"value,string"`
		}
		err := nodes[i%len(nodes)].Do(ctx, http.MethodGet, cluster.KV, "/kv/get?key="+key, nil, &response)
		if err != nil || response.Value < w.acknowledged[key] {
			t.Errorf("%s: got %d, %v; want at least %d", key, response.Value, err, w.acknowledged[key])
		}
	}
	t.Logf("%d keys, slowest write %v, %d failed", len(w.acknowledged), result.Percentile(100), result.Failed().Count())
	return result
}

// A paused primary is replaced. When it resumes, it must not accept the writes that wait in its sockets.
func TestFailover_ResumedPrimaryRejectsWrites(t *testing.T) {
	ctx, c := form(t, 5, 16)
	// Otherwise the rebalancer would legitimately make the node a primary again.
	must(t, c.Post(ctx, "/rebalance/pause", map[string]string{"reason": "test"}))
	for round := range 3 {
		n, err := c.Primary(ctx, fmt.Sprintf("round-%d", round))
		must(t, err)
		must(t, n.Pause())
		var requests sync.WaitGroup
		responses := make([]writeResponse, 60)
		errs := make([]error, len(responses))
		for i := range responses {
			requests.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
				defer cancel()
				responses[i], errs[i] = put(ctx, n, fmt.Sprintf("round-%d-%d", round, i), "v")
			})
		}
		watcher := cluster.Watch(ctx, c.Running(n))
		err = watcher.Wait(ctx, n.ID+" to be replaced", func(v cluster.Views) bool { return v.Replaced(n) })
		watcher.Stop()
		must(t, err)
		must(t, n.Resume())
		requests.Wait()
		served := 0
		for i, response := range responses {
			switch {
			case errs[i] == nil && response.Node == n.ID:
				t.Errorf("round %d: the replaced primary %s accepted a write to %s", round, n.ID, response.Partition)
			case errs[i] == nil:
				served++
			}
		}
		t.Logf("round %d: the new primaries served %d of %d waiting writes", round, served, len(responses))
		must(t, c.Wait(ctx, "all replicas to be in sync", inSync))
	}
}

// A move completes or is aborted, and no write is lost, whichever node dies during it.
func TestMove_SurvivesNodeKill(t *testing.T) {
	ctx, c := form(t, 5, 8)
	w := startWriters(ctx, t, c, 20*time.Second)
	notMoving := func(p api.PartitionDocument) bool { return p.State != string(topology.StateMoving) }
	for _, role := range []string{"source", "target", "leader"} {
		must(t, c.WaitSettled(ctx))
		doc, err := c.Topology(ctx)
		must(t, err)
		id, from, to := chooseMove(t, doc)
		leader, err := c.Leader(ctx)
		must(t, err)
		victim := c.Node(map[string]string{"source": from, "target": to, "leader": leader.ID}[role])
		must(t, c.Post(ctx, "/partitions/"+id+"/move", map[string]string{"from": from, "to": to}))
		must(t, victim.Kill())
		t.Logf("%s (%s) killed while %s moved from %s to %s", role, victim.ID, id, from, to)
		must(t, c.Wait(ctx, "the failover", func(v cluster.Views) bool {
			return v.Replaced(victim) && v.AllPartitions(notMoving)
		}))
		must(t, victim.Start())
		must(t, victim.WaitReady(ctx))
	}
	must(t, c.WaitSettled(ctx))
	w.stopAndVerify(ctx, t)
}

// chooseMove returns a partition, its primary, and a node that has no replica of it.
func chooseMove(t *testing.T, doc *api.Document) (id, from, to string) {
	t.Helper()
	for _, id := range slices.Sorted(maps.Keys(doc.Cluster.PartitionMap.Partitions)) {
		p := doc.Cluster.PartitionMap.Partitions[id]
		for _, n := range doc.Cluster.Nodes {
			if n.ID != p.PrimaryNode && !slices.Contains(p.ReplicaNodes, n.ID) &&
				n.Status == topology.NodeActive.String() {
				return id, p.PrimaryNode, n.ID
			}
		}
	}
	t.Fatal("no partition can move")
	return "", "", ""
}

// An announced restart of each node moves no replica, and fails no write of a client that retries.
func TestRollingRestart(t *testing.T) {
	ctx, c := form(t, 5, 16)
	doc, err := c.Topology(ctx)
	must(t, err)
	before := cluster.Holders(doc)
	w := startWriters(ctx, t, c, 5*time.Second)
	for _, n := range c.Nodes() {
		must(t, c.Post(ctx, "/nodes/"+n.ID+"/restart-intent", map[string]string{"ttl": "1m"}))
		must(t, c.Wait(ctx, n.ID+" to be replaced", func(v cluster.Views) bool { return v.Replaced(n) }))
		var writer sync.WaitGroup
		writer.Go(func() { writeUntilRefused(t, n) })
		must(t, n.Stop())
		writer.Wait()
		must(t, n.Start())
		must(t, n.WaitReady(ctx))
		must(t, c.Wait(ctx, "all replicas to be in sync", inSync))
	}
	must(t, w.stopAndVerify(ctx, t).Err())
	doc, err = c.Topology(ctx)
	must(t, err)
	if after := cluster.Holders(doc); !reflect.DeepEqual(after, before) {
		t.Errorf("replicas moved:\nbefore %v\nafter  %v", before, after)
	}
}

// writeUntilRefused checks that a stopping node serves every request that it accepts. A load
// balancer that checks only connections depends on this.
func writeUntilRefused(t *testing.T, n *cluster.Node) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second}
	for i := 0; ; i++ {
		body := fmt.Sprintf(`{"key":"stopping-%d","value":"v"}`, i%50)
		resp, err := client.Post(n.URL(cluster.KV, "/kv/set"), "application/json", strings.NewReader(body))
		if err != nil {
			return
		}
		text, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("write %d through the stopping %s: %s %s", i, n.ID, resp.Status, text)
		}
	}
}

// Repeated planned changes of the primary lose no write and fail none.
func TestPlannedMovesUnderLoad(t *testing.T) {
	ctx, c := form(t, 4, 8)
	must(t, c.Post(ctx, "/rebalance/pause", map[string]string{"reason": "test"}))
	w := startWriters(ctx, t, c, 5*time.Second)
	var took []time.Duration
	for round := range 40 {
		id := topology.PartitionID(round % 8)
		var p api.PartitionDocument
		var start time.Time
		// On a busy machine, the target can leave the in-sync set before the request arrives.
		must(t, cluster.Poll(ctx, "a move of "+id, func() error {
			doc, err := c.Topology(ctx)
			if err != nil {
				return err
			}
			p = doc.Cluster.PartitionMap.Partitions[id]
			if len(p.ReplicaNodes) == 0 {
				return fmt.Errorf("%s has no in-sync follower", id)
			}
			start = time.Now()
			target := p.ReplicaNodes[round%len(p.ReplicaNodes)]
			return c.Post(ctx, "/partitions/"+id+"/move", map[string]string{"to": target})
		}))
		moved := func(doc *api.Document) bool { return doc.Cluster.PartitionMap.Partitions[id].Epoch != p.Epoch }
		must(t, c.Wait(ctx, id+" to have its new primary", func(v cluster.Views) bool { return v.All(moved) }))
		took = append(took, time.Since(start))
	}
	must(t, w.stopAndVerify(ctx, t).Err())
	slices.Sort(took)
	t.Logf("%d handovers: median %v, maximum %v", len(took), took[len(took)/2], took[len(took)-1])
}
