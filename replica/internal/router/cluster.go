package router

import (
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Cluster is the router's access to a cluster. A node and a client provide it.
type Cluster interface {
	// Routes returns the latest routes, or nil if there are none yet.
	Routes() Routes
	// WaitVersion blocks until there are routes with at least the given version. It may fail earlier.
	WaitVersion(ctx context.Context, version uint64) error
	// Refresh signals that the routes may be stale. It does not block.
	Refresh()
	// Err returns an error while no attempt can succeed, because another cluster has replaced this one, or
	// because the local node is stopping without a quorum.
	Err() error
	// Diagnose returns a problem of the whole cluster that explains a failed call, or nil.
	Diagnose() error
}

// Routes is one version of the topology. It is immutable.
type Routes interface {
	// ClusterID returns the same value in all routes of one Cluster.
	ClusterID() string
	// Version increases with each change of the topology.
	Version() uint64
	// PartitionCount returns the number of partitions. Only a split changes it.
	PartitionCount() int
	// Locate returns the partition of a table key.
	Locate(name string) int
	// Primary returns a partition's primary, or "", and its epoch.
	Primary(partition int) (node string, epoch uint64)
	// InSync returns the active nodes with an in-sync replica of a partition, including the primary.
	InSync(partition int) []string
	// Address returns the address at which the router reaches a node, or false if the node is not active.
	Address(node string) (address string, active bool)
}

// NodeConfig returns the configuration for the router of a node, with new Tasks. The node must wrap the Transport
// to serve its own requests.
func NodeConfig(node attach.Host) Config {
	view, group := nodeCluster{node}, wakeup.NewTaskGroup(attach.ErrStopped)
	transport := newPoolTransport(view, node.Peers(), group)
	transport.separateClients = true
	return Config{Cluster: view, Transport: transport, Tasks: group, LocalNode: node.ID()}
}

// ClientConfig returns the configuration for the router of a client, with new Tasks and a new pool.
func ClientConfig(c *client.Client) Config {
	view, group := clientCluster{c}, wakeup.NewTaskGroup(client.ErrClosed)
	transport := newPoolTransport(view, newClientPool(view, c.DialStream, group), group)
	return Config{Cluster: view, Transport: transport, Tasks: group}
}

// nodeCluster is the cluster as one of its nodes sees it.
type nodeCluster struct{ node attach.View }

func (c nodeCluster) Routes() Routes {
	if t := c.node.Topology(); t.Bootstrapped() {
		return RoutesOf(t)
	}
	return nil
}

func (c nodeCluster) WaitVersion(ctx context.Context, version uint64) error {
	return c.node.WaitVersion(ctx, version)
}

func (nodeCluster) Refresh() {}

func (c nodeCluster) Err() error { return c.node.StrandedErr() }

func (c nodeCluster) Diagnose() error {
	t := c.node.Topology()
	if !t.Bootstrapped() {
		return errors.New("this node has not learned the topology yet: " + c.node.ExplainNoQuorum())
	}
	if n := t.NodeWithoutTables(); n != nil {
		return fmt.Errorf("%w: node %s declares no tables: update its program or remove it",
			tableerr.ErrUnknownTable, n.ID)
	}
	if !c.node.HasQuorum() {
		return errors.New("this node cannot reach a quorum of the cluster: " + c.node.ExplainNoQuorum())
	}
	return nil
}

// RoutesOf returns the routes of a bootstrapped topology.
func RoutesOf(t *topology.Topology) Routes { return topologyRoutes{t} }

// topologyRoutes holds only a pointer, so converting it to Routes does not allocate.
type topologyRoutes struct{ topology *topology.Topology }

func (t topologyRoutes) ClusterID() string   { return t.topology.ClusterID }
func (t topologyRoutes) Version() uint64     { return t.topology.Version }
func (t topologyRoutes) PartitionCount() int { return len(t.topology.Partitions) }

func (t topologyRoutes) Locate(name string) int {
	hashed, _ := protocol.HashTag(name)
	hash, _ := ring.ParseHash(t.topology.Hash)                        // Bootstrap has validated it.
	return int(hash.Sum(hashed) % uint64(len(t.topology.Partitions))) //#nosec G115 -- below the partition count
}

func (t topologyRoutes) Primary(partition int) (string, uint64) {
	p := t.topology.Partitions[partition]
	return p.Primary, p.Epoch
}

func (t topologyRoutes) InSync(partition int) (nodes []string) {
	for _, r := range t.topology.Partitions[partition].Replicas {
		if r.State == topology.ReplicaInSync && t.topology.Active(r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

func (t topologyRoutes) Address(node string) (string, bool) {
	n := t.topology.Node(node)
	if n == nil {
		return "", false
	}
	return n.RaftAddr, n.State == topology.NodeActive
}

// clientCluster is the cluster as a program outside of it sees it.
type clientCluster struct{ client *client.Client }

func (c clientCluster) Routes() Routes {
	if r := c.client.Routes(); r != nil {
		return clientRoutes{r}
	}
	return nil
}

func (c clientCluster) WaitVersion(ctx context.Context, version uint64) error {
	_, err := c.client.WaitVersion(ctx, version)
	return err
}

func (c clientCluster) Refresh() { c.client.Refresh() }

func (c clientCluster) Err() error { return c.client.Err() }

func (clientCluster) Diagnose() error { return nil }

type clientRoutes struct{ routes *client.Routes }

func (r clientRoutes) ClusterID() string   { return r.routes.ClusterID }
func (r clientRoutes) Version() uint64     { return r.routes.Version }
func (r clientRoutes) PartitionCount() int { return len(r.routes.Partitions) }

func (r clientRoutes) Locate(name string) int {
	hashed, _ := protocol.HashTag(name)
	return r.routes.Locate(hashed).Index
}

func (r clientRoutes) Primary(partition int) (string, uint64) {
	p := &r.routes.Partitions[partition]
	if p.Primary == nil {
		return "", p.Epoch
	}
	return p.Primary.ID, p.Epoch
}

func (r clientRoutes) InSync(partition int) (nodes []string) {
	p := &r.routes.Partitions[partition]
	if p.Primary != nil {
		nodes = append(nodes, p.Primary.ID)
	}
	for _, n := range p.Replicas {
		nodes = append(nodes, n.ID)
	}
	return nodes
}

func (r clientRoutes) Address(node string) (string, bool) {
	n := r.routes.Node(node)
	if n == nil {
		return "", false
	}
	return n.HTTP, n.Active
}
