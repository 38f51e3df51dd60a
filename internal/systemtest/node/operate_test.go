package node_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/operator"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// TestOperate_AllOperations checks that every operator action works, whichever node receives it.
func TestOperate_AllOperations(t *testing.T) {
	run(t, testOperateAllOperations)
}

func testOperateAllOperations(t *testing.T, c *cluster) {
	nodes := c.form(4)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	var progress []operator.DrainProgress
	check(nodes[1].Operator.Drain(ctx, "node-3", func(p operator.DrainProgress) { progress = append(progress, p) }))
	if last := progress[len(progress)-1]; last != (operator.DrainProgress{}) || progress[0].Replicas == 0 {
		t.Errorf("drain progress = %v, want it to fall from some replicas to zero", progress)
	}
	check(nodes[0].Operator.Operate(ctx, fsm.SetIntent{Node: "node-3", Intent: topology.IntentNone}))
	check(nodes[0].Operator.Operate(ctx))
	awaitTopology(t, nodes[0], "node-3 to hold its share again", func(topo *topology.Topology) bool {
		return topo.Public().Loads()["node-3"].Replicas == 12 && healthy(topo, 3) && primariesBalanced(topo)
	})

	check(nodes[2].Operator.Operate(ctx, fsm.PauseMoves{
		Pause: topology.Pause{Reason: topology.PauseOperator, Note: "the test moves things itself"},
	}))
	p := nodes[0].Topology().Partitions[0]
	to := p.Replicas[slices.IndexFunc(p.Replicas, func(r topology.Replica) bool { return r.Node != p.Primary })].Node
	check(nodes[3].Operator.MovePartition(ctx, p.ID, "", to))
	awaitTopology(t, nodes[0], to+" to lead "+p.ID, func(topo *topology.Topology) bool {
		return topo.Partitions[0].Primary == to
	})
	if err := nodes[3].Operator.MovePartition(ctx, "partition-99", "", to); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("MovePartition of an unknown partition = %v, want ErrInvalid", err)
	}
	err := nodes[3].Operator.Operate(ctx, fsm.SetIntent{Node: "node-9", Intent: topology.IntentCordon})
	if !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), "no such node") {
		t.Errorf("cordon of an unknown node = %v, want ErrInvalid", err)
	}
	err = nodes[3].Operator.Operate(ctx, fsm.RemoveNode{Node: "node-2", Force: true})
	if !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("removing an active node = %v, want ErrInvalid", err)
	}
	check(nodes[1].Operator.Operate(ctx, fsm.ResumeMoves{}))

	check(nodes[1].Operator.Operate(ctx, fsm.SetWeight{Node: "node-1", Weight: 2}))
	if n := nodes[1].Topology().Node("node-1"); n.Weight != 2 || !n.WeightSet {
		t.Errorf("after SetWeight: %+v", n)
	}
	check(nodes[1].Operator.Operate(ctx, fsm.SetWeight{Node: "node-1", Weight: 0}))
	if s := nodes[0].Operator.SafeToStop("node-2"); !s.Safe {
		awaitTopology(t, nodes[0], "moves to end", func(topo *topology.Topology) bool { return healthy(topo, 3) })
	}
	preview, err := nodes[2].Operator.Preview(topology.Scenario{Remove: []string{"node-4"}})
	check(err)
	if preview.Copies == 0 || preview.After["node-4"].Replicas != 0 {
		t.Errorf("Preview = %+v, want copies that empty node-4", preview)
	}

	check(nodes[3].Leave(ctx))
	if err := nodes[3].Err(); !errors.Is(err, clusterkit.ErrLeft) {
		t.Errorf("Err after Leave = %v, want ErrLeft", err)
	}
	awaitTopology(t, nodes[0], "node-4 to be removed", func(topo *topology.Topology) bool {
		return topo.Node("node-4") == nil && healthy(topo, 3)
	})
}

func TestLeave_LeaderTransfersLeadership(t *testing.T) {
	run(t, testLeaveLeaderTransfersLeadership)
}

func testLeaveLeaderTransfersLeadership(t *testing.T, c *cluster) {
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := nodes[0].Leave(ctx); err != nil { // the bootstrap node is the leader
		t.Fatal(err)
	}
	for _, node := range nodes[1:] {
		awaitTopology(t, node, "two nodes to be left", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == 2 && healthy(topo, 2)
		})
	}
	if err := nodes[1].Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Errorf("the remaining nodes cannot commit: %v", err)
	}
	c.configure = func(o *clusterkit.Options) { o.JoinAddr, o.Bootstrap = "", true }
	alone := c.add()
	if err := alone.Leave(ctx); !errors.Is(err, topology.ErrConflict) {
		t.Errorf("Leave on the last node = %v, want ErrConflict", err)
	}
}

// TestToken_CanceledWhenPrimaryMoves checks that a token's context is canceled when a new epoch
// begins, and that the new primary acquires a token for that epoch.
func TestToken_CanceledWhenPrimaryMoves(t *testing.T) {
	run(t, testTokenCanceledWhenPrimaryMoves)
}

func testTokenCanceledWhenPrimaryMoves(t *testing.T, c *cluster) {
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := nodes[0].Operator.Operate(ctx,
		fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator, Note: ""}}); err != nil {
		t.Fatal(err)
	}
	p := nodes[0].Topology().Partitions[0]
	nodeByID := func(id string) *Node {
		return nodes[slices.IndexFunc(nodes, func(node *Node) bool { return node.ID() == id })]
	}
	owner := nodeByID(p.Primary)
	token, owned, err := owner.Ownership.Acquire(ctx, p)
	if err != nil || token.Epoch != p.Epoch || token.PartitionID != p.ID {
		t.Fatalf("Acquire = %+v, %v; want a token for the current epoch", token, err)
	}
	other := nodes[(slices.Index(nodes, owner)+1)%3]
	if _, err := other.Ownership.Lookups().Token(p.Public()); !errors.Is(err, topology.ErrNotPrimary) {
		t.Errorf("Token on a replica = %v, want ErrNotPrimary", err)
	}
	var newToken Token
	var waiting sync.WaitGroup
	var newOwned context.Context
	waiting.Go(func() { newToken, newOwned, err = other.Ownership.Acquire(ctx, p) })
	if err := other.Operator.MovePartition(ctx, p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	select {
	case <-owned.Done():
		if cause := context.Cause(owned); !errors.Is(cause, topology.ErrNotPrimary) {
			t.Errorf("cancellation cause = %v, want ErrNotPrimary", cause)
		}
	case <-ctx.Done():
		t.Fatal("the token's context was not canceled")
	}
	waiting.Wait()
	if err != nil || newToken.Epoch <= token.Epoch {
		t.Errorf("Acquire on the new primary = %+v, %v; want a later epoch", newToken, err)
	}
	if err := owner.Ownership.MarkOutOfSync(ctx, token, other.ID()); !errors.Is(err, topology.ErrNotPrimary) {
		t.Errorf("Mark with an old token = %v, want ErrNotPrimary", err)
	}
	// The three indexes add up to 3, which gives the index of the remaining node.
	third := nodes[3-slices.Index(nodes, owner)-slices.Index(nodes, other)].ID()
	session := other.Topology().Partitions[0].Replica(third).Session
	if err := other.Ownership.MarkOutOfSync(ctx, newToken, third); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, other, third+" to have copied again", func(topo *topology.Topology) bool {
		r := topo.Partitions[0].Replica(third)
		return r.Session > session && r.State == topology.ReplicaInSync
	})
	_ = other.Stop()
	if newOwned.Err() == nil {
		t.Error("the token's context is still active after Stop")
	}
}

// compareAndSet increments one key from all nodes concurrently, and checks that no update is lost.
func compareAndSet(ctx context.Context, t *testing.T, nodes []*Node) {
	t.Helper()
	const rounds = 10
	var counting sync.WaitGroup
	for _, node := range nodes {
		counting.Go(func() {
			for done := 0; done < rounds; {
				version, count := uint64(0), byte(0)
				if d := node.Topology().Datum("count"); d != nil {
					version, count = d.Version, d.Value[0]
				}
				increment := fsm.PutData{Key: "count", IfVersion: &version, Value: []byte{count + 1}}
				err := node.Operator.Operate(ctx, increment)
				switch {
				case err == nil:
					done++
				case !errors.Is(err, topology.ErrConflict):
					t.Error(err)
					return
				}
			}
		})
	}
	counting.Wait()
	for _, node := range nodes {
		awaitTopology(t, node, "the final count", func(topo *topology.Topology) bool {
			return topo.Datum("count").Value[0] == byte(rounds*len(nodes))
		})
	}
	err := nodes[0].Operator.Operate(ctx, fsm.PutData{Key: "count", IfVersion: new(uint64)})
	if !errors.Is(err, topology.ErrConflict) {
		t.Errorf("create-only put of an existing key = %v, want ErrConflict", err)
	}
	err = nodes[0].Operator.Operate(ctx, fsm.PutData{Key: "absent", IfVersion: new(uint64(5))})
	if !errors.Is(err, topology.ErrConflict) {
		t.Errorf("conditional put of a missing key = %v, want ErrConflict", err)
	}
}

func TestCustomData_PutWaitDelete(t *testing.T) {
	run(t, testCustomDataPutWaitDelete)
}

func testCustomDataPutWaitDelete(t *testing.T, c *cluster) {
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	value := bytes.Repeat([]byte{0, 255}, topology.MaxDataValue/2)
	if err := nodes[1].Operator.Operate(ctx, fsm.PutData{Key: "flags/dark", Value: value}); err != nil {
		t.Fatal(err)
	}
	if d := nodes[1].Topology().Datum("flags/dark"); d == nil || !bytes.Equal(d.Value, value) {
		t.Error("the stored value is missing or differs")
	}
	if err := nodes[2].Ownership.WaitVersion(ctx, nodes[1].Topology().Version); err != nil {
		t.Fatal(err)
	}
	if d := nodes[2].Topology().Datum("flags/dark"); d == nil || !bytes.Equal(d.Value, value) {
		t.Error("another node lacks the value")
	}
	compareAndSet(ctx, t, nodes)
	if err := nodes[0].Operator.Operate(ctx, fsm.PutData{Key: ""}); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("put with an empty key = %v, want ErrInvalid", err)
	}
	err := nodes[0].Operator.Operate(ctx, fsm.PutData{Key: "k", Value: make([]byte, topology.MaxDataValue+1)})
	if !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("put of an oversized value = %v, want ErrInvalid", err)
	}
	for range 2 {
		if err := nodes[2].Operator.Operate(ctx, fsm.DeleteData{Key: "flags/dark"}); err != nil {
			t.Error(err)
		}
	}
	if nodes[2].Topology().Datum("flags/dark") != nil {
		t.Error("the key still exists after DeleteData")
	}
}

func TestHooks_AllNodesReportLifecycleEvents(t *testing.T) {
	run(t, testHooksAllNodesReportLifecycleEvents)
}

func testHooksAllNodesReportLifecycleEvents(t *testing.T, c *cluster) {
	nodes := c.form(3)
	var mu sync.Mutex
	events := make(map[string][]string)
	for _, node := range nodes[:2] {
		record := func(text string) {
			mu.Lock()
			defer mu.Unlock()
			events[node.ID()] = append(events[node.ID()], text)
		}
		node.Events().OnEvent(func(e public.Event) { record(e.String()) })
	}
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, nodes[0], "node-3 to be down", func(topo *topology.Topology) bool {
		return !topo.Active("node-3")
	})
	c.Restart(2)
	c.add()
	want := []string{
		"node-3 is down: it was stopped", "node-3 is up again", "node-4 joined",
		"the cluster went from healthy to degraded", "the cluster went from degraded to healthy",
	}
	deadline := time.After(waitTimeout)
	for _, node := range nodes[:2] {
		for {
			mu.Lock()
			got := slices.Clone(events[node.ID()])
			mu.Unlock()
			if !slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(got, w) }) {
				break
			}
			select {
			case <-deadline:
				t.Fatalf("%s reported %q, want all of %q", node.ID(), got, want)
			case <-time.After(5 * time.Millisecond):
			}
		}
	}
}

func TestHTTP_OperatesCluster(t *testing.T) {
	run(t, testHTTPOperatesCluster)
}

func testHTTPOperatesCluster(t *testing.T, c *cluster) {
	nodes := c.form(2)
	token, err := os.ReadFile(filepath.Join(c.DataDir(1), "operator-token"))
	if err != nil {
		t.Fatal(err)
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return c.Network(1).DialContext(ctx, addr)
	}
	httpClient := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	base := "http://" + c.ip(nodes[1]) + ":8080"
	request := func(method, path, body string, want int) string {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, base+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
		resp, err := httpClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		b, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != want {
			t.Errorf("%s %s = %s %s, want status %d", method, path, resp.Status, b, want)
		}
		return string(b)
	}
	request("POST", "/nodes/node-1/cordon", "", 200)
	if got := request("GET", "/nodes/node-1", "", 200); !strings.Contains(got, `"intent":"cordon"`) {
		t.Errorf("after cordon: %s", got)
	}
	request("POST", "/nodes/node-1/uncordon", "", 200)
	request("POST", "/nodes/node-9/drain", "", 404)
	request("POST", "/partitions/partition-0/move", `{"to":"node-9"}`, 400)
	request("POST", "/partitions/partition-99/move", `{"to":"node-1"}`, 404)
	request("POST", "/rebalance", "", 200)
	request("POST", "/rebalance/pause", `{"ttl":"1h","reason":"test"}`, 200)
	if got := request("GET", "/rebalance", "", 200); !strings.Contains(got, `"reason":"operator"`) {
		t.Errorf("GET /rebalance after the pause = %s, want the reason operator", got)
	}
	request("POST", "/rebalance/resume", "", 200)
	request("POST", "/rebalance/plan", `{"remove":["node-2"]}`, 200)
	request("POST", "/data?key=k", "\x00value", 200)
	if got := request("GET", "/data?key=k", "", 200); got != "\x00value" {
		t.Errorf("GET /data = %q, want the stored value", got)
	}
	if got := request("GET", "/nodes/node-1/safe-to-stop", "", 200); !strings.Contains(got, "quorum") {
		t.Errorf("safe-to-stop for one of two voters = %s, want a quorum objection", got)
	}
	if got := request("GET", "/health/detailed", "", 200); !strings.Contains(got, `"lease":{"valid":true`) {
		t.Errorf("GET /health/detailed = %s, want a valid lease", got)
	}
}

// TestLeave_WithdrawsFirst checks that a drained node reports that it is not ready, and keeps routing
// requests for the Withdraw period so that load balancers can react.
func TestLeave_WithdrawsFirst(t *testing.T) {
	run(t, testLeaveWithdrawsFirst)
}

func testLeaveWithdrawsFirst(t *testing.T, c *cluster) {
	first := c.add()
	c.configure = func(o *clusterkit.Options) { o.Withdraw = 4 * time.Second }
	leaving := c.add()
	for _, n := range []*Node{first, leaving} {
		awaitTopology(t, n, "two replicas of every partition", func(topo *topology.Topology) bool {
			return healthy(topo, 2)
		})
	}
	if !isReady(leaving) {
		t.Fatalf("not ready: %+v", leaving.Readiness.Ready())
	}
	result := make(chan error, 1)
	go func() { result <- leaving.Leave(t.Context()) }()
	awaitTopology(t, first, "the node to be empty", func(topo *topology.Topology) bool {
		return !topo.HasReplicas("node-2")
	})
	time.Sleep(3 * time.Second)
	_, err := leaving.Ownership.GetPartition("key")
	known := first.Topology().Node("node-2") != nil
	if err != nil || isReady(leaving) || !known {
		t.Errorf("3s after the drain: GetPartition error = %v, ready = %v, registered = %v; want nil, false, true",
			err, isReady(leaving), known)
	}
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// TestStop_WithdrawsFirst checks that a stopping node reports that it is not ready, and keeps serving
// for the Withdraw period so that load balancers can react.
func TestStop_WithdrawsFirst(t *testing.T) {
	run(t, testStopWithdrawsFirst)
}

func testStopWithdrawsFirst(t *testing.T, c *cluster) {
	c.configure = func(o *clusterkit.Options) { o.Withdraw = 4 * time.Second }
	node := c.add()
	awaitTopology(t, node, "its partitions", func(topo *topology.Topology) bool { return healthy(topo, 1) })
	if !isReady(node) {
		t.Fatalf("not ready: %+v", node.Readiness.Ready())
	}
	began := time.Now()
	result := make(chan error, 1)
	go func() { result <- node.Stop() }()
	time.Sleep(3 * time.Second)
	p, err := node.Ownership.GetPartition("key")
	if err != nil || !node.Ownership.IsPrimary(p) || isReady(node) {
		t.Errorf("3s into Stop: GetPartition error = %v, primary = %v, ready = %v; want nil, true, false",
			err, err == nil && node.Ownership.IsPrimary(p), isReady(node))
	}
	if err := <-result; err != nil || time.Since(began) > 9500*time.Millisecond {
		t.Errorf("stopped after %v: %v", time.Since(began), err)
	}
}
