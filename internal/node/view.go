package node

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/lease"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

// view is what lookups read: one applied topology and what follows from it
// for this node. It is immutable once published, but for the memo of nodes.
type view struct {
	self     string // NodeID
	topology *topology.Topology
	locator  ring.Locator
	// roles says what this node is to each partition.
	roles []localRole
	// registration is the period of activity that the topology records of this
	// node, for which a lease must have been granted; 0 while it is not active.
	// leases is nil where primaries go on without one.
	registration uint64
	leases       *lease.Leases
	// confirmed is false until this process was registered: what its disk says of the
	// cluster is of an earlier time, and nobody knows yet who lives and who leads.
	confirmed bool
	shown     *topology.Topology // topology, or what is known of it while it is not confirmed
	// nodes memoises, per partition, the records that GetNodes returns.
	nodes []atomic.Pointer[[]topology.Node]
	// conflicts are the rules of placement that cannot be kept, found when
	// somebody asks.
	conflicts func() []string
}

// localRole is what this node is to a partition.
type localRole uint8

const (
	roleNone localRole = iota
	roleReplica
	rolePrimary
)

// newView derives the view of a founded topology. prev, if it is of the same
// cluster, saves the work for partitions that did not change.
func newView(t *topology.Topology, prev *view, nodeID string, incarnation uint64) (*view, error) {
	v := &view{self: nodeID, topology: t, roles: make([]localRole, len(t.Partitions)),
		nodes: make([]atomic.Pointer[[]topology.Node], len(t.Partitions))}
	v.conflicts = sync.OnceValue(func() []string { return rebalance.Conflicts(t) })
	var before *topology.Topology
	if n := t.Node(nodeID); n != nil && n.State == topology.NodeActive && n.Incarnation == incarnation {
		v.registration = n.StateIndex
	}
	if v.confirmed, v.shown = v.registration != 0 || prev != nil && prev.confirmed, t; !v.confirmed {
		v.shown = t.Unconfirmed()
	}
	if prev != nil {
		v.locator, before = prev.locator, prev.topology
		copy(v.roles, prev.roles)
	}
	if v.locator.Partitions() != len(t.Partitions) {
		hash, err := ring.ParseHash(t.Hash)
		if err != nil {
			return nil, err
		}
		if v.locator, err = ring.NewLocator(hash, len(t.Partitions)); err != nil {
			return nil, err
		}
	}
	for _, c := range topology.Diff(before, t) {
		p := c.After
		switch r := p.Replica(nodeID); {
		case p.Serving() == nodeID && p.PrimaryIncarnation == incarnation:
			v.roles[p.Index] = rolePrimary
		case r != nil && r.TakesWrites() && p.Primary != nodeID:
			v.roles[p.Index] = roleReplica
		default:
			v.roles[p.Index] = roleNone
		}
	}
	return v, nil
}

// partitionNodes returns the nodes of a partition, built at the first call: its primary, if it
// has one, then the others that take its writes.
func (v *view) partitionNodes(i int) []topology.Node {
	if nodes := v.nodes[i].Load(); nodes != nil {
		return *nodes
	}
	if !v.confirmed {
		return nil
	}
	p := v.topology.Partitions[i]
	nodes := v.topology.Receivers(p)
	if primary := v.topology.Node(p.Primary); primary != nil {
		nodes = slices.Insert(nodes, 0, *primary)
	}
	v.nodes[i].Store(&nodes) // a concurrent call stores an equal value
	return nodes
}

// GetPartition returns the partition that the key belongs to, as this node has applied it
// last.
func (n *Node) GetPartition(key string) (*topology.Partition, error) {
	v := n.view.Load()
	if v == nil {
		return nil, ErrNotReady
	}
	if v.locator.Hash() == ring.XXHash64 { // as Locate does, a call less
		return v.topology.Partitions[v.locator.Reduce(ring.XX(key))], nil
	}
	return v.topology.Partitions[v.locator.Locate(key)], nil
}

// find returns the partition of a key.
func (v *view) find(key string) *topology.Partition {
	return v.topology.Partitions[v.locator.Locate(key)]
}

// lookup returns the current view if the partition belongs to it.
func (n *Node) lookup(p *topology.Partition) *view {
	v := n.view.Load()
	if v == nil || p == nil || uint(p.Index) >= uint(len(v.roles)) {
		return nil
	}
	return v
}

// GetPrimary returns the partition's primary now, even if p is older.
func (n *Node) GetPrimary(p *topology.Partition) *topology.Node {
	v := n.lookup(p)
	if v == nil {
		return nil
	}
	id := v.topology.Partitions[p.Index].Primary
	if !v.confirmed || id == v.self && !v.owns(p.Index) {
		return nil
	}
	return v.topology.Node(id)
}

// GetReplicas returns the nodes, other than the primary, that must receive the partition's
// writes now.
func (n *Node) GetReplicas(p *topology.Partition) []topology.Node {
	v := n.lookup(p)
	if v == nil {
		return nil
	}
	nodes := v.partitionNodes(p.Index)
	if len(nodes) > 0 && v.topology.Partitions[p.Index].Primary != "" {
		return nodes[1:]
	}
	return nodes
}

// GetNodes returns the primary, if there is one, followed by what GetReplicas
// returns. The result is shared: do not modify it.
func (n *Node) GetNodes(p *topology.Partition) []topology.Node {
	v := n.lookup(p)
	if v == nil {
		return nil
	}
	return v.partitionNodes(p.Index)
}

// IsPrimary reports whether this node owns the partition now.
func (n *Node) IsPrimary(p *topology.Partition) bool {
	v := n.lookup(p)
	return v != nil && v.roles[p.Index] == rolePrimary && !v.split(p) && v.leased()
}

// owns reports whether this node may accept writes of the partition by this view.
func (v *view) owns(partition int) bool { return v.roles[partition] == rolePrimary && v.leased() }

// ownsIn is owns in one epoch.
func (v *view) ownsIn(partition int, epoch uint64) bool {
	return v.owns(partition) && v.topology.Partitions[partition].Epoch == epoch
}

// leads reports whether nobody but this node can own the partition. It lasts longer than owns: a
// move that takes the role away waits for the writes under way, which may end well after it has begun.
func (v *view) leads(partition int) bool {
	return v.topology.Partitions[partition].Primary == v.self && v.leased()
}

// split reports whether a partition, as somebody has looked it up, has become two since:
// it says nothing of who owns its keys.
func (v *view) split(p *topology.Partition) bool { return p.Version < v.topology.SplitAt }

// leased reports whether this node may act by the view now. A lease that was
// granted for another registration than the view's is none: the view may be
// older than a failover that this node has not heard of.
func (v *view) leased() bool {
	return v.leases == nil || v.leases.Valid(v.registration)
}

// IsReplica reports whether this node is a replica of the partition now, in-sync
// or copying, and not its primary. It does not allocate.
func (n *Node) IsReplica(p *topology.Partition) bool {
	v := n.lookup(p)
	return v != nil && v.roles[p.Index] == roleReplica
}
