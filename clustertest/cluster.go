package clustertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

const (
	maxNodes       = 1000
	nodesPerSubnet = 250
	partitionCount = 6
	// clientIP is the address of all clients. No network partition affects it.
	clientIP = "10.0.2.1"
)

// Cluster is a cluster in the test process. A is the result of the setup function.
//
// Node, App, Network, Dial, HTTPClient, DataDir, Len and Running may be called concurrently with all methods. Kill,
// Start and Stop may be called concurrently for different nodes. The other methods may call t.Fatal, so call them from
// the test's goroutine.
type Cluster[A any] struct {
	networkHandle
	t       testing.TB
	setup   func(*clusterkit.ClusterKit) A
	options []Option
	network *simnet.Network
	dir     string
	started time.Time
	// advanced is the sum of the arguments of AdvanceTime, in nanoseconds.
	advanced atomic.Int64
	// firstNodes is the argument of NewCluster, and starts counts the calls of nextBuild.
	firstNodes int64
	starts     atomic.Int64

	mu sync.Mutex
	// processes holds the latest process of each node that was ever started.
	processes map[int]*process[A]
	// separated holds the arguments of Partition, until Heal.
	separated []int
	// registered holds this cluster's keys in machines.
	registered []*clusterkit.ClusterKit
}

// networkHandle lets the tests of this module reach the network. The new name keeps the embedded field unexported.
type networkHandle simnet.Handle

// Option changes the options of node i before each start. Use it to set Logger, Storage, Zone, Config or
// Failover.MinLease, for example. It must not change the addresses, DataDir or Network.
type Option func(i int, options *clusterkit.Options)

// NewCluster starts the nodes 0 to nodes-1, and waits until the cluster is healthy; see [Cluster.WaitHealthy].
// The limit is 1,000 nodes. With 0 nodes, the first call of [Cluster.Start] creates the cluster.
// By default the cluster has 6 partitions with 3 replicas each, and discards its log.
//
// The same arguments give the same placement in every run, so a key that starts on node 1 does so each time. For that,
// the first copies run in rounds, without the default limit on their number. The placement can still vary with
// failing hooks, with several singletons, or if node 0 is NonVoter or ForwardOnly. It also depends on the release, and
// after a later join or failure on timing, as in production. Use GetPartition to find a key's nodes.
//
// The setup function runs on the calling goroutine before each start or restart of a node. It must not start
// the node. It gets the node's directory from [DataDir]. It may declare other code each time, so for a state machine
// every later start counts as the deployment of a new binary.
//
// NewCluster calls t.Fatal if a node cannot start, and stops the cluster in t.Cleanup.
func NewCluster[A any](
	t testing.TB, nodes int, setup func(node *clusterkit.ClusterKit) A, options ...Option,
) *Cluster[A] {
	t.Helper()
	if nodes < 0 || nodes > maxNodes {
		t.Fatalf("clustertest: the cluster has %d nodes: use 0 to %d", nodes, maxNodes)
	}
	network := simnet.New(1)
	c := &Cluster[A]{
		networkHandle: network,
		t:             t,
		setup:         setup,
		firstNodes:    int64(nodes),
		options:       options,
		network:       network,
		dir:           tempDir(t),
		started:       time.Now(),
		processes:     make(map[int]*process[A]),
	}
	c.removeDelay()
	t.Cleanup(c.close)
	if nodes > 0 {
		c.form(nodes)
	}
	return c
}

// removeDelay removes the network delay in real time, where timers are too coarse for it.
func (c *Cluster[A]) removeDelay() {
	if !inBubble(c.started) {
		c.network.SetDelay(0, 0)
	}
}

func nodeID(i int) string   { return fmt.Sprintf("node-%d", i) }
func nodeIP(i int) string   { return fmt.Sprintf("10.%d.0.%d", i/nodesPerSubnet, i%nodesPerSubnet+1) }
func httpAddr(i int) string { return net.JoinHostPort(nodeIP(i), "8080") }

// Len returns the number of nodes that were ever started, including stopped ones.
func (c *Cluster[A]) Len() int { return len(c.nodes()) }

// Running returns the numbers of the nodes that have not stopped, in ascending order.
func (c *Cluster[A]) Running() []int {
	return slices.DeleteFunc(c.nodes(), func(i int) bool { return !c.process(i).isRunning() })
}

// nodes returns the numbers of the nodes that were ever started, in ascending order.
func (c *Cluster[A]) nodes() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.processes))
}

// DataDir returns the Options.DataDir of node i. While the node is stopped, delete that directory to simulate
// the loss of its disk, or replace it with an earlier copy to simulate a restore from a snapshot.
func (c *Cluster[A]) DataDir(i int) string { return filepath.Join(c.dir, nodeIP(i)) }

// DataDir returns the Options.DataDir of a node, so that a setup function can open the application's files there.
// The directory exists when the setup function runs. A restarted node gets the same one, with the files of its
// previous run, unless the test has deleted it; see [Cluster.DataDir]. Use a name of your own below it, because the
// node keeps its files there too.
func DataDir(node *clusterkit.ClusterKit) string { return attach.Of(node).DataDir() }

// Node returns node i. After Kill it returns the stopped node, and after Restart the new one.
func (c *Cluster[A]) Node(i int) *clusterkit.ClusterKit { return c.process(i).node }

// App returns what the setup function returned for the latest start of node i.
func (c *Cluster[A]) App(i int) A { return c.process(i).app }

// Network returns the network of the latest start of node i. Its address is the host in the node's Node.IP.
func (c *Cluster[A]) Network(i int) clusterkit.Network { return c.process(i).network }

func (c *Cluster[A]) process(i int) *process[A] {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[i]
}

// Client returns a new client that has the cluster's routes. It reaches every running node, even during
// a network partition. The cluster closes it when the test ends.
func (c *Cluster[A]) Client(options ...client.Option) *client.Client {
	c.t.Helper()
	var seeds []string
	for _, i := range c.nodes() {
		seeds = append(seeds, httpAddr(i))
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Dial(ctx, addr) }
	defaults := []client.Option{client.WithDialer(dial), client.WithLogger(slog.New(slog.DiscardHandler))}
	created, err := client.New(seeds, append(defaults, options...)...)
	if err != nil {
		c.t.Fatalf("clustertest: create a client: %v", err)
	}
	c.t.Cleanup(func() {
		if err := created.Close(); err != nil {
			c.t.Errorf("clustertest: close a client: %v", err)
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if _, err := created.Ready(ctx); err != nil {
		c.t.Fatalf("clustertest: connect a client: %v", err)
	}
	return created
}

// Kill stops nodes like kill -9: their connections close, and they transfer no roles. They keep their DataDirs.
// Kill returns when their goroutines have exited, and does not wait for the failover. It ignores a node that
// does not run.
func (c *Cluster[A]) Kill(nodes ...int) {
	var killed []*process[A]
	for _, i := range nodes {
		if p := c.process(i); p != nil {
			p.network.crash() // All connections close first, so that no node sees the end of another.
			killed = append(killed, p)
		}
	}
	for _, p := range killed {
		p.crash()
	}
	for _, p := range killed {
		<-p.node.Done()
	}
}

// Stop stops nodes gracefully and at the same time, as a deployment does. It calls their Stop methods, and
// returns the errors of those. Use [Cluster.Start] to start the nodes again.
func (c *Cluster[A]) Stop(nodes ...int) error {
	errs := make([]error, len(nodes))
	var stops sync.WaitGroup
	for n, i := range nodes {
		stops.Go(func() {
			if p := c.process(i); p == nil {
				errs[n] = fmt.Errorf("clustertest: stop %s: it was never started", nodeID(i))
			} else if err := p.node.Stop(); err != nil {
				errs[n] = fmt.Errorf("clustertest: stop %s: %w", nodeID(i), err)
			}
		})
	}
	stops.Wait()
	return errors.Join(errs...)
}

// Start starts nodes at the same time, and returns the errors of their Start methods. A node that has run before
// starts from its DataDir, and Start kills it first if it still runs. Any other number from 0 to 999 adds a node:
//
//	cluster.Start(3, 4, 5) // three new nodes join the nodes 0 to 2
//	cluster.WaitHealthy()
//	cluster.Stop(0, 1, 2)
//
// Start takes five seconds if the cluster has no quorum even with these nodes, so start enough of them in one
// call. Use WaitHealthy to wait until they have caught up.
func (c *Cluster[A]) Start(nodes ...int) error {
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	c.Kill(nodes...)
	seeds := c.nodes()
	if len(seeds) == 0 && len(nodes) > 0 {
		seeds = nodes[:1]
	}
	created := make([]*process[A], len(nodes))
	for n, i := range nodes {
		var err error
		if created[n], err = c.newProcess(i, seeds); err != nil {
			return fmt.Errorf("clustertest: create %s: %w", nodeID(i), err)
		}
	}

	c.mu.Lock()
	for n, i := range nodes {
		c.processes[i] = created[n]
	}
	c.mu.Unlock()
	c.cutSeparated()
	errs := make([]error, len(nodes))
	var starts sync.WaitGroup
	for n, p := range created {
		starts.Go(func() {
			if err := p.node.Start(); err != nil {
				errs[n] = fmt.Errorf("clustertest: start %s: %w", nodeID(nodes[n]), err)
				p.network.crash()
				_ = p.node.Stop() // It repeats the error of Start.
			}
		})
	}
	starts.Wait()
	return errors.Join(errs...)
}

// Restart is like [Cluster.Start], but calls t.Fatal if a node cannot start. It kills the nodes that still run.
// To restart a node gracefully, call [Cluster.Stop] first.
func (c *Cluster[A]) Restart(nodes ...int) {
	c.t.Helper()
	if err := c.Start(nodes...); err != nil {
		c.t.Fatal(err)
	}
}

// newProcess prepares a start of node i. The node joins the other seeds, or bootstraps if there are none.
func (c *Cluster[A]) newProcess(i int, seeds []int) (*process[A], error) {
	if i < 0 || i >= maxNodes {
		return nil, fmt.Errorf("the number is out of range: use 0 to %d", maxNodes-1)
	}
	var joinAddrs []string
	for _, seed := range seeds {
		if seed != i {
			joinAddrs = append(joinAddrs, httpAddr(seed))
		}
	}
	network := newProcessNetwork(c.network.Host(nodeIP(i)))
	options := clusterkit.Options{
		NodeID:   nodeID(i),
		HTTPAddr: httpAddr(i),
		// With a fixed cluster port, the first node would listen for an existing cluster before it bootstraps.
		RaftAddr:   net.JoinHostPort(nodeIP(i), "0"),
		GossipAddr: net.JoinHostPort(nodeIP(i), "10001"),
		Bootstrap:  len(joinAddrs) == 0,
		JoinAddr:   strings.Join(joinAddrs, ","),
		DataDir:    c.DataDir(i),
		Config:     &clusterkit.Config{PartitionCount: partitionCount},
		Logger:     slog.New(slog.DiscardHandler),
		Network:    network,
		Clock:      clock{started: c.started},
		Security:   clusterkit.Security{Insecure: true},
	}
	for _, option := range c.options {
		option(i, &options)
	}
	node, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(options.DataDir, 0o700); err != nil {
		return nil, err
	}
	c.register(node, nodeIP(i), network)
	app := c.setup(node)
	if tables := attach.Of(node).Tables(); tables != nil {
		tables.(tableControls).AdjustForTests(c.advancedTime, c.nextBuild())
	}
	return &process[A]{node: node, app: app, network: network, authToken: operatorToken(options.Security)}, nil
}

// operatorToken returns a token that a node with these valid options accepts, or "" if they define none.
func operatorToken(security clusterkit.Security) string {
	if secrets, err := credential.ParseSecrets(security.Secret); err == nil {
		return secrets[0].Token()
	}
	return security.AuthToken
}

// nextBuild identifies the binary of a starting node. The first nodes share one, and each later start has its own.
func (c *Cluster[A]) nextBuild() uint64 {
	return uint64(max(c.starts.Add(1), c.firstNodes)) //#nosec G115 -- it is positive
}

// close kills all nodes, which is faster than transferring their roles. It reports nodes that have failed.
func (c *Cluster[A]) close() {
	c.Heal()
	for _, i := range c.nodes() {
		p := c.process(i)
		err := p.node.Err()
		if err != nil && !p.network.hasCrashed() && !errors.Is(err, clusterkit.ErrLeft) {
			c.t.Errorf("clustertest: %s has failed: %v", nodeID(i), err)
		}
	}
	c.Kill(c.nodes()...)
	c.network.Host(clientIP).Crash()
	defer c.unregister()
	if inBubble(c.started) {
		time.Sleep(time.Minute) // The goroutines of memberlist and Raft exit when their timers fire.
	}
}

// inBubble reports whether a result of time.Now comes from a synctest bubble, whose clock starts in 2000.
func inBubble(now time.Time) bool { return now.Year() < 2020 }

// clock measures leases with package time, which is virtual in a synctest bubble.
type clock struct{ started time.Time }

// Now implements clusterkit.Clock.
func (c clock) Now() time.Duration { return time.Since(c.started) }
