package node

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// waitTimeout bounds waits for a condition. It is generous, because only a failing test reaches it.
const waitTimeout = 60 * time.Second

// start creates and starts a node. The node listens on loopback unless o sets other addresses.
func start(t *testing.T, o config.Options) *Node {
	t.Helper()
	node := create(t, o)
	if err := node.Start(); err != nil {
		t.Fatalf("start %s: %v", o.NodeID, err)
	}
	return node
}

// create returns an unstarted node with test defaults, and stops it when the test ends.
func create(t *testing.T, o config.Options) *Node {
	t.Helper()
	if o.HTTPAddr == "" {
		o.HTTPAddr = "127.0.0.1:0"
	}
	if o.DataDir == "" {
		o.DataDir = t.TempDir()
	}
	o.Profile = config.ProfileLocal
	o.Logger = slog.New(slog.DiscardHandler)
	node, err := newNode(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	return node
}

// healthy reports whether every partition has a primary, no move in flight, and at least the given
// number of in-sync replicas.
func healthy(topo *topology.Topology, replicas int) bool {
	for _, p := range topo.Partitions {
		if p.Primary == "" || p.Move != nil || p.InSync() < replicas {
			return false
		}
	}
	return topo.Bootstrapped()
}

// awaitTopology waits until the node's topology satisfies ok.
func awaitTopology(t *testing.T, node *Node, what string, ok func(*topology.Topology) bool) {
	t.Helper()
	changed, cancel := node.Ownership.Subscribe()
	defer cancel()
	deadline := time.After(waitTimeout)
	for !ok(node.Topology()) {
		select {
		case <-changed:
		case <-deadline:
			topo := node.Topology()
			t.Logf("version %d, paused %+v", topo.Version, topo.Pause)
			for _, n := range topo.Nodes {
				t.Logf("%+v", *n)
			}
			for _, p := range topo.Partitions {
				t.Logf("%+v", *p)
			}
			t.Fatalf("%s timed out waiting for %s", node.ID(), what)
		}
	}
}

// TestRestart_ReportsStoredTopologyAsUnknown checks that a restarted node does not present the node
// states and primaries stored on its disk as current before it has registered again.
func TestRestart_ReportsStoredTopologyAsUnknown(t *testing.T) {
	t.Parallel()
	node := start(t, config.Options{NodeID: "node-1"})
	awaitTopology(t, node, "all partitions to have a primary", func(topo *topology.Topology) bool {
		return healthy(topo, 1)
	})
	if err := node.Stop(); err != nil {
		t.Fatal(err)
	}
	topo, registered := node.Topology(), node.identity.RunID()
	p := topo.Partitions[0]
	for _, tc := range []struct {
		incarnation uint64
		wantNodes   int
		wantStatus  string
		wantState   topology.PartitionState
	}{
		{registered + 1, 0, "unknown", topology.StateUnknown},
		{registered, 1, "active", p.State(topo.Config.ReplicationFactor)},
	} {
		node, err := newNode(config.Options{NodeID: "node-1", HTTPAddr: ":0"})
		if err != nil {
			t.Fatal(err)
		}
		process := ownership.Process{Incarnation: tc.incarnation, Leases: new(lease.Leases)}
		if err := node.Ownership.Publish(topo, process); err != nil {
			t.Fatal(err)
		}
		if got := node.Ownership.Lookups().GetNodes(p.Public()); len(got) != tc.wantNodes {
			t.Errorf("incarnation %d (registered: %d): %s is held by %v", tc.incarnation, registered, p.ID, got)
		}
		shown := httpjson.NewDocument(newAPINode(node).Topology(), "").Cluster
		status, state := shown.Nodes[0].Status, shown.PartitionMap.Partitions[p.ID].State
		if status != tc.wantStatus || state != string(tc.wantState) {
			t.Errorf("incarnation %d (registered: %d): node status = %s, partition state = %s",
				tc.incarnation, registered, status, state)
		}
	}
}

func TestHooks_SuccessfulCopyMarksLearnerInSync(t *testing.T) {
	t.Parallel()
	first := start(t, config.Options{NodeID: "node-1"})
	second := create(t, config.Options{NodeID: "node-2", JoinAddr: first.httpAddr})
	var mu sync.Mutex
	copied := make(map[string]string)
	second.OnTransition(func(_ context.Context, tr hooks.Transition) error {
		if tr.After != topology.RoleLearner {
			return nil
		}
		if p := second.Topology().Partitions[tr.Partition]; p.Version < tr.Session {
			t.Errorf("%s: the hook ran before its topology version was published", tr.PartitionID)
		}
		mu.Lock()
		defer mu.Unlock()
		if copied[tr.PartitionID] == "" {
			copied[tr.PartitionID] = tr.Sources[0].ID
			return errors.New("the first try fails")
		}
		return nil
	})
	var changes []string
	first.OnPartitionChange(func(id string, from, to *public.Node) {
		mu.Lock()
		defer mu.Unlock()
		changes = append(changes, from.ID+"→"+to.ID)
	})
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, second, "two replicas of every partition", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 2 && healthy(topo, 2)
	})
	// The topology of node-2 does not show whether the hooks of node-1 have run.
	awaitCondition(t, "16 calls of OnPartitionChange on node-1", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(changes) >= 16
	})
	mu.Lock()
	defer mu.Unlock()
	if len(copied) != 16 || copied["partition-3"] != "node-1" {
		t.Errorf("copy sources = %v, want node-1 for all 16 partitions", copied)
	}
	if len(changes) < 16 || changes[0] != "node-1→node-2" {
		t.Errorf("OnPartitionChange calls on node-1 = %v, want at least 16 from node-1 to node-2", changes)
	}
}

func TestJoin_ErrorNamesCause(t *testing.T) {
	t.Parallel()
	first := start(t, config.Options{NodeID: "node-1"})
	foreignDir := t.TempDir()
	foreignNode := start(t, config.Options{NodeID: "node-7", Bootstrap: true, DataDir: foreignDir})
	if err := foreignNode.Stop(); err != nil {
		t.Fatal(err)
	}
	regularFile := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(regularFile, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	joinAddr := first.httpAddr
	for _, tc := range []struct {
		name string
		o    config.Options
		want string
	}{
		{
			"another name", config.Options{
				NodeID: "node-2", JoinAddr: joinAddr, Config: &topology.Config{ClusterName: "x"},
			}, "Config.ClusterName",
		},
		{
			"another partition count", config.Options{NodeID: "node-2", JoinAddr: joinAddr,
				Config: &topology.Config{PartitionCount: 64}}, "Config.PartitionCount is 64, the cluster's is 16",
		},
		{"another hash", config.Options{NodeID: "node-2", JoinAddr: joinAddr, Hash: "md5"}, "Hash"},
		{"neither JoinAddr nor Bootstrap", config.Options{NodeID: "node-2"}, "JoinAddr is empty: set JoinAddr"},
		{"a NodeID in use", config.Options{NodeID: "node-1", JoinAddr: joinAddr}, "NodeID node-1 is in use"},
		{
			"a DataDir of another cluster", config.Options{NodeID: "node-7", JoinAddr: joinAddr, DataDir: foreignDir},
			"belongs to cluster",
		},
		{
			"a DataDir of another node", config.Options{NodeID: "node-8", JoinAddr: joinAddr, DataDir: foreignDir},
			"belongs to node",
		},
		{
			"a DataDir in use", config.Options{NodeID: "node-1", JoinAddr: joinAddr, DataDir: first.config.DataDir},
			"DataDir",
		},
		{
			"a DataDir that cannot be written",
			config.Options{NodeID: "node-2", JoinAddr: joinAddr, DataDir: regularFile},
			"DataDir",
		},
		{"an HTTPAddr in use", config.Options{NodeID: "node-2", JoinAddr: joinAddr, HTTPAddr: joinAddr}, "HTTPAddr"},
		{
			"a RaftAddr in use", config.Options{
				NodeID: "node-2", JoinAddr: joinAddr, RaftAddr: first.member.Load().record.RaftAddr,
			}, "RaftAddr",
		},
	} {
		node := create(t, tc.o)
		err := node.Start()
		if err == nil && tc.name == "a NodeID in use" { // This refusal takes seconds, and can outlast Start.
			select {
			case <-node.Done():
				err = node.Err()
			case <-time.After(waitTimeout):
			}
		}
		if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Count(err.Error(), "clusterkit: ") > 1 {
			t.Errorf("%s: Start = %v, want an error with %q and at most one clusterkit prefix", tc.name, err, tc.want)
		}
		select {
		case <-node.Done():
		default:
			t.Errorf("%s: Done is still open after Start failed", tc.name)
		}
	}
	if n := len(first.Topology().Nodes); n != 1 {
		t.Errorf("the cluster has %d nodes after the refusals, want 1", n)
	}
}

// TestJoin_DoesNotPersistUnconfirmedClusterID checks that a new node can still join the real cluster
// after an impostor at JoinAddr has reported a cluster that does not exist.
func TestJoin_DoesNotPersistUnconfirmedClusterID(t *testing.T) {
	t.Parallel()
	first := start(t, config.Options{NodeID: "node-1"})
	impostor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		realConfig := first.Topology().Config
		_ = json.NewEncoder(w).Encode(ckhttp.JoinInfo{
			NodeID: "node-1", ClusterID: "invented", GossipAddrs: []string{"127.0.0.1:1"}, Hash: first.Topology().Hash,
			Config: &api.ConfigDocument{
				ClusterName: realConfig.ClusterName, PartitionCount: realConfig.PartitionCount,
				ReplicationFactor: realConfig.ReplicationFactor,
			},
		})
	}))
	defer impostor.Close()
	o := config.Options{NodeID: "node-2", DataDir: t.TempDir(), JoinAddr: impostor.Listener.Addr().String()}
	misled := start(t, o)
	if id := misled.identity.ClusterID(); id != "invented" {
		t.Errorf("control failed: cluster ID = %q, want the impostor's", id)
	}
	if err := misled.Stop(); err != nil {
		t.Fatal(err)
	}
	o.JoinAddr = first.httpAddr
	start(t, o)
	awaitTopology(t, first, "the node as a member", func(topo *topology.Topology) bool {
		return topo.Node("node-2") != nil
	})
}

func TestHTTP_ReportsNodeState(t *testing.T) {
	t.Parallel()
	node := start(t, config.Options{NodeID: "node-1", Services: map[string]string{"kv": "127.0.0.1:7000"}})
	awaitTopology(t, node, "partitions", func(topo *topology.Topology) bool { return healthy(topo, 1) })
	get := func(path string, into any) int {
		resp, err := http.Get("http://" + node.httpAddr + path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		if err := json.NewDecoder(resp.Body).Decode(into); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		return resp.StatusCode
	}
	var doc api.Document
	if code := get("/cluster", &doc); code != 200 || doc.Cluster.Nodes[0].Services["kv"] != "127.0.0.1:7000" ||
		doc.HashConfig.Algorithm != "xxhash64" || doc.HashConfig.Modulo != 16 {
		t.Errorf("/cluster: %d %+v", code, doc)
	}
	var leader map[string]any
	if code := get("/consensus/leader", &leader); code != 200 || leader["leader_id"] != "node-1" {
		t.Errorf("/consensus/leader: %d %v", code, leader)
	}
	awaitCondition(t, "the node to be ready", func() bool { return isReady(node) })
	// A stall of the machine can expire the lease for a moment.
	awaitCondition(t, "GET /ready to succeed", func() bool { return get("/ready", new(map[string]any)) == 200 })
	awaitCondition(t, "GET /partitions/key to name node-1", func() bool {
		var key struct{ Primary struct{ ID string } }
		return get("/partitions/key?key=a", &key) == 200 && key.Primary.ID == "node-1"
	})
}

func TestStartStop_AnyCallOrder(t *testing.T) {
	t.Parallel()
	node := create(t, config.Options{NodeID: "node-1"})
	if err := node.Stop(); err != nil {
		t.Errorf("Stop before Start: %v", err)
	}
	if err := node.Start(); !errors.Is(err, ErrStopped) {
		t.Errorf("Start after Stop = %v, want ErrStopped", err)
	}
	running := start(t, config.Options{NodeID: "node-1"})
	if err := running.Start(); !errors.Is(err, ErrStarted) {
		t.Errorf("second Start = %v, want ErrStarted", err)
	}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			if err := running.Stop(); err != nil {
				t.Errorf("Stop: %v", err)
			}
		})
	}
	wg.Wait()
	<-running.Done()
	if running.Err() != nil {
		t.Errorf("Err after Stop: %v", running.Err())
	}
}

// awaitCondition polls until ok returns true.
func awaitCondition(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timeout while waiting for %s", what)
		}
	}
}
