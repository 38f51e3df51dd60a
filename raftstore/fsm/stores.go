package fsm

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// EnabledStores returns the stores that every node declares. Topology.NodeWithoutStore explains the rule.
func EnabledStores(t *topology.Topology) []string {
	var declared []string
	for _, n := range t.Nodes {
		for _, store := range n.Stores {
			if !slices.Contains(declared, store) {
				declared = append(declared, store)
			}
		}
	}
	return slices.DeleteFunc(declared, func(store string) bool { return t.NodeWithoutStore(store) != nil })
}

// CheckStores checks whether the stores of n allow it to register. If they do not, it returns a conflicting node and
// an error. There are three kinds of conflict:
//
//   - n has restarted with StorageNone, and would count as a copy of a store that other nodes still have.
//   - The data directory of n has an enabled store that another active node does not declare.
//   - The cluster has an enabled store that n does not declare. An existing member is exempt while all other nodes
//     are down. That is how an operator removes a store.
//
// A ForwardOnly node without replicas needs no store, and counts as neither of those other nodes.
func CheckStores(t *topology.Topology, n *topology.Node) (*topology.Node, error) {
	if other := storeNodeRelyingOn(t, n); other != nil {
		return other, fmt.Errorf("node %s has StorageNone, but holds replicas of a store that node %s declares: "+
			"restore its Options.Storage and its store, and drain it before you change them", n.ID, other.ID)
	}
	dataless := t.DatalessNodes()
	isActivePeer := func(other *topology.Node) bool {
		return other.UUID != n.UUID && other.State == topology.NodeActive && !dataless[other.ID]
	}
	for _, store := range n.EnabledStores {
		for _, other := range t.Nodes {
			if isActivePeer(other) && !slices.Contains(other.Stores, store) {
				return other, fmt.Errorf("node %s has the store %q, which node %s does not declare: "+
					"stop node %[3]s, and declare the same tables and stores on both nodes", n.ID, store, other.ID)
			}
		}
	}
	isMember := t.NodeByUUID(n.UUID) != nil
	peerIndex := slices.IndexFunc(t.Nodes, isActivePeer)
	hasData := (isMember && t.HasReplicas(n.ID)) || len(t.FormerReplicas(n.UUID)) > 0
	if (isMember && peerIndex < 0) || (n.ForwardOnly && !hasData) {
		return nil, nil
	}
	for _, store := range EnabledStores(t) {
		if !slices.Contains(n.Stores, store) {
			return t.Nodes[max(0, peerIndex)], fmt.Errorf("the cluster has the store %q, which node %s does not "+
				"declare: declare the same tables and stores as the other nodes, or stop all nodes to remove the store",
				store, n.ID)
		}
	}
	return nil, nil
}

// storeNodeRelyingOn returns another node that declares a store, if n has StorageNone and its data directory has a
// replica that it can no longer hold. Otherwise it returns nil.
func storeNodeRelyingOn(t *topology.Topology, n *topology.Node) *topology.Node {
	if n.Storage != topology.StorageNone || t.NodeByUUID(n.UUID) == nil {
		return nil
	}
	needsStore := func(p *topology.Partition) bool { return p.Replica(n.ID) != nil && t.LacksStoreFor(p, n) }
	isOtherWithStore := func(other *topology.Node) bool { return other.ID != n.ID && other.DeclaresStore() }
	i := slices.IndexFunc(t.Nodes, isOtherWithStore)
	if i < 0 || !slices.ContainsFunc(t.Partitions, needsStore) {
		return nil
	}
	return t.Nodes[i]
}

// addStoresToAllNodes enables stores by adding them to the record of every node that may have data.
//
// A registering node serves the stores that its data directory records as enabled, even if the other nodes' records
// lack them. After this call, new nodes also treat those stores as enabled, and no node can register without
// them.
func (d *draft) addStoresToAllNodes(stores []string) {
	dataless := d.next.DatalessNodes()
	for _, store := range stores {
		for _, n := range d.next.Nodes {
			if !slices.Contains(n.Stores, store) && !dataless[n.ID] {
				d.mutableNode(n).Stores = append(slices.Clip(n.Stores), store)
			}
		}
	}
}

// completeEnabledStores finishes enabling the stores that the entry has enabled.
//
// It adds them to the records of retired nodes, so that they stay enabled if such a node stops being retired. It also
// gives every learner a new session. Acknowledgements in flight must be rejected, because they do not cover the new
// stores.
func (d *draft) completeEnabledStores() {
	mayBeExempt := func(n *topology.Node) bool { return n.State == topology.NodeDown || n.ForwardOnly }
	if !d.nodesCloned && !slices.ContainsFunc(d.next.Nodes, mayBeExempt) {
		return // No node record changed, and no node can have become exempt by losing its last replica.
	}
	stores := slices.DeleteFunc(EnabledStores(&d.next), func(store string) bool {
		return d.base.NodeWithoutStore(store) == nil
	})
	if len(stores) == 0 {
		return
	}
	d.addStoresToAllNodes(stores)
	for i, p := range d.next.Partitions {
		for k, r := range p.Replicas {
			if r.State == topology.ReplicaLearner {
				d.advanceReplica(&d.mutablePartition(i).Replicas[k], topology.EventInterrupted)
			}
		}
	}
}
