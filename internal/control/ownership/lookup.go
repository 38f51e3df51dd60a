package ownership

import "github.com/skshohagmiah/clusterkit/topology"

// GetPartition returns the partition that contains key, or ErrNotReady before the first Publish.
func (m *Manager) GetPartition(key string) (*topology.Partition, error) {
	v := m.view.Load()
	if v == nil {
		return nil, ErrNotReady
	}
	return v.topology.Partitions[v.locator.Locate(key)], nil
}

// Locate returns the published topology and the key's partition in it. Both are nil before the first Publish.
func (m *Manager) Locate(key string) (*topology.Topology, *topology.Partition) {
	v := m.view.Load()
	if v == nil {
		return nil, nil
	}
	return v.topology, v.partitionOf(key)
}

// viewContaining returns the current view, or nil if p is not one of its partitions.
func (m *Manager) viewContaining(p *topology.Partition) *view {
	v := m.view.Load()
	if v == nil || p == nil || uint(p.Index) >= uint(len(v.roles)) {
		return nil
	}
	return v
}

// GetPrimary returns the partition's current primary, even if p comes from an older topology.
// It returns nil if no primary is known, or if this node is the primary but may not serve.
func (m *Manager) GetPrimary(p *topology.Partition) *topology.Node {
	v := m.viewContaining(p)
	if v == nil {
		return nil
	}
	primary := v.topology.Partitions[p.Index].Primary
	if !v.confirmed || (primary == v.nodeID && !v.owns(p.Index)) {
		return nil
	}
	return v.topology.Node(primary)
}

// GetReplicas returns the nodes, other than the primary, that must receive the partition's writes.
// The result is shared and must not be modified.
func (m *Manager) GetReplicas(p *topology.Partition) []topology.Node {
	v := m.viewContaining(p)
	if v == nil {
		return nil
	}
	nodes := v.partitionNodes(p.Index)
	if len(nodes) > 0 && v.topology.Partitions[p.Index].Primary != "" {
		return nodes[1:]
	}
	return nodes
}

// GetNodes returns the primary, if there is one, followed by the result of GetReplicas.
// The result is shared and must not be modified.
func (m *Manager) GetNodes(p *topology.Partition) []topology.Node {
	v := m.viewContaining(p)
	if v == nil {
		return nil
	}
	return v.partitionNodes(p.Index)
}

// IsPrimary reports whether this node owns the partition now.
// It returns false if p was looked up before the latest split.
func (m *Manager) IsPrimary(p *topology.Partition) bool {
	v := m.viewContaining(p)
	return v != nil && v.roles[p.Index] == rolePrimary && !v.predatesSplit(p) && v.hasLease()
}

// IsReplica reports whether this node is an in-sync replica or a learner of the partition.
// It returns false on the primary.
func (m *Manager) IsReplica(p *topology.Partition) bool {
	v := m.viewContaining(p)
	return v != nil && v.roles[p.Index] == roleReplica
}
