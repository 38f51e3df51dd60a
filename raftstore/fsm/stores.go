package fsm

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// CheckStores checks whether the stores of n allow it to register. If they do not, it returns a conflicting node and
// an error. There are three kinds of conflict:
//
//   - n has restarted with StorageNone, and would count as a copy of a store that other nodes still have.
//   - The data directory of n has enabled tables, and another active node declares none.
//   - The cluster has enabled tables, and n declares none. An existing member is exempt while all other nodes
//     are down. That is how an operator removes all tables.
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
	for _, other := range t.Nodes {
		if n.TablesOnDisk && isActivePeer(other) && !other.HasTables {
			return other, fmt.Errorf("node %s has the store %q, which node %s does not declare: "+
				"stop node %[3]s, and declare the same tables and stores on both nodes",
				n.ID, topology.TableStore, other.ID)
		}
	}
	isMember := t.NodeByUUID(n.UUID) != nil
	peerIndex := slices.IndexFunc(t.Nodes, isActivePeer)
	hasData := (isMember && t.HasReplicas(n.ID)) || len(t.FormerReplicas(n.UUID)) > 0
	if (isMember && peerIndex < 0) || (n.ForwardOnly && !hasData) {
		return nil, nil
	}
	if t.TablesEnabled() && !n.HasTables {
		return t.Nodes[max(0, peerIndex)], fmt.Errorf("the cluster has the store %q, which node %s does not "+
			"declare: declare the same tables and stores as the other nodes, or stop all nodes to remove the store",
			topology.TableStore, n.ID)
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

// enableTables sets HasTables in the record of every node that may have data.
//
// A registering node serves tables if its data directory records them as enabled, even if the other nodes' records
// lack them. After this call, new nodes also treat tables as enabled, and no node can register without them.
func (d *draft) enableTables() {
	dataless := d.next.DatalessNodes()
	for _, n := range d.next.Nodes {
		if !n.HasTables && !dataless[n.ID] {
			d.mutableNode(n).HasTables = true
		}
	}
}

// completeEnabledTables finishes enabling tables, if the entry has enabled them.
//
// It adds them to the records of retired nodes, so that they stay enabled if such a node stops being retired. It also
// gives every learner a new session. Acknowledgements in flight must be rejected, because they do not cover the
// tables.
func (d *draft) completeEnabledTables() {
	mayBeExempt := func(n *topology.Node) bool { return n.State == topology.NodeDown || n.ForwardOnly }
	if !d.nodesCloned && !slices.ContainsFunc(d.next.Nodes, mayBeExempt) {
		return // No node record changed, and no node can have become exempt by losing its last replica.
	}
	if !d.next.TablesEnabled() || d.base.NodeWithoutTables() == nil {
		return
	}
	d.enableTables()
	for i, p := range d.next.Partitions {
		for k, r := range p.Replicas {
			if r.State == topology.ReplicaLearner {
				d.advanceReplica(&d.mutablePartition(i).Replicas[k], topology.EventInterrupted)
			}
		}
	}
}
