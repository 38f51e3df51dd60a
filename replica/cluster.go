package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tasks"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

// cluster is the router's access to a cluster. A node and a client provide it.
type cluster interface {
	// routes returns the latest routes, or nil if there are none yet.
	routes() routes
	// waitVersion blocks until there are routes with at least the given version. It may fail earlier.
	waitVersion(ctx context.Context, version uint64) error
	// refresh signals that the routes may be stale. It does not block.
	refresh()
	// err returns an error while no attempt can succeed, because another cluster has replaced this one.
	err() error
	// diagnose returns a problem of the whole cluster that explains a failed call, or nil.
	diagnose() error
}

// routes is one version of the topology. It is immutable.
type routes interface {
	// clusterID returns the same value in all routes of one Cluster.
	clusterID() string
	version() uint64
	partitionCount() int
	// locate returns the partition of a table key.
	locate(name string) int
	// primary returns a partition's primary, or "", and its epoch.
	primary(partition int) (node string, epoch uint64)
	// inSync returns the active nodes with an in-sync replica of a partition, including the primary.
	inSync(partition int) []string
	// address returns the address at which the router reaches a node, or false if the node is not active.
	address(node string) (address string, active bool)
}

// NodeConfig returns the configuration for the router of a node, with new Tasks and a Pool. The node must wrap
// the Transport to serve its own requests.
func NodeConfig(node tablehost.Host) Config {
	view, group := nodeCluster{node}, tasks.NewGroup(tablehost.ErrStopped)
	pool := NewPool(PoolConfig{Cluster: view, Dial: node.DialStream, Tasks: group, SeparateClients: true})
	return Config{Cluster: view, Transport: pool, Tasks: group, LocalNode: node.ID()}
}

// ClientConfig returns the configuration for the router of a client, with new Tasks and a Pool.
func ClientConfig(c *client.Client) Config {
	view, group := clientCluster{c}, tasks.NewGroup(client.ErrClosed)
	pool := NewPool(PoolConfig{Cluster: view, Dial: c.DialStream, Tasks: group})
	return Config{Cluster: view, Transport: pool, Tasks: group}
}

// nodeCluster is the cluster as one of its nodes sees it.
type nodeCluster struct{ node tablehost.View }

func (c nodeCluster) routes() routes {
	if t := c.node.Topology(); t.Bootstrapped() {
		return RoutesOf(t)
	}
	return nil
}

func (c nodeCluster) waitVersion(ctx context.Context, version uint64) error {
	return c.node.WaitVersion(ctx, version)
}

func (nodeCluster) refresh() {}

func (nodeCluster) err() error { return nil }

var errNoQuorum = errors.New("this node cannot reach a quorum of the cluster")

func (c nodeCluster) diagnose() error {
	t := c.node.Topology()
	if !t.Bootstrapped() {
		return errors.New("this node has not joined a cluster yet: call Start and WaitReady first")
	}
	if n := t.NodeWithoutStore(topology.TableStore); n != nil {
		return fmt.Errorf("%w: node %s declares no tables: update its program or remove it", ErrUnknownTable, n.ID)
	}
	if !c.node.HasQuorum() {
		return errNoQuorum
	}
	return nil
}

// RoutesOf returns the routes of a bootstrapped topology.
func RoutesOf(t *topology.Topology) routes { return (*topologyRoutes)(t) }

type topologyRoutes topology.Topology

func (t *topologyRoutes) clusterID() string   { return t.ClusterID }
func (t *topologyRoutes) version() uint64     { return t.Version }
func (t *topologyRoutes) partitionCount() int { return len(t.Partitions) }

func (t *topologyRoutes) locate(name string) int {
	hashed, _ := protocol.HashTag(name)
	hash, _ := ring.ParseHash(t.Hash)                        // Bootstrap has validated it.
	return int(hash.Sum(hashed) % uint64(len(t.Partitions))) //#nosec G115 -- below the partition count
}

func (t *topologyRoutes) primary(partition int) (string, uint64) {
	p := t.Partitions[partition]
	return p.Primary, p.Epoch
}

func (t *topologyRoutes) inSync(partition int) (nodes []string) {
	for _, r := range t.Partitions[partition].Replicas {
		if r.State == topology.ReplicaInSync && (*topology.Topology)(t).Active(r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

func (t *topologyRoutes) address(node string) (string, bool) {
	n := (*topology.Topology)(t).Node(node)
	if n == nil {
		return "", false
	}
	return n.RaftAddr, n.State == topology.NodeActive
}

// clientCluster is the cluster as a program outside of it sees it.
type clientCluster struct{ client *client.Client }

func (c clientCluster) routes() routes {
	if r := c.client.Routes(); r != nil {
		return (*clientRoutes)(r)
	}
	return nil
}

func (c clientCluster) waitVersion(ctx context.Context, version uint64) error {
	_, err := c.client.WaitVersion(ctx, version)
	return err
}

func (c clientCluster) refresh() { c.client.Refresh() }

func (c clientCluster) err() error { return c.client.Err() }

func (clientCluster) diagnose() error { return nil }

type clientRoutes client.Routes

func (r *clientRoutes) clusterID() string   { return r.ClusterID }
func (r *clientRoutes) version() uint64     { return r.Version }
func (r *clientRoutes) partitionCount() int { return len(r.Partitions) }

func (r *clientRoutes) locate(name string) int {
	hashed, _ := protocol.HashTag(name)
	return (*client.Routes)(r).Locate(hashed).Index
}

func (r *clientRoutes) primary(partition int) (string, uint64) {
	p := &r.Partitions[partition]
	if p.Primary == nil {
		return "", p.Epoch
	}
	return p.Primary.ID, p.Epoch
}

func (r *clientRoutes) inSync(partition int) (nodes []string) {
	p := &r.Partitions[partition]
	if p.Primary != nil {
		nodes = append(nodes, p.Primary.ID)
	}
	for _, n := range p.Replicas {
		nodes = append(nodes, n.ID)
	}
	return nodes
}

func (r *clientRoutes) address(node string) (string, bool) {
	n := (*client.Routes)(r).Node(node)
	if n == nil {
		return "", false
	}
	return n.HTTP, n.Active
}
