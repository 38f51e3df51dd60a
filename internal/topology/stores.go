package topology

import "slices"

// TableStore is the name in Node.Stores of the store that holds the tables of package replica.
const TableStore = "replica"

// HasTables reports whether any node declares [TableStore]. It takes O(nodes) time.
func (t *Topology) HasTables() bool {
	return slices.ContainsFunc(t.Nodes, func(n *Node) bool { return slices.Contains(n.Stores, TableStore) })
}

// HasStores reports whether any node has tables or a store of its own, so that writes need
// [Topology.MinInSyncReplicas]. It takes O(nodes) time.
func (t *Topology) HasStores() bool { return slices.ContainsFunc(t.Nodes, (*Node).DeclaresStore) }

// NodeWithoutStore returns a node that does not declare the store, whether that node is active or down. It
// ignores retired nodes and [Topology.DatalessNodes], and returns nil if the store is enabled. It takes O(nodes) time,
// or O(nodes + partitions) if a node without the store is down or ForwardOnly.
//
// A replica's state covers all stores on its node. A node without the store would appear to be in-sync while it
// has none of the store's data. A store is therefore enabled only when every node declares it. From then on, the
// cluster rejects nodes that do not declare it.
func (t *Topology) NodeWithoutStore(store string) *Node {
	var retired, dataless map[string]bool
	for _, n := range t.Nodes {
		if slices.Contains(n.Stores, store) {
			continue
		}
		if n.State == NodeDown && retired == nil {
			retired = t.RetiredNodes()
		}
		if n.ForwardOnly && dataless == nil {
			dataless = t.DatalessNodes()
		}
		if !retired[n.ID] && !dataless[n.ID] {
			return n
		}
	}
	return nil
}

// DatalessNodes returns the IDs of the ForwardOnly nodes that hold no replicas. They will get none either, so they need
// not declare the cluster's stores. The result is never nil. DatalessNodes takes O(nodes + partitions) time.
func (t *Topology) DatalessNodes() map[string]bool {
	dataless := make(map[string]bool)
	for _, n := range t.Nodes {
		if n.ForwardOnly {
			dataless[n.ID] = true
		}
	}
	t.deleteReplicaHolders(dataless)
	return dataless
}
