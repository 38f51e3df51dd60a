package node

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// patience bounds waits that end as soon as what they wait for is there.
const patience = 60 * time.Second

// start makes and starts a node on loopback.
func start(t *testing.T, o config.Options) *Node {
	t.Helper()
	c := create(t, o)
	if err := c.Start(); err != nil {
		t.Fatalf("start %s: %v", o.NodeID, err)
	}
	return c
}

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
	c, err := newNode(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Stop() })
	return c
}

// form starts n nodes where they are placed, and waits until they hold their shares.
func form(t *testing.T, n int, place func(config.Options) config.Options) []*Node {
	t.Helper()
	nodes := []*Node{start(t, place(config.Options{NodeID: "node-1"}))}
	for i := 2; i <= n; i++ {
		nodes = append(nodes,
			start(t, place(config.Options{NodeID: fmt.Sprintf("node-%d", i), JoinAddr: nodes[0].httpAddr})))
	}
	for _, c := range nodes {
		await(t, c, "all partitions to be healthy", func(top *topology.Topology) bool {
			return len(top.Nodes) == n && healthy(top, min(n, 3)) && even(top)
		})
	}
	return nodes
}

// visitor speaks HTTP, with security HTTPS, on the node's network.
func visitor(to *Node, security *tls.Config) *http.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return to.network.DialContext(ctx, addr)
	}
	return &http.Client{
		Transport: &http.Transport{DialContext: dial, TLSClientConfig: security, DisableKeepAlives: true},
		Timeout:   patience,
	}
}

func healthy(top *topology.Topology, replicas int) bool {
	for _, p := range top.Partitions {
		if p.Primary == "" || p.Move != nil || p.InSync() < replicas {
			return false
		}
	}
	return top.Founded()
}

// even reports whether primaries are spread evenly: no role is to move.
func even(top *topology.Topology) bool {
	led := make(map[string]int)
	for _, n := range top.Nodes {
		led[n.ID] = 0
	}
	for _, p := range top.Partitions {
		led[p.Primary]++
	}
	least, most := len(top.Partitions), 0
	for _, n := range led {
		least, most = min(least, n), max(most, n)
	}
	return most-least <= 1
}

// await waits until the node's topology satisfies the condition.
func await(t *testing.T, c *Node, what string, ok func(*topology.Topology) bool) {
	t.Helper()
	changed, cancel := c.published.Subscribe()
	defer cancel()
	deadline := time.After(patience)
	for !ok(c.Topology()) {
		select {
		case <-changed:
		case <-deadline:
			top := c.Topology()
			t.Logf("version %d, paused %+v", top.Version, top.Pause)
			for _, n := range top.Nodes {
				t.Logf("%+v", *n)
			}
			for _, p := range top.Partitions {
				t.Logf("%+v", *p)
			}
			t.Fatalf("%s waits in vain for %s", c.ID(), what)
		}
	}
}

func TestThreeNodesAgreeAndFailOver(t *testing.T) { virtual(t, agreeAndFailOver) }

func agreeAndFailOver(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	keys := make([]string, 200)
	for i := range keys {
		keys[i] = fmt.Sprintf("user:%d", i)
	}
	for _, key := range keys {
		primaries := 0
		for _, c := range nodes {
			p, err := c.GetPartition(key)
			if err != nil {
				t.Fatal(err)
			}
			if c.IsPrimary(p) {
				primaries++
				if c.GetPrimary(p).ID != c.ID() || c.IsReplica(p) {
					t.Errorf("%s is primary of %s and does not know it", c.ID(), p.ID)
				}
			} else if !c.IsReplica(p) {
				t.Errorf("%s holds no replica of %s", c.ID(), p.ID)
			}
			if all, rest := c.GetNodes(p), c.GetReplicas(p); len(all) != 3 || len(rest) != 2 ||
				all[0].ID != c.GetPrimary(p).ID || all[1].ID != rest[0].ID {
				t.Errorf("%s: nodes %v, replicas %v", p.ID, all, rest)
			}
		}
		if primaries != 1 {
			t.Fatalf("%s has %d primaries", key, primaries)
		}
	}

	// A graceful stop is a failover at once, and moves no replica.
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	for _, c := range nodes[1:] {
		await(t, c, "new primaries", func(top *topology.Topology) bool {
			n := top.Node("node-1")
			if n.State != topology.NodeDown {
				return false
			}
			for _, p := range top.Partitions {
				if p.Primary == "node-1" || p.Primary == "" || p.Replica("node-1") == nil {
					return false
				}
			}
			return n.Reason == topology.DownStopped
		})
	}
}

func TestARestartedNodeComesBackAsItself(t *testing.T) { virtual(t, comeBack) }

func comeBack(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	o := optionsOf(nodes[2])
	uuid := nodes[2].identity.UUID()
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	// Without JoinAddr: the log knows the members.
	o.JoinAddr, o.Logger = "", nil
	again := start(t, o)
	for _, c := range []*Node{nodes[0], nodes[1], again} {
		await(t, c, "the node to be back", func(top *topology.Topology) bool {
			n := top.Node("node-3")
			return n != nil && n.UUID == uuid && n.Incarnation == again.identity.Run() &&
				n.State == topology.NodeActive && healthy(top, 3)
		})
	}
}

// TestWhatIsRememberedIsNotClaimed: after a power cut nodes know the cluster by their
// disks, and say of nobody that he lives, or leads, before they are members again.
func TestWhatIsRememberedIsNotClaimed(t *testing.T) {
	t.Parallel()
	c := start(t, config.Options{NodeID: "node-1"})
	await(t, c, "a primary of everything", func(top *topology.Topology) bool { return healthy(top, 1) })
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
	top, run := c.Topology(), c.identity.Run()
	p := top.Partitions[0]
	for _, next := range []struct {
		run   uint64
		nodes int
		node  string
		state topology.PartitionState
	}{{run + 1, 0, "unknown", topology.StateUnknown}, {run, 1, "active", p.State(top.Config.ReplicationFactor)}} {
		v, err := newView(top, nil, "node-1", next.run)
		if err != nil {
			t.Fatal(err)
		}
		c.view.Store(v)
		if got := c.GetNodes(p); len(got) != next.nodes {
			t.Errorf("run %d of %d: %s is held by %v", next.run, run, p.ID, got)
		}
		shown := public{c}.Topology().Document("").Cluster
		if n, is := shown.Nodes[0].Status, shown.PartitionMap.Partitions[p.ID].State; n != next.node ||
			is != string(next.state) {
			t.Errorf("run %d of %d: the node is shown as %s, the partition as %s", next.run, run, n, is)
		}
	}
}

func TestHooksMakeLearnersInSync(t *testing.T) {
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
			t.Errorf("%s: the hook is ahead of the topology it sees", tr.PartitionID)
		}
		mu.Lock()
		defer mu.Unlock()
		if copied[tr.PartitionID] == "" {
			copied[tr.PartitionID] = tr.Sources[0].ID
			return errors.New("the first try fails")
		}
		return nil
	})
	var plain []string
	first.OnPartitionChange(func(id string, from, to *topology.Node) {
		mu.Lock()
		defer mu.Unlock()
		plain = append(plain, from.ID+"→"+to.ID)
	})
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	await(t, second, "two replicas of everything", func(top *topology.Topology) bool {
		return len(top.Nodes) == 2 && healthy(top, 2)
	})
	mu.Lock()
	defer mu.Unlock()
	if len(copied) != 16 || copied["partition-3"] != "node-1" {
		t.Errorf("copied %v", copied)
	}
	if len(plain) < 16 || plain[0] != "node-1→node-2" {
		t.Errorf("the other node was told %v", plain)
	}
}

func TestJoinsThatAreRefusedSayWhy(t *testing.T) {
	t.Parallel()
	first := start(t, config.Options{NodeID: "node-1"})
	foreign := t.TempDir()
	o := start(t, config.Options{NodeID: "node-7", Bootstrap: true, DataDir: foreign}) // somebody forgot its JoinAddr
	if err := o.Stop(); err != nil {
		t.Fatal(err)
	}
	readOnly := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(readOnly, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	join := first.httpAddr
	for _, tc := range []struct {
		name string
		o    config.Options
		want string
	}{
		{
			"another name", config.Options{
				NodeID: "node-2", JoinAddr: join, Config: &topology.Config{ClusterName: "x"},
			}, "Config.ClusterName",
		},
		{
			"another partition count", config.Options{NodeID: "node-2", JoinAddr: join,
				Config: &topology.Config{PartitionCount: 64}}, "Config.PartitionCount is 64, the cluster's is 16",
		},
		{"another hash", config.Options{NodeID: "node-2", JoinAddr: join, Hash: "md5"}, "Hash"},
		{"neither join nor found", config.Options{NodeID: "node-2"}, "JoinAddr is empty: set JoinAddr"},
		{"a NodeID in use", config.Options{NodeID: "node-1", JoinAddr: join}, "NodeID node-1 is in use"},
		{
			"a DataDir of another cluster", config.Options{NodeID: "node-7", JoinAddr: join, DataDir: foreign},
			"belongs to cluster",
		},
		{
			"a DataDir of another node", config.Options{NodeID: "node-8", JoinAddr: join, DataDir: foreign},
			"belongs to node",
		},
		{
			"a DataDir in use", config.Options{NodeID: "node-1", JoinAddr: join, DataDir: first.config.DataDir},
			"DataDir",
		},
		{
			"a DataDir that cannot be written", config.Options{NodeID: "node-2", JoinAddr: join, DataDir: readOnly},
			"DataDir",
		},
		{"an HTTPAddr in use", config.Options{NodeID: "node-2", JoinAddr: join, HTTPAddr: join}, "HTTPAddr"},
		{
			"a RaftAddr in use", config.Options{
				NodeID: "node-2", JoinAddr: join, RaftAddr: first.member.Load().record.RaftAddr,
			}, "RaftAddr",
		},
	} {
		c := create(t, tc.o)
		err := c.Start()
		if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Count(err.Error(), "clusterkit: ") > 1 {
			t.Errorf("%s: %v, want one error of clusterkit, with %q", tc.name, err, tc.want)
		}
		select {
		case <-c.Done():
		default:
			t.Errorf("%s: something still runs", tc.name)
		}
	}
	if n := len(first.Topology().Nodes); n != 1 {
		t.Errorf("the cluster has %d nodes after refusals", n)
	}
}

func TestAnUnreachableSeedIsTriedForEver(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, l *lab) {
		c := l.start(t, config.Options{NodeID: "node-2", JoinAddr: "10.0.0.2:8080"}) // the next host's
		if _, err := c.GetPartition("k"); !errors.Is(err, ErrNotReady) {
			t.Errorf("GetPartition: %v", err)
		}
		if member := c.Ready()[0]; member.OK ||
			!strings.Contains(member.Detail, "not a member yet: JoinAddr 10.0.0.2:8080: ") {
			t.Errorf("/ready does not say what is missing: %+v", member)
		}
		time.Sleep(time.Hour)
		if c.Topology().Founded() {
			t.Error("the node founded a cluster of its own")
		}
		l.start(t, config.Options{NodeID: "node-1"})
		await(t, c, "membership", func(top *topology.Topology) bool { return top.Node("node-2") != nil })
	})
}

// TestALostFounderFoundsNoSecondCluster: node-1 founds by default, and so it does
// when its disk is gone, unless the others are heard.
func TestALostFounderFoundsNoSecondCluster(t *testing.T) { virtual(t, founderWithoutItsDisk) }

func founderWithoutItsDisk(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	lost := nodes[0].member.Load().record
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	again := optionsOf(nodes[0])
	again.DataDir, again.Bootstrap = t.TempDir(), false
	err := create(t, again).Start()
	if !errors.Is(err, ErrRefused) {
		t.Fatalf("founds again: %v", err)
	}
	for _, want := range []string{"DataDir", lost.RaftAddr, "JoinAddr", "Bootstrap"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not name %s", err, want)
		}
	}
	again.JoinAddr = nodes[1].httpAddr
	start(t, again)
	await(t, nodes[1], "node-1 as a new node", func(top *topology.Topology) bool {
		n := top.Node("node-1")
		return n != nil && n.UUID != lost.UUID && healthy(top, 3)
	})
}

// TestAStrangersClusterBindsNothing: who answers at JoinAddr for a moment, and names a
// cluster that there is not, has a new node wait, and no longer than that.
func TestAStrangersClusterBindsNothing(t *testing.T) {
	t.Parallel()
	first := start(t, config.Options{NodeID: "node-1"})
	stranger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		have := first.Topology().Config
		_ = json.NewEncoder(w).Encode(ckhttp.Entrance{
			NodeID: "node-1", ClusterID: "invented", GossipAddrs: []string{"127.0.0.1:1"}, Hash: first.Topology().Hash,
			Config: &topology.ConfigDocument{
				ClusterName: have.ClusterName, PartitionCount: have.PartitionCount,
				ReplicationFactor: have.ReplicationFactor,
			},
		})
	}))
	defer stranger.Close()
	o := config.Options{NodeID: "node-2", DataDir: t.TempDir(), JoinAddr: stranger.Listener.Addr().String()}
	misled := start(t, o)
	if id := misled.identity.ClusterID(); id != "invented" {
		t.Errorf("it seeks %q, so that this test shows nothing", id)
	}
	if err := misled.Stop(); err != nil {
		t.Fatal(err)
	}
	o.JoinAddr = first.httpAddr
	start(t, o)
	await(t, first, "the node as a member", func(top *topology.Topology) bool { return top.Node("node-2") != nil })
}

// TestMembersGoBackToTheirOwnCluster: the first node has left and was set up anew,
// and the others still have it for their JoinAddr.
func TestMembersGoBackToTheirOwnCluster(t *testing.T) { virtual(t, goBack) }

func goBack(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	anew := l.start(t, config.Options{NodeID: "node-1"})
	o := optionsOf(nodes[2])
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	o.JoinAddr = anew.httpAddr
	again := start(t, o)
	await(t, again, "its own cluster", func(top *topology.Topology) bool {
		return healthy(top, 3) && again.member.Load().registered(top)
	})
	if len(anew.Topology().Nodes) != 1 {
		t.Error("it has joined the new cluster")
	}
}

func TestInitialMembersFoundOneCluster(t *testing.T) { virtual(t, foundTogether) }

func foundTogether(t *testing.T, l *lab) {
	members := []string{"m1=10.0.0.1:8080", "m2=10.0.0.2:8080", "m3=10.0.0.3:8080"}
	nodes := make([]*Node, 3)
	var wg sync.WaitGroup
	for i := range nodes {
		nodes[i] = create(t, l.place(config.Options{NodeID: members[i][:2], InitialMembers: members}))
		wg.Go(func() {
			if err := nodes[i].Start(); err != nil {
				t.Errorf("%s: %v", nodes[i].ID(), err)
			}
		})
	}
	wg.Wait()
	for _, c := range nodes {
		await(t, c, "all three", func(top *topology.Topology) bool { return len(top.Nodes) == 3 && healthy(top, 3) })
	}
	if a, b := nodes[0].Topology().ClusterID, nodes[2].Topology().ClusterID; a != b {
		t.Errorf("two clusters, %s and %s", a, b)
	}
}

func TestHTTPShowsWhatTheNodeKnows(t *testing.T) {
	t.Parallel()
	c := start(t, config.Options{NodeID: "node-1", Services: map[string]string{"kv": "127.0.0.1:7000"}})
	await(t, c, "partitions", func(top *topology.Topology) bool { return healthy(top, 1) })
	get := func(path string, into any) int {
		resp, err := http.Get("http://" + c.httpAddr + path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		if err := json.NewDecoder(resp.Body).Decode(into); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		return resp.StatusCode
	}
	var d topology.Document
	if code := get("/cluster", &d); code != 200 || d.Cluster.Nodes[0].Services["kv"] != "127.0.0.1:7000" ||
		d.HashConfig.Algorithm != "xxhash64" || d.HashConfig.Modulo != 16 {
		t.Errorf("/cluster: %d %+v", code, d)
	}
	var leader map[string]any
	if code := get("/consensus/leader", &leader); code != 200 || leader["leader_id"] != "node-1" {
		t.Errorf("/consensus/leader: %d %v", code, leader)
	}
	var ready map[string]any
	if code := get("/ready", &ready); code != 200 {
		t.Errorf("/ready: %d %v", code, ready)
	}
	var key struct{ Primary struct{ ID string } }
	if code := get("/partitions/key?key=a", &key); code != 200 || key.Primary.ID != "node-1" {
		t.Errorf("/partitions/key: %d %+v", code, key)
	}
}

func TestStartAndStopMayBeCalledInAnyOrder(t *testing.T) {
	t.Parallel()
	c := create(t, config.Options{NodeID: "node-1"})
	if err := c.Stop(); err != nil {
		t.Errorf("Stop before Start: %v", err)
	}
	if err := c.Start(); !errors.Is(err, ErrStopped) {
		t.Errorf("Start after Stop: %v", err)
	}
	d := start(t, config.Options{NodeID: "node-1"})
	if err := d.Start(); !errors.Is(err, ErrStarted) {
		t.Errorf("Start twice: %v", err)
	}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			if err := d.Stop(); err != nil {
				t.Errorf("Stop: %v", err)
			}
		})
	}
	wg.Wait()
	<-d.Done()
	if d.Err() != nil {
		t.Errorf("Err after Stop: %v", d.Err())
	}
}
