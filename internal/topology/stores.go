package topology

import "slices"

// TableStore names the store that holds the tables of package replica, in a DataDir and in a backup.
const TableStore = "replica"

// HasTables reports whether any node declares tables. It takes O(nodes) time.
func (t *Topology) HasTables() bool {
	return slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.HasTables })
}

// HasStores reports whether any node has tables or a store of its own, so that writes need
// [Topology.MinInSyncReplicas]. It takes O(nodes) time.
func (t *Topology) HasStores() bool { return slices.ContainsFunc(t.Nodes, (*Node).DeclaresStore) }

// TablesEnabled reports whether every node that may have data declares tables. From then on, the cluster rejects nodes
// that declare none.
//
// Tables wait for that, because a replica's state covers all stores on its node. A node without tables would appear to
// be in-sync while it has none of their data.
func (t *Topology) TablesEnabled() bool { return t.HasTables() && t.NodeWithoutTables() == nil }

// NodeWithoutTables returns a node that declares no tables, whether that node is active or down. It ignores retired
// nodes and [Topology.DatalessNodes], and returns nil if [Topology.TablesEnabled]. It takes O(nodes) time, or
// O(nodes + partitions) if a node without tables is down or ForwardOnly.
func (t *Topology) NodeWithoutTables() *Node {
	var retired, dataless map[string]bool
	for _, n := range t.Nodes {
		if n.HasTables {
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
