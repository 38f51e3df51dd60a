package ownership

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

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

// IsPrimary reports whether this node owns the partition now.
// It returns false if p was looked up before the latest split.
func (m *Manager) IsPrimary(p *topology.Partition) bool {
	v := m.view.Load()
	return v != nil && p != nil && v.hasPrimaryRole(p.Index, p.Version) && v.hasLease()
}

// Lookups answers the application's questions about ownership, with the records of the public package topology.
// The library itself asks the Manager, whose records include the bookkeeping. Both read the same view.
type Lookups struct{ m *Manager }

// Lookups returns the application's side of m.
func (m *Manager) Lookups() Lookups { return Lookups{m} }

// Topology returns the latest published topology, or an empty one before the first Publish.
// The result is shared and must not be modified.
func (l Lookups) Topology() *public.Topology {
	if v := l.m.view.Load(); v != nil {
		return v.public
	}
	return &public.Topology{}
}

// GetPartition returns the partition that contains key, or ErrNotReady before the first Publish.
func (l Lookups) GetPartition(key string) (*public.Partition, error) {
	v := l.m.view.Load()
	if v == nil {
		return nil, ErrNotReady
	}
	return v.public.Partitions[v.locator.Locate(key)], nil
}

// IsPrimary is [Manager.IsPrimary] for a public record.
func (l Lookups) IsPrimary(p *public.Partition) bool {
	v := l.m.view.Load()
	return v != nil && p != nil && v.hasPrimaryRole(p.Index, p.Version) && v.hasLease()
}

// viewContaining returns the current view, or nil if p is not one of its partitions.
func (l Lookups) viewContaining(p *public.Partition) *view {
	v := l.m.view.Load()
	if v == nil || p == nil || uint(p.Index) >= uint(len(v.roles)) {
		return nil
	}
	return v
}

// GetPrimary returns the partition's current primary, even if p comes from an older topology.
// It returns nil if no primary is known, or if this node is the primary but may not serve.
func (l Lookups) GetPrimary(p *public.Partition) *public.Node {
	v := l.viewContaining(p)
	if v == nil {
		return nil
	}
	primary := v.public.Partitions[p.Index].Primary
	if !v.confirmed || (primary == v.nodeID && !v.owns(p.Index)) {
		return nil
	}
	return v.public.Node(primary)
}

// GetReplicas returns the nodes, other than the primary, that must receive the partition's writes.
// The result is shared and must not be modified.
func (l Lookups) GetReplicas(p *public.Partition) []public.Node {
	v := l.viewContaining(p)
	if v == nil {
		return nil
	}
	nodes := v.partitionNodes(p.Index)
	if len(nodes) > 0 && v.public.Partitions[p.Index].Primary != "" {
		return nodes[1:]
	}
	return nodes
}

// GetNodes returns the primary, if there is one, followed by the result of GetReplicas.
// The result is shared and must not be modified.
func (l Lookups) GetNodes(p *public.Partition) []public.Node {
	v := l.viewContaining(p)
	if v == nil {
		return nil
	}
	return v.partitionNodes(p.Index)
}

// IsReplica reports whether this node is an in-sync replica or a learner of the partition.
// It returns false on the primary.
func (l Lookups) IsReplica(p *public.Partition) bool {
	v := l.viewContaining(p)
	return v != nil && v.roles[p.Index] == roleReplica
}
