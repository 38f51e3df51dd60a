package client

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Node is a member of the cluster.
type Node struct {
	// ID is the node's Options.NodeID.
	ID string
	// HTTP is the host:port of the node's HTTP API.
	HTTP string
	// Addr is the node's address for the service of WithService, or "" if the node does not offer
	// that service. Without WithService it is the address of the server of ClusterKit.Run, or else equals HTTP.
	Addr string
	// Zone is the node's failure domain, or "".
	Zone string
	// Active is false while the cluster considers the node down.
	Active bool

	hasFailed   bool   // it is down, and has not stopped gracefully
	incarnation uint64 // identifies its process
}

// Partition is one part of the key space and the nodes that serve it.
type Partition struct {
	// ID is "partition-" followed by Index.
	ID string
	// Index is the position in Routes.Partitions.
	Index int
	// Epoch is the fencing token of the primary.
	Epoch uint64
	// Primary is the partition's primary, or nil if there is none.
	Primary *Node
	// Replicas are the other in-sync replicas on active nodes.
	Replicas []*Node
	// Learners are the other replicas on active nodes that must get every write: those that are copying or lagging.
	Learners []*Node
}

// Routes is the client's routing table for one version of the topology. It is immutable and
// shared, and so are its nodes and partitions: do not modify them.
type Routes struct {
	// ClusterID identifies the cluster.
	ClusterID string
	// Version is the topology version.
	Version uint64
	// Nodes are the members, sorted by ID.
	Nodes []*Node
	// Partitions are in index order.
	Partitions []Partition

	locator ring.Locator
	etag    string
	// canForward is true if the node that sent the routes supports forwarding and the check of addresses.
	canForward bool
}

// nodesAt returns the active nodes that advertise addr for their API or their service. If there are none, it
// returns the inactive ones. r may be nil.
func (r *Routes) nodesAt(addr string) []*Node {
	if r == nil {
		return nil
	}
	var active, inactive []*Node
	for _, n := range r.Nodes {
		switch {
		case n.HTTP != addr && n.Addr != addr:
		case n.Active:
			active = append(active, n)
		default:
			inactive = append(inactive, n)
		}
	}
	if len(active) == 0 {
		return inactive
	}
	return active
}

// isActiveAddr reports whether addr is the HTTP address of an active node.
func (r *Routes) isActiveAddr(addr string) bool {
	return slices.ContainsFunc(r.Nodes, func(n *Node) bool { return n.HTTP == addr && n.Active })
}

// Locate returns the partition of a key. It does not allocate. It hashes the whole key, so for a key of a table,
// pass the result of [ring.HashTag].
func (r *Routes) Locate(key string) *Partition { return &r.Partitions[r.locator.Locate(key)] }

// Node returns the node with the given ID, or nil if there is none.
func (r *Routes) Node(id string) *Node {
	i, ok := slices.BinarySearchFunc(r.Nodes, id, func(n *Node, id string) int { return strings.Compare(n.ID, id) })
	if !ok {
		return nil
	}
	return r.Nodes[i]
}

// errNoTopology means that the node that responded has not joined a cluster yet.
var errNoTopology = errors.New("client: the node has no topology yet")

// incompatibleError returns a permanent ErrIncompatible with the given details.
func incompatibleError(format string, args ...any) error {
	return &permanentError{
		fmt.Errorf("client: %w of the topology: %w: upgrade the client", ErrIncompatible, fmt.Errorf(format, args...)),
	}
}

// newRoutes builds the routing table from a topology document. It rejects a document with an unknown
// hash or a missing partition, because guessing could send a write to the wrong partition.
func newRoutes(doc *api.Document, service string) (*Routes, error) {
	if doc.Cluster.ID == "" {
		return nil, errNoTopology
	}
	hash, err := ring.ParseHash(doc.HashConfig.Algorithm)
	if err != nil || doc.HashConfig.Algorithm == "" {
		return nil, incompatibleError("hash_config.algorithm is %q, want xxhash64, fnv1a or md5",
			doc.HashConfig.Algorithm)
	}
	if doc.HashConfig.Seed != 0 || doc.HashConfig.Encoding != hash.Encoding() || doc.HashConfig.Format != ring.Format {
		return nil, incompatibleError("hash_config is %+v, want seed 0, encoding %q and format %q",
			doc.HashConfig, hash.Encoding(), ring.Format)
	}
	count := doc.HashConfig.Modulo
	if count < 1 || count > topology.MaxPartitions || len(doc.Cluster.PartitionMap.Partitions) != count {
		return nil, incompatibleError("there are %d partitions, but hash_config.modulo is %d",
			len(doc.Cluster.PartitionMap.Partitions), count)
	}
	routes := &Routes{ClusterID: doc.Cluster.ID, Version: doc.Cluster.Version, Partitions: make([]Partition, count)}
	routes.locator, err = ring.NewLocator(hash, count)
	if err != nil {
		return nil, incompatibleError("%w", err)
	}
	for _, n := range doc.Cluster.Nodes {
		node := &Node{
			ID: n.ID, HTTP: n.IP, Addr: cmp.Or(n.Services[keyed.Service], n.IP), Zone: n.Zone,
			Active: n.Status == topology.NodeActive.String(), hasFailed: n.Failed, incarnation: n.Incarnation,
		}
		if service != "" {
			node.Addr = n.Services[service]
		}
		routes.Nodes = append(routes.Nodes, node)
	}
	slices.SortFunc(routes.Nodes, func(a, b *Node) int { return strings.Compare(a.ID, b.ID) })
	for i := range routes.Partitions {
		p, ok := doc.Cluster.PartitionMap.Partitions[topology.PartitionID(i)]
		if !ok {
			return nil, incompatibleError("%s is missing", topology.PartitionID(i))
		}
		routes.Partitions[i] = Partition{
			ID: p.ID, Index: i, Epoch: p.Epoch, Primary: routes.Node(p.PrimaryNode),
			Replicas: routes.activeNodes(p.ReplicaNodes),
			Learners: routes.activeNodes(slices.Concat(p.Learners, p.Lagging)),
		}
	}
	return routes, nil
}

// activeNodes returns the active nodes among those with the given IDs.
func (r *Routes) activeNodes(ids []string) (nodes []*Node) {
	for _, id := range ids {
		if n := r.Node(id); n != nil && n.Active {
			nodes = append(nodes, n)
		}
	}
	return nodes
}
