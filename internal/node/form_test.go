package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestAFounderWithoutItsDiskFoundsNothing: all nodes of InitialMembers start at
// once, and the one that is to found has an empty DataDir. The others know no map
// before they have a leader, and belong to a cluster all the same.
func TestAFounderWithoutItsDiskFoundsNothing(t *testing.T) { virtual(t, founderWithoutDisk) }

func founderWithoutDisk(t *testing.T, l *lab) {
	members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
	options := make([]config.Options, len(members))
	for i := range options {
		options[i] = l.place(config.Options{
			NodeID: fmt.Sprintf("node-%d", i+1), InitialMembers: members, DataDir: t.TempDir(),
		})
	}
	nodes := startAll(t, options)
	await(t, nodes[0], "three nodes", func(top *topology.Topology) bool {
		return len(top.Nodes) == 3 && healthy(top, 3)
	})
	id := nodes[0].Topology().ClusterID
	// Whoever stops last may have taken writes alone: then its disk must not be the lost one.
	_ = nodes[0].Stop()
	var stops sync.WaitGroup
	for _, c := range nodes[1:] {
		stops.Go(func() { _ = c.Stop() })
	}
	stops.Wait()
	options[0].DataDir = t.TempDir()
	nodes = startAll(t, options)
	for _, c := range nodes {
		await(t, c, "the old cluster", func(top *topology.Topology) bool {
			return top.ClusterID == id && healthy(top, 3)
		})
	}
}

// startAll starts nodes at once.
func startAll(t *testing.T, options []config.Options) []*Node {
	t.Helper()
	nodes := make([]*Node, len(options))
	var starts sync.WaitGroup
	for i, o := range options {
		nodes[i] = create(t, o)
		starts.Go(func() {
			if err := nodes[i].Start(); err != nil {
				t.Errorf("%s: %v", o.NodeID, err)
			}
		})
	}
	starts.Wait()
	return nodes
}

// TestAnUnknownAnswerIsNoNo: a proxy without anybody behind it says nothing of
// whether there is a cluster, and nor does a member that starts.
func TestAnUnknownAnswerIsNoNo(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, identity string
		fresh          bool
	}{
		{"a proxy", "", false},
		{"a member that starts", `{"node_id":"node-2","cluster_id":"c"}`, false},
		{"something else", `{}`, false},
		{"a fresh node", `{"node_id":"node-2","cluster_id":""}`, true},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/entrance" || c.identity == "" {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			_, _ = w.Write([]byte(c.identity))
		}))
		kit := create(t, config.Options{
			NodeID: "node-1", InitialMembers: []string{"node-1=127.0.0.1:1", "node-2=" + s.Listener.Addr().String()},
			RaftAddr: "127.0.0.1:0",
		})
		w, err := kit.enterInitial(t.Context())
		if c.fresh != (err == nil && w.bootstrap) {
			t.Errorf("%s: founds %v: %v", c.name, w.bootstrap, err)
		}
		s.Close()
	}
}

// headless is a network with one name for all nodes, as a headless service has.
type headless struct {
	config.Network
	ips []netip.Addr
}

func (n headless) LookupHost(context.Context, string) ([]netip.Addr, error) { return n.ips, nil }

// TestOneNameForAll: JoinAddr may be a name of all nodes, or a list of them, the one
// that asks and some that are gone among them.
func TestOneNameForAll(t *testing.T) { virtual(t, oneName) }

func oneName(t *testing.T, l *lab) {
	l.start(t, config.Options{NodeID: "node-1"})
	o := l.place(config.Options{NodeID: "node-2", JoinAddr: "members.example:8080"})
	o.Network = headless{
		o.Network, []netip.Addr{
			netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("10.0.0.1"),
		},
	}
	c := start(t, o)
	await(t, c, "two nodes", func(top *topology.Topology) bool { return len(top.Nodes) == 2 && healthy(top, 2) })
	c = l.start(t, config.Options{NodeID: "node-3", JoinAddr: "10.0.0.9:8080,10.0.0.3:8080,10.0.0.2:8080"})
	await(t, c, "three nodes", func(top *topology.Topology) bool { return len(top.Nodes) == 3 && healthy(top, 3) })
}

// TestTheYoungerClusterYields: a first node that has lost its disk while nobody
// could reach it founds again, and ends as soon as the old members are heard.
func TestTheYoungerClusterYields(t *testing.T) { virtual(t, youngerYields) }

func youngerYields(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	o := optionsOf(nodes[0])
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	await(t, nodes[1], "node-1 to be down", func(top *topology.Topology) bool {
		return top.Node("node-1").State == topology.NodeDown
	})
	l.network.Isolate("10.0.0.1")
	o.DataDir = t.TempDir()
	second := start(t, o)
	await(t, second, "a second cluster", func(top *topology.Topology) bool { return healthy(top, 1) })
	l.network.Heal()
	select {
	case <-second.Done():
	case <-time.After(patience):
		t.Fatal("two clusters serve beside each other")
	}
	if err := second.Err(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "JoinAddr") {
		t.Errorf("it ends with %v", err)
	}
	if err := create(t, o).Start(); !errors.Is(err, ErrLeft) || !strings.Contains(err.Error(), o.DataDir) {
		t.Errorf("its supervisor starts it again: %v", err)
	}
}

// TestReadyWhileNobodyElseIs: an orchestrator starts a node when the one before is
// ready; and one that restarts among others is not ready before it is a member.
func TestReadyWhileNobodyElseIs(t *testing.T) { virtual(t, readyFirst) }

func readyFirst(t *testing.T, l *lab) {
	ready := func(c *Node) bool {
		for _, check := range c.Ready() {
			if !check.OK {
				return false
			}
		}
		return true
	}
	members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
	var nodes []*Node
	for i := range members {
		c := l.start(t, config.Options{NodeID: fmt.Sprintf("node-%d", i+1), InitialMembers: members})
		for began := time.Now(); !ready(c); time.Sleep(100 * time.Millisecond) {
			if time.Since(began) > patience {
				t.Fatalf("node %d is never ready, and the next one is not started", i+1)
			}
		}
		nodes = append(nodes, c)
	}
	for _, c := range nodes {
		await(t, c, "three nodes", func(top *topology.Topology) bool { return len(top.Nodes) == 3 && healthy(top, 3) })
	}
	if nodes[0].stranded.Load() {
		t.Error("a member is stranded")
	}
}

// TestAFounderThatIsStoppedFoundsNothing while it listens for another cluster: its next start
// would found without listening.
func TestAFounderThatIsStoppedFoundsNothing(t *testing.T) { virtual(t, stoppedFounder) }

func stoppedFounder(t *testing.T, l *lab) {
	n := create(t, l.place(config.Options{NodeID: "node-1"}))
	started := make(chan error, 1)
	go func() { started <- n.Start() }()
	time.Sleep(foundListen / 2)
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := <-started; !errors.Is(err, ErrStopped) {
		t.Errorf("Start: %v, want ErrStopped", err)
	}
	if id := n.ClusterID(); id != "" {
		t.Errorf("DataDir belongs to cluster %s", id)
	}
}
