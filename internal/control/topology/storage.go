package topology

import "slices"

// Program is what a node's program has told ClusterKit about its data. The values are ordered: a running process can
// declare more, but never less. Decisions use [Node.Storage], which combines the value with Node.Volatile.
type Program uint8

const (
	// ProgramUnknown has declared nothing. It may use lookups to place data of its own, so it counts as having data.
	ProgramUnknown Program = iota
	// ProgramStateless has declared routes, jobs or caches, and nothing that ProgramStateful lists.
	ProgramStateless
	// ProgramStateful has declared a table, a store, OnTransition, OnPartitionChange or OnPosition.
	ProgramStateful
)

// Storage returns what the node's replicas have to lose. For example, a program with only routes has StorageNone.
// If it adds a table, it has StorageDurable, or StorageVolatile with the option Volatile.
func (n *Node) Storage() Storage {
	switch {
	case n.Program == ProgramStateless:
		return StorageNone
	case n.Volatile:
		return StorageVolatile
	}
	return StorageDurable
}

// IsStateless reports whether p has nothing to lose: it has an in-sync replica, and all its replicas are on nodes with
// StorageNone. One replica on another kind of node, such as a canary that declares a store, makes the result false.
func (t *Topology) IsStateless(p *Partition) bool {
	return p.InSync() > 0 &&
		!slices.ContainsFunc(p.Replicas, func(r Replica) bool { return t.Node(r.Node).Storage() != StorageNone })
}

// HasNothingToCopy reports whether a new replica of p on n is complete as soon as it is assigned, because neither n nor
// any holder of p has storage. A move then skips StagePrepare. It still releases and revokes a primary.
//
// A program that has declared nothing does not qualify. It may be about to register a hook, which only the node itself
// can know in time. A program without storage waits for its new record when it registers its first hook.
func (t *Topology) HasNothingToCopy(p *Partition, n *Node) bool {
	return n.Storage() == StorageNone && t.IsStateless(p)
}

// CanHold reports whether the program of n can take a new replica of p.
//
// Suppose that three nodes have a copy hook, and a canary declares only a route. A copy to the canary would succeed
// without copying anything, and the source would then delete its data. The canary therefore cannot hold their
// partitions, even while one of the three is down. That ends when an operator has drained or removed all three.
//
// A partition that has a replica on a stateless node has never belonged to a store alone, so any node can hold it.
func (t *Topology) CanHold(p *Partition, n *Node) bool {
	if n.Program != ProgramStateless {
		return true
	}
	hasStore, storeStays := false, false
	for _, r := range p.Replicas {
		switch holder := t.Node(r.Node); holder.Program {
		case ProgramStateless:
			return true
		case ProgramStateful:
			hasStore = true
			storeStays = storeStays || !holder.DrainRequested()
		case ProgramUnknown: // It may be about to declare a route.
		}
	}
	canTakeStore := func(other *Node) bool { return other.Program == ProgramStateful && other.InService() }
	return !hasStore || (!storeStays && !slices.ContainsFunc(t.Nodes, canTakeStore))
}

// InServiceCountFor returns the number of nodes that are in service and [Topology.CanHold] p.
func (t *Topology) InServiceCountFor(p *Partition) int {
	return countFunc(t.Nodes, func(n *Node) bool { return n.InService() && t.CanHold(p, n) })
}
