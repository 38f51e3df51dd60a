package replicatest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

const (
	maxNodes       = 250
	partitionCount = 6
	// clientIP is the address of all clients. No network partition affects it.
	clientIP = "10.0.1.1"
)

// Cluster is a cluster in the test process. A is the result of the setup function.
//
// Node, App, Network and Len may be called concurrently with all methods. The other methods may call t.Fatal,
// so call them from the test's goroutine.
type Cluster[A any] struct {
	t       testing.TB
	setup   func(*clusterkit.ClusterKit) A
	options []Option
	network *simnet.Network
	dir     string
	started time.Time
	// isolated marks the nodes that are on the smaller side of the network partition.
	isolated []bool
	// advanced is the sum of the arguments of AdvanceTime, in nanoseconds.
	advanced atomic.Int64

	mu sync.Mutex
	// processes holds the latest process of each node.
	processes []*process[A]
}

// process is one run of a node.
type process[A any] struct {
	node    *clusterkit.ClusterKit
	app     A
	network *processNetwork
}

// Option changes the options of node i before each start. Use it to set Logger, Volatile, Zone or Config,
// for example. It must not change the ID, the addresses, DataDir or Network.
type Option func(i int, options *clusterkit.Options)

// NewCluster starts a cluster of 1 to 250 nodes, and waits until it is healthy; see [Cluster.WaitHealthy].
// By default the cluster has 6 partitions with 3 replicas each, and discards its log.
//
// The setup function runs on the calling goroutine before each start or restart of a node. It must not start
// the node. NewCluster calls t.Fatal if a node cannot start, and stops the cluster in t.Cleanup.
func NewCluster[A any](
	t testing.TB, nodes int, setup func(node *clusterkit.ClusterKit) A, options ...Option,
) *Cluster[A] {
	t.Helper()
	if nodes < 1 || nodes > maxNodes {
		t.Fatalf("replicatest: the cluster has %d nodes: use 1 to %d", nodes, maxNodes)
	}
	c := &Cluster[A]{
		t:         t,
		setup:     setup,
		options:   options,
		network:   simnet.New(1),
		dir:       tempDir(t),
		started:   time.Now(),
		isolated:  make([]bool, nodes),
		processes: make([]*process[A], nodes),
	}
	c.removeDelay()
	t.Cleanup(c.stop)
	all := make([]int, nodes)
	for i := range all {
		all[i] = i
	}
	c.Restart(all...)
	c.WaitHealthy()
	return c
}

// removeDelay removes the network delay in real time, where timers are too coarse for it.
func (c *Cluster[A]) removeDelay() {
	if !inBubble(c.started) {
		c.network.SetDelay(0, 0)
	}
}

func nodeIP(i int) string   { return fmt.Sprintf("10.0.0.%d", i+1) }
func httpAddr(i int) string { return net.JoinHostPort(nodeIP(i), "8080") }

// Len returns the number of nodes, including killed ones.
func (c *Cluster[A]) Len() int { return len(c.processes) }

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
	seeds := make([]string, c.Len())
	for i := range seeds {
		seeds[i] = httpAddr(i)
	}
	host := c.network.Host(clientIP)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return host.DialContext(ctx, addr) }
	defaults := []client.Option{client.WithDialer(dial), client.WithLogger(slog.New(slog.DiscardHandler))}
	created, err := client.New(seeds, append(defaults, options...)...)
	if err != nil {
		c.t.Fatalf("replicatest: create a client: %v", err)
	}
	c.t.Cleanup(func() {
		if err := created.Close(); err != nil {
			c.t.Errorf("replicatest: close a client: %v", err)
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if _, err := created.Ready(ctx); err != nil {
		c.t.Fatalf("replicatest: connect a client: %v", err)
	}
	return created
}

// Kill stops nodes like kill -9: their connections close, and they transfer no roles. They keep their DataDirs.
// Kill returns when their goroutines have exited, and does not wait for the failover. It ignores a node that
// has stopped already.
func (c *Cluster[A]) Kill(nodes ...int) {
	for _, i := range nodes {
		c.process(i).network.crash()
	}
	for _, i := range nodes {
		<-c.Node(i).Done()
	}
}

// Restart starts nodes again from their DataDirs, after it has killed those that run. To restart a node
// gracefully, call its Stop method first.
//
// Restart returns when their Start methods have returned. That takes five seconds if the cluster has no quorum
// even then, so restart enough nodes in one call. Use WaitHealthy to wait until they have caught up.
func (c *Cluster[A]) Restart(nodes ...int) {
	c.t.Helper()
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	isNew := c.process(0) == nil
	if !isNew {
		c.Kill(nodes...)
	}
	created := make([]*process[A], len(nodes))
	for n, i := range nodes {
		created[n] = c.newProcess(i)
	}

	c.mu.Lock()
	for n, i := range nodes {
		c.processes[i] = created[n]
	}
	c.mu.Unlock()
	errs := make([]error, len(nodes))
	var starts sync.WaitGroup
	for n, p := range created {
		starts.Go(func() { errs[n] = p.node.Start() })
		if isNew && n == 0 {
			starts.Wait() // A node that finds no cluster to join backs off.
		}
		if isNew && n == 0 && errs[0] != nil {
			break
		}
	}
	starts.Wait()
	if err := errors.Join(errs...); err != nil {
		for _, p := range created {
			p.network.crash()
			_ = p.node.Stop() // The test fails with the error of Start.
		}
		c.t.Fatalf("replicatest: start nodes %v: %v", nodes, err)
	}
}

func (c *Cluster[A]) newProcess(i int) *process[A] {
	c.t.Helper()
	id := fmt.Sprintf("node-%d", i)
	network := newProcessNetwork(c.network.Host(nodeIP(i)))
	options := clusterkit.Options{
		NodeID:   id,
		HTTPAddr: httpAddr(i),
		// With a fixed cluster port, the first node would listen for an existing cluster before it bootstraps.
		RaftAddr:   net.JoinHostPort(nodeIP(i), "0"),
		GossipAddr: net.JoinHostPort(nodeIP(i), "10001"),
		Bootstrap:  i == 0,
		DataDir:    filepath.Join(c.dir, id),
		Config:     &clusterkit.Config{PartitionCount: partitionCount},
		Logger:     slog.New(slog.DiscardHandler),
		Network:    network,
		Clock:      clock{started: c.started},
		Security:   clusterkit.Security{Insecure: true},
	}
	if i > 0 {
		options.JoinAddr = httpAddr(0)
	}
	for _, option := range c.options {
		option(i, &options)
	}
	node, err := clusterkit.NewClusterKit(options)
	if err != nil {
		c.t.Fatalf("replicatest: create %s: %v", id, err)
	}
	if err := node.RegisterStore("replicatest", killSwitch{crashed: network.crashed}); err != nil {
		c.t.Fatalf("replicatest: create %s: %v", id, err)
	}
	app := c.setup(node)
	if tables := service.Of(tablehost.Of(node)); tables != nil {
		tables.AdjustServer(server.AdjustForTests)
		tables.AdjustServer(func(config *server.Config) { config.WallClockOffset = c.advancedTime })
	}
	return &process[A]{node: node, app: app, network: network}
}

// Partition separates the given nodes from all others, in both directions, until Heal. They still reach each
// other. It replaces an earlier network partition, and does not wait for the failover.
func (c *Cluster[A]) Partition(nodes ...int) {
	c.Heal()
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	for _, inside := range nodes {
		for outside := range c.Len() {
			if !slices.Contains(nodes, outside) {
				c.network.Cut(nodeIP(inside), nodeIP(outside))
				c.network.Cut(nodeIP(outside), nodeIP(inside))
			}
		}
	}
	namedAreMajority := 2*len(nodes) > c.Len()
	for i := range c.isolated {
		c.isolated[i] = slices.Contains(nodes, i) != namedAreMajority
	}
}

// Heal ends the network partition. Use WaitHealthy to wait until the nodes have caught up.
func (c *Cluster[A]) Heal() {
	c.network.Heal()
	c.removeDelay()
	clear(c.isolated)
}

// stop kills all nodes, which is faster than transferring their roles. It reports nodes that have failed.
func (c *Cluster[A]) stop() {
	if c.process(0) == nil {
		return // The first setup has failed.
	}
	c.Heal()
	for i := range c.Len() {
		p := c.process(i)
		err := p.node.Err()
		if err != nil && !p.network.hasCrashed() && !errors.Is(err, clusterkit.ErrLeft) {
			c.t.Errorf("replicatest: node-%d has failed: %v", i, err)
		}
		p.network.crash()
	}
	for i := range c.Len() {
		<-c.Node(i).Done()
	}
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
