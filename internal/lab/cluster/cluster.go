package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
)

// Cluster is a set of ClusterKit nodes that read their options from the environment, as the
// examples do. Its methods are safe for concurrent use.
type Cluster struct {
	// Spec has its defaults filled in. It is read-only.
	Spec Spec

	program   string
	transport *http.Transport

	mu    sync.Mutex
	nodes []*Node
}

// New prepares a cluster of the given program without starting it. The caller must close it.
// With spec.Network, nodes get a random AUTH_TOKEN, and INSECURE=true unless spec.IsSecure.
func New(ctx context.Context, program string, spec Spec) (*Cluster, error) {
	spec.Nodes = cmp.Or(spec.Nodes, 5)
	spec.Partitions = cmp.Or(spec.Partitions, 64)
	spec.Replicas = cmp.Or(spec.Replicas, 3)
	env := map[string]string{
		"PARTITION_COUNT":    strconv.Itoa(spec.Partitions),
		"REPLICATION_FACTOR": strconv.Itoa(spec.Replicas),
		"WITHDRAW":           "0s", // there is no load balancer to wait for
	}
	if spec.Network != nil {
		env["AUTH_TOKEN"] = rand.Text() + rand.Text()
		env["INSECURE"] = strconv.FormatBool(!spec.IsSecure())
	}
	maps.Copy(env, spec.Env)
	spec.Env = env
	c := &Cluster{Spec: spec, program: program, transport: &http.Transport{
		DialContext:         (&net.Dialer{Timeout: time.Second}).DialContext,
		MaxIdleConnsPerHost: 512,
		IdleConnTimeout:     30 * time.Second,
	}}
	if spec.IsSecure() {
		if err := c.createCredentials(ctx); err != nil {
			return nil, err
		}
	}
	for range spec.Nodes {
		if _, err := c.AddNode(ctx); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// Start calls New and Form. On failure it closes the cluster.
func Start(ctx context.Context, program string, spec Spec) (*Cluster, error) {
	c, err := New(ctx, program, spec)
	if err != nil {
		return nil, err
	}
	if err := c.Form(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Of returns the Cluster behind a deployment, or nil if the deployment is not ClusterKit.
func Of(d Deployment) *Cluster {
	if embedder, ok := d.(interface{ self() *Cluster }); ok {
		return embedder.self()
	}
	return nil
}

func (c *Cluster) self() *Cluster { return c }

// AddNode prepares another node without starting it. The first node bootstraps the cluster, and
// the others join through it. Spec.Prepare must not call methods of the cluster.
func (c *Cluster) AddNode(ctx context.Context) (*Node, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	number := len(c.nodes) + 1
	n, err := NewNode(c.Spec, number)
	if err != nil {
		return nil, err
	}
	c.nodes = append(c.nodes, n)
	n.Args = []string{c.program}
	n.token = c.Spec.Env["AUTH_TOKEN"]
	n.client = &http.Client{Transport: c.transport}
	n.Setenv("NODE_ID", n.ID)
	n.Setenv("NODE_NAME", "Server-"+strconv.Itoa(number))
	n.Setenv("DATA_DIR", n.DataPath())
	n.exportAddresses()
	if number == 1 {
		n.Setenv("BOOTSTRAP", "true")
	} else {
		n.Setenv("JOIN_ADDR", c.nodes[0].Addr(HTTP))
	}
	if c.Spec.IsSecure() {
		n.scheme = "https"
	}
	if c.Spec.TLS && !c.Spec.Secret {
		err = c.issueCertificate(ctx, n)
	}
	if err == nil && c.Spec.Prepare != nil {
		err = c.Spec.Prepare(n)
	}
	return n, err
}

// StartNode adds a node and starts it. The node joins through the first running node.
func (c *Cluster) StartNode(ctx context.Context) (*Node, error) {
	n, err := c.AddNode(ctx)
	if err != nil {
		return nil, err
	}
	if running := c.Running(); len(running) > 0 {
		n.Setenv("JOIN_ADDR", running[0].Addr(HTTP))
	}
	return n, n.Start()
}

// Form calls StartAll, and waits until the cluster has settled.
func (c *Cluster) Form(ctx context.Context) error {
	if err := c.StartAll(ctx); err != nil {
		return err
	}
	return c.WaitFormed(ctx)
}

// StartAll starts the first node. Once that is a member, it starts all the others together.
func (c *Cluster) StartAll(ctx context.Context) error {
	for i, n := range c.Nodes() {
		if err := n.Start(); err != nil {
			return err
		}
		if i > 0 {
			continue
		}
		if err := n.WaitMember(ctx); err != nil {
			return err
		}
	}
	return nil
}

// WaitFormed waits until all nodes agree on a settled topology. Every poll of a changing topology takes CPU time from
// the nodes, so it first polls only one node, and only every 50 ms.
func (c *Cluster) WaitFormed(ctx context.Context) error {
	nodes := c.Nodes()
	settled := Views.Settled
	if len(nodes) < c.Spec.Replicas { // The partitions of such a cluster are never healthy.
		settled = func(v Views) bool { return v.Agree() && v.Replaced() && v.NoMoves() && v.All(Balanced) }
	}
	for Sleep(ctx, 50*time.Millisecond) == nil {
		if running := len(c.Running()); running < len(nodes) {
			return fmt.Errorf("%d nodes have exited: see their logs", len(nodes)-running)
		}
		var doc api.Document
		err := nodes[0].Get(ctx, "/cluster", &doc)
		if err == nil && len(doc.Cluster.Nodes) == len(nodes) && settled(Views{nodes[0]: &doc}) {
			break
		}
	}
	return c.Wait(ctx, "the cluster to form", func(v Views) bool { return len(v) == len(nodes) && settled(v) })
}

// Nodes returns all nodes in the order of their creation.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// Node returns the node with the given ID, or nil.
func (c *Cluster) Node(id string) *Node {
	for _, n := range c.Nodes() {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// Running returns the running nodes, without the excluded ones.
func (c *Cluster) Running(excluded ...*Node) []*Node { return Running(c.Nodes(), excluded...) }

// StopNode implements Deployment. It sends SIGTERM.
func (c *Cluster) StopNode(_ context.Context, n *Node) error { return n.Stop() }

// Close kills all nodes and removes their hosts. It is idempotent.
func (c *Cluster) Close() {
	for _, n := range c.Nodes() {
		n.Close()
	}
	c.CloseIdleConnections()
}

// CloseIdleConnections closes this program's unused connections to the nodes.
func (c *Cluster) CloseIdleConnections() { c.transport.CloseIdleConnections() }

// Get fetches a JSON document from any running node. It retries timeouts and 503 and 504
// responses for up to 30 s.
func (c *Cluster) Get(ctx context.Context, path string, response any) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return c.tryNodes(ctx, "GET "+path, func(n *Node) error { return n.Get(ctx, path, response) })
}

// Post sends an operation to any running node; body may be nil. It retries connection errors and
// 503 and 504 responses until ctx ends.
func (c *Cluster) Post(ctx context.Context, path string, body any) error {
	if body == nil {
		body = struct{}{}
	}
	return c.tryNodes(ctx, "POST "+path, func(n *Node) error {
		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		return n.Do(ctx, http.MethodPost, HTTP, path, body, nil)
	})
}

// tryNodes sends a request to one running node after another until one gives a final response.
func (c *Cluster) tryNodes(ctx context.Context, request string, send func(*Node) error) error {
	var result error
	err := Poll(ctx, request, func() error {
		result = ErrNotRunning
		for _, n := range c.Running() {
			result = send(n)
			if !retryable(result) {
				return nil
			}
		}
		return result
	})
	return cmp.Or(err, result)
}

func retryable(err error) bool {
	if response, ok := errors.AsType[*StatusError](err); ok {
		return response.Status == http.StatusServiceUnavailable || response.Status == http.StatusGatewayTimeout
	}
	return err != nil
}

// Topology returns the topology of any running node.
func (c *Cluster) Topology(ctx context.Context) (*api.Document, error) {
	var doc api.Document
	return &doc, c.Get(ctx, "/cluster", &doc)
}

// Leader returns the Raft leader. During an election it waits for the result.
func (c *Cluster) Leader(ctx context.Context) (*Node, error) {
	var leader *Node
	err := Poll(ctx, "a Raft leader", func() error {
		var response struct {
			ID string `json:"leader_id"`
		}
		if err := c.Get(ctx, "/consensus/leader", &response); err != nil {
			return err
		}
		leader = c.Node(response.ID)
		if leader == nil || !leader.Running() {
			return fmt.Errorf("the reported leader %q is not running", response.ID)
		}
		return nil
	})
	return leader, err
}

// Locate returns the partition of a key. It hashes the whole key; see ring.HashTag for the keys of tables.
func (c *Cluster) Locate(ctx context.Context, key string) (api.PartitionDocument, error) {
	var response struct{ Partition api.PartitionDocument }
	err := c.Get(ctx, "/partitions/key?key="+url.QueryEscape(key), &response)
	return response.Partition, err
}

// Primary returns the primary of a key.
func (c *Cluster) Primary(ctx context.Context, key string) (*Node, error) {
	p, err := c.Locate(ctx, key)
	n := c.Node(p.PrimaryNode)
	if err == nil && n == nil {
		return nil, fmt.Errorf("key %q has the unknown primary %q", key, p.PrimaryNode)
	}
	return n, err
}

// WaitVoters waits until Raft has at least count voters. A new node becomes a voter only after it
// has been stable for a while, and until then the cluster tolerates fewer failures.
func (c *Cluster) WaitVoters(ctx context.Context, count int) error {
	return Poll(ctx, fmt.Sprintf("%d voters", count), func() error {
		var stats struct{ Voters []string }
		err := c.Get(ctx, "/consensus/stats", &stats)
		if err == nil && len(stats.Voters) < count {
			return fmt.Errorf("the voters are %v", stats.Voters)
		}
		return err
	})
}

// WaitReady waits until the node's /ready endpoint returns 200.
func (n *Node) WaitReady(ctx context.Context) error {
	return Poll(ctx, n.ID+" to become ready", func() error { return n.Get(ctx, "/ready", nil) })
}

// Failover is an element of the response of GET /failovers. Its durations are in seconds.
type Failover struct {
	Text, Node, Cause, Evidence string
	Version                     uint64
	At                          time.Time
	Detected                    float64 `json:"detected_seconds"`
	Committed                   float64 `json:"committed_seconds"`
	Served                      float64 `json:"served_seconds"`
	Partitions                  []any
}

// WaitFailover waits until the node reports that the partitions of a victim are served again. It ignores the failovers
// before since. The node must run on this machine, because the comparison uses its clock.
func (n *Node) WaitFailover(ctx context.Context, victim *Node, since time.Time) (Failover, error) {
	var found Failover
	err := Poll(ctx, "the failover of "+victim.ID, func() error {
		var list struct{ Failovers []Failover }
		if err := n.Get(ctx, "/failovers", &list); err != nil {
			return err
		}
		for _, found = range list.Failovers {
			if found.Node == victim.ID && found.At.After(since) && found.Served > 0 {
				return nil
			}
		}
		return errors.New("the node knows no duration")
	})
	return found, err
}

// CountFailovers returns how often a node has been failed over. A node does not report its own failover, so the result
// combines the lists of all running nodes. Each of them remembers its last 64 failovers.
func (c *Cluster) CountFailovers(ctx context.Context) (int, error) {
	type identity struct {
		node    string
		version uint64
	}
	seen := make(map[identity]bool)
	for _, n := range c.Running() {
		var list struct{ Failovers []Failover }
		if err := n.Get(ctx, "/failovers", &list); err != nil {
			return 0, err
		}
		for _, f := range list.Failovers {
			if f.Cause != "quorum_lost" && f.Cause != "cut_off" { // These only say that n had no lease.
				seen[identity{f.Node, f.Version}] = true
			}
		}
	}
	return len(seen), nil
}

// WaitMember waits until the node is active in its own topology.
func (n *Node) WaitMember(ctx context.Context) error {
	return Poll(ctx, n.ID+" to become a member", func() error {
		var doc api.Document
		err := n.Get(ctx, "/cluster", &doc)
		if err == nil && Status(&doc, n.ID) != active {
			return fmt.Errorf("its status is %q", Status(&doc, n.ID))
		}
		return err
	})
}
