package ownership

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/ring"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// view is one applied topology plus the values that this node derives from it.
// A published view is immutable, except for nodeCache and promotions.
type view struct {
	nodeID   string
	topology *topology.Topology
	// public is what applications see of topology.
	public  *public.Topology
	locator ring.Locator
	// roles holds this node's role in each partition.
	roles []localRole
	// promotions has the latest promotion of each partition, or nil after a demotion. All views share the elements.
	promotions []*atomic.Pointer[promotion]
	// registration is the log index at which this process became active, or 0 if it is not active.
	// A lease is valid only if the leader granted it for this registration.
	registration uint64
	leases       *lease.Leases
	// confirmed is false until this process has registered for the first time. Until then the
	// topology comes from disk, and its node states and primaries may be stale.
	confirmed bool
	// confirmedTopology equals topology if confirmed is true. Otherwise it omits the stale parts.
	confirmedTopology *topology.Topology
	// nodeCache holds the result of partitionNodes for each partition.
	nodeCache []atomic.Pointer[[]public.Node]
	// conflicts returns the violated placement rules. It computes them on first use.
	conflicts func() []string
	// copying returns the nodes that send or receive a copy. It computes them on first use.
	copying func() map[string]bool
}

// localRole is this node's role in a partition.
type localRole uint8

const (
	roleNone localRole = iota
	roleReplica
	rolePrimary
)

// newView derives the view of a bootstrapped topology. If prev is not nil, it must belong to the
// same cluster, and newView reuses its roles for the partitions that have not changed.
func newView(t *topology.Topology, prev *view, nodeID string, process Process) (*view, error) {
	v := &view{
		nodeID:            nodeID,
		topology:          t,
		confirmedTopology: t,
		leases:            process.Leases,
		roles:             make([]localRole, len(t.Partitions)),
		nodeCache:         make([]atomic.Pointer[[]public.Node], len(t.Partitions)),
		conflicts:         sync.OnceValue(func() []string { return rebalance.Conflicts(t) }),
		copying:           sync.OnceValue(t.CopyingNodes),
	}
	if n := t.Node(nodeID); n != nil && n.State == topology.NodeActive && n.Incarnation == process.Incarnation {
		v.registration = n.StateIndex
	}
	v.confirmed = v.registration != 0 || (prev != nil && prev.confirmed)
	if !v.confirmed {
		v.confirmedTopology = t.Unconfirmed()
	}

	var projection topology.Projection
	if prev != nil {
		projection = topology.Projection{State: prev.topology, Public: prev.public}
		v.locator = prev.locator
		copy(v.roles, prev.roles)
		v.promotions = prev.promotions
	}
	for len(v.promotions) < len(t.Partitions) {
		v.promotions = append(v.promotions, new(atomic.Pointer[promotion]))
	}
	v.public = projection.Next(t).Public
	if v.locator.Partitions() != len(t.Partitions) {
		hash, err := ring.ParseHash(t.Hash)
		if err != nil {
			return nil, err
		}
		v.locator, err = ring.NewLocator(hash, len(t.Partitions))
		if err != nil {
			return nil, err
		}
	}
	for _, change := range topology.Diff(projection.State, t) {
		v.roles[change.After.Index] = roleIn(change.After, nodeID, process.Incarnation)
	}
	return v, nil
}

// forStore returns v if its roles were given to this generation of the application's store. Otherwise it returns a
// copy without a registration or a lease.
func (v *view) forStore(generation uint64) *view {
	if self := v.topology.Node(v.nodeID); self == nil || self.StoreGeneration >= generation {
		return v
	}
	fenced := *v
	fenced.registration = 0
	fenced.leases = new(lease.Leases)
	return &fenced
}

// roleIn returns the role that one incarnation of a node has in p.
// A primary that is handing the partition over has no role.
func roleIn(p *topology.Partition, nodeID string, incarnation uint64) localRole {
	if p.Serving() == nodeID && p.PrimaryIncarnation == incarnation {
		return rolePrimary
	}
	if r := p.Replica(nodeID); r != nil && r.TakesWrites() && p.Primary != nodeID {
		return roleReplica
	}
	return roleNone
}

// partitionNodes returns a partition's primary, if it has one, followed by the other nodes that
// receive its writes. The result is cached and shared.
func (v *view) partitionNodes(partition int) []public.Node {
	if nodes := v.nodeCache[partition].Load(); nodes != nil {
		return *nodes
	}
	if !v.confirmed {
		return nil
	}
	p := v.topology.Partitions[partition]
	nodes := topology.PublicNodes(v.topology.WriteTargets(p))
	if primary := v.public.Node(p.Primary); primary != nil {
		nodes = slices.Insert(nodes, 0, *primary)
	}
	v.nodeCache[partition].Store(&nodes) // A concurrent call stores an equal value.
	return nodes
}

// partitionOf returns the partition that contains key.
func (v *view) partitionOf(key string) *topology.Partition {
	return v.topology.Partitions[v.locator.Locate(key)]
}

// owns reports whether this node may start a read or a write in the partition now.
func (v *view) owns(partition int) bool { return v.roles[partition] == rolePrimary && v.hasLease() }

// hasPrimaryRole reports whether the view gives this node the primary role of a partition that may come from another
// topology. version is its Version. The callers check the lease, so that the compiler can inline this function.
func (v *view) hasPrimaryRole(partition int, version uint64) bool {
	return uint(partition) < uint(len(v.roles)) && v.roles[partition] == rolePrimary && !v.predatesSplit(version)
}

// ownsInEpoch reports whether this node owns the partition and the partition has the given epoch.
func (v *view) ownsInEpoch(partition int, epoch uint64) bool {
	return v.owns(partition) && v.topology.Partitions[partition].Epoch == epoch
}

// mayFinishWrites reports whether no other node can own the partition now. It stays true longer
// than owns, because a planned move first blocks new writes and then waits for those in flight.
func (v *view) mayFinishWrites(partition int) bool {
	return v.topology.Partitions[partition].Primary == v.nodeID && v.hasLease()
}

// predatesSplit reports whether a partition with the given Version was looked up before the latest split.
// Some of its keys may now belong to another partition.
func (v *view) predatesSplit(version uint64) bool { return version < v.topology.SplitAt }

// hasLease reports whether this node may act on the view now. A lease for a different registration
// does not count, because the view may predate a failover that this node has not applied yet.
func (v *view) hasLease() bool {
	return v.leases.Valid(v.registration)
}

// hasLeaseOrGap is like hasLease, but is also true while the node expects the late renewal of a short lease.
func (v *view) hasLeaseOrGap() bool {
	return v.leases.IsValidOrInGap(v.registration)
}

// allowsWork reports whether running jobs and requests may continue. While the voters answer, they outlast the lease by
// Failover.RideThrough, so that the election of a Raft leader does not interrupt them.
func (v *view) allowsWork() bool {
	return v.leases.AllowsWork(v.registration)
}

// notPrimaryError returns an error that redirects the caller to the partition's current or next
// primary. Its Primary field is nil if no such node is known, or if it would name this node.
func (v *view) notPrimaryError(partition int) *topology.NotPrimaryError {
	p := v.topology.Partitions[partition]
	err := &topology.NotPrimaryError{PartitionID: p.ID, Version: v.topology.Version}
	primary := v.public.Node(cmp.Or(p.Serving(), successor(p)))
	if primary != nil && primary.ID != v.nodeID && v.confirmed {
		err.Primary = primary
	}
	return err
}

// successor returns the ID of the node that will be the primary in the next epoch, if a move has revoked the current
// primary. Otherwise it returns "".
func successor(p *topology.Partition) string {
	if p.Move.IsHandingOver() {
		return p.Move.To
	}
	return ""
}
