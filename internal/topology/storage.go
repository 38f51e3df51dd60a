package topology

import "slices"

// HookSet is a set of the kinds of hooks through which a program keeps a store of its own.
type HookSet uint32

const (
	// HookPartitionChange stands for OnPartitionChange.
	HookPartitionChange HookSet = 1 << iota
	// HookTransition stands for OnTransition.
	HookTransition
	// HookPosition stands for OnPosition.
	HookPosition

	// CopyHooks are the kinds of hooks that copy data.
	CopyHooks = HookPartitionChange | HookTransition
)

// HasOwnStore reports whether the program has OnTransition, OnPartitionChange or OnPosition.
func (n *Node) HasOwnStore() bool { return n.Hooks != 0 }

// ReasonNoCopyHook explains [Topology.NeedsCopyHook] to the user.
const ReasonNoCopyHook = "the other nodes have a hook that copies, and this node has none: " +
	"register it before Start, or an empty one if there is nothing to copy"

// NeedsCopyHook reports whether n must not complete a copy, because all other nodes with data have a hook for that and
// n has none. A canary that adds a hook thus blocks no other node. A program may also move on to tables, or give up its
// store once an operator drains all those nodes. See [Topology.LacksStoreFor] for nodes that never have a store.
func (t *Topology) NeedsCopyHook(n *Node) bool {
	if n.Hooks&CopyHooks != 0 || n.HasTables {
		return false
	}
	storeStays := false
	for _, p := range t.Partitions {
		for _, holder := range t.Sources(p, n.ID) {
			if holder.Hooks&CopyHooks == 0 {
				return false
			}
			storeStays = storeStays || !holder.DrainRequested()
		}
	}
	return storeStays
}

// LacksStore reports whether the node would complete a copy without copying anything: it has StorageNone, or it serves
// routes or jobs without a store. A program that has declared nothing yet may register its hooks after Start.
func (n *Node) LacksStore() bool {
	return n.Storage == StorageNone || (!n.DeclaresStore() && len(n.Workloads) > 0)
}

// IsStateless reports whether p has nothing to lose: it has an in-sync replica, and all its replicas are on nodes with
// StorageNone. One replica on another kind of node, such as a canary that declares a store, makes the result false.
func (t *Topology) IsStateless(p *Partition) bool {
	return p.InSync() > 0 &&
		!slices.ContainsFunc(p.Replicas, func(r Replica) bool { return t.Node(r.Node).Storage != StorageNone })
}

// HasNothingToCopy reports whether a new replica of p on n is complete as soon as it is assigned, because neither n nor
// any holder of p has storage. A move then skips StagePrepare. It still releases and revokes a primary.
func (t *Topology) HasNothingToCopy(p *Partition, n *Node) bool {
	return n.Storage == StorageNone && t.IsStateless(p)
}

// LacksStoreFor reports whether the program of n lacks the store that a new replica of p needs.
//
// Suppose that three nodes have a copy hook, and a canary declares only a route. A copy to the canary would succeed
// without copying anything, and the source would then delete its data. The canary therefore cannot hold their
// partitions, even while one of the three is down. That ends when an operator has drained or removed all three.
//
// Any node can hold a partition that does not belong to stores alone, so a rollout can add StorageNone to a program.
func (t *Topology) LacksStoreFor(p *Partition, n *Node) bool {
	if !n.LacksStore() {
		return false
	}
	hasStore, storeStays := false, false
	for _, r := range p.Replicas {
		switch holder := t.Node(r.Node); {
		case holder.LacksStore():
			return false
		case holder.DeclaresStore():
			hasStore = true
			storeStays = storeStays || !holder.DrainRequested()
		}
	}
	canTakeStore := func(other *Node) bool { return other.DeclaresStore() && other.CanKeepReplicas() }
	return hasStore && (storeStays || slices.ContainsFunc(t.Nodes, canTakeStore))
}

// DataNodeCountFor returns the number of nodes that [Node.CanKeepReplicas], and do not lack the store for p.
func (t *Topology) DataNodeCountFor(p *Partition) int {
	return CountFunc(t.Nodes, func(n *Node) bool { return n.CanKeepReplicas() && !t.LacksStoreFor(p, n) })
}
