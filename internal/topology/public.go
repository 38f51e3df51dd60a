package topology

import (
	"slices"

	public "github.com/skshohagmiah/clusterkit/topology"
)

// Projection pairs one version of the replicated state with the part of it that applications see. The zero Projection
// is the predecessor of the first one. A Projection is immutable.
type Projection struct {
	// State is the replicated state.
	State *Topology
	// Public describes State to applications.
	Public *public.Topology
}

// Next returns the projection of t. It reuses the public records of the nodes and partitions that t shares with
// p.State. A commit that changes 3 of 4,096 partitions therefore builds 3 records, and copies 4,096 pointers.
// It shares the whole list of the nodes, none of which has changed.
func (p Projection) Next(t *Topology) Projection {
	if p.State == nil {
		p = Projection{State: &Topology{}, Public: &public.Topology{}}
	}
	next := &public.Topology{
		ClusterID:      t.ClusterID,
		Version:        t.Version,
		ClusterVersion: t.ClusterVersion,
		Config:         public.Config(t.Config),
		Hash:           t.Hash,
		Settings:       t.EffectiveSettings(),
		Nodes:          project(t.Nodes, p.State.Nodes, p.Public.Nodes, p.publicNode),
		Partitions:     project(t.Partitions, p.State.Partitions, p.Public.Partitions, (*Partition).Public),
		Data:           t.Data,
	}
	next.Config.Buckets = t.Buckets
	if t.Pause != nil {
		next.Pause = &public.Pause{Reason: t.Pause.Reason, Note: t.Pause.Note, TTL: t.Pause.TTL}
	}
	next.Rebalance = t.Rebalance.Public()
	return Projection{State: t, Public: next}
}

// publicNode returns the public record of n. It reuses that of p if n has only changed its position in the list.
func (p Projection) publicNode(n *Node) *public.Node {
	if p.State.Node(n.ID) == n {
		return p.Public.Node(n.ID)
	}
	return n.Public()
}

// project returns the public record of each item, and never nil. It reuses previousRecords, which belong to the items
// in previous, wherever an item has kept its position.
func project[Item, Record any](
	items, previous []*Item, previousRecords []*Record, build func(*Item) *Record,
) []*Record {
	if previousRecords != nil && slices.Equal(items, previous) {
		return previousRecords
	}
	records := make([]*Record, len(items))
	copy(records, previousRecords)
	for i, item := range items {
		if i >= len(previous) || item != previous[i] {
			records[i] = build(item)
		}
	}
	return records
}

// Public returns what applications see of t. It builds every record; [Projection.Next] builds only the changed ones.
func (t *Topology) Public() *public.Topology { return Projection{}.Next(t).Public }

// Public returns what applications see of n, or nil if n is nil. The result shares n.Services.
func (n *Node) Public() *public.Node {
	if n == nil {
		return nil
	}
	return &public.Node{
		ID:          n.ID,
		UUID:        n.UUID,
		Incarnation: n.Incarnation,
		Name:        n.Name,
		IP:          n.IP,
		RaftAddr:    n.RaftAddr,
		GossipAddr:  n.GossipAddr,
		Zone:        n.Zone,
		Weight:      n.Weight,
		ForwardOnly: n.ForwardOnly,
		NonVoter:    n.NonVoter,
		Services:    n.Services,
		Storage:     n.Storage,
		State:       n.State,
		Intent:      n.Intent,
		Impairment:  n.Impairment,
	}
}

// Public returns what applications see of the rebalance, or nil if r is nil.
func (r *Rebalance) Public() *public.Rebalance {
	if r == nil {
		return nil
	}
	return &public.Rebalance{Trigger: r.Trigger, Moves: r.Moves, Copies: r.Copies, Aborted: r.Aborted, Done: r.Done}
}

// PublicNodes returns what applications see of the nodes, or nil if there are none.
func PublicNodes(nodes []Node) []public.Node {
	var result []public.Node
	for i := range nodes {
		result = append(result, *nodes[i].Public())
	}
	return result
}

// Public returns what applications see of p, or nil if p is nil.
func (p *Partition) Public() *public.Partition {
	if p == nil {
		return nil
	}
	result := &public.Partition{
		ID:       p.ID,
		Index:    p.Index,
		Epoch:    p.Epoch,
		Primary:  p.Primary,
		Replicas: make([]public.Replica, len(p.Replicas)),
		Losses:   p.Losses,
		Version:  p.Version,
	}
	for i := range p.Replicas {
		r := &p.Replicas[i]
		result.Replicas[i] = public.Replica{
			Node: r.Node, State: r.State, Session: r.Session, Problem: r.Problem, Pin: r.Pin,
		}
	}
	if m := p.Move; m != nil {
		result.Move = &public.Move{From: m.From, To: m.To, RoleOnly: m.RoleOnly, Stage: m.Stage, Reason: m.Reason}
	}
	return result
}
