package repair

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// Config holds the parameters of a Repairer.
type Config struct {
	// NodeID is the ID of this node in the topology.
	NodeID string
	// PieceBytes is the size at which a piece for another node is complete.
	PieceBytes int
}

// Cluster is the node's view of the cluster.
type Cluster interface {
	// Topology returns the last applied topology, or nil.
	Topology() *topology.Topology
	// Layout returns the layout of storage.
	Layout() format.Layout
	// IsSplitting reports whether a later topology waits for a change of the layout.
	IsSplitting() bool
}

// Env connects a Repairer to its node.
type Env struct {
	Cluster
	// Clock measures all times.
	Clock *uptime.Clock
	// SendRequest and SendPiece queue a message for the partition's replica on a node. It may be lost.
	SendRequest func(partition int, node string, wanted format.SpanSet)
	SendPiece   func(partition int, node string, piece *Piece)
	// StartRead, StartPatch and StartVerification pass work to the driver. After StartPatch, the replica of the patch
	// must apply no entries until Repairer.PatchDone.
	StartRead         func(*Read)
	StartPatch        func(*Patch)
	StartVerification func(kv.Span)
	// DropSpan deletes the keys of a partition that has no local replica. It may call Repairer.Add.
	DropSpan func(partition int)
	// DamageChanged reports that Repairer.Reports or Repairer.Diverged may have a new result.
	DamageChanged func()
}

// Repairer has the damage of one node. That consists of spans of keys, so a split does not change it.
type Repairer struct {
	config Config
	env    Env
	// unreadable are the keys for which storage returns an error. diverged are those that may have wrong values.
	unreadable, diverged format.SpanSet
	// unverified are the spans that the driver is reading for Env.StartVerification.
	unverified format.SpanSet
	// partitions has the local replicas by index. It may be shorter than the layout.
	partitions []*Partition
	// patch is in flight, or nil. No patch starts before nextPatch.
	patch     *Patch
	nextPatch uptime.Time
	// mayBeWaiting is false if no replica waits for a piece or holds one.
	mayBeWaiting bool
}

// New returns the repairer of a node without replicas and without damage.
func New(config Config, env Env) *Repairer { return &Repairer{config: config, env: env} }

func (r *Repairer) partition(index int) *Partition {
	if index < 0 || index >= len(r.partitions) {
		return nil
	}
	return r.partitions[index]
}

// SetDamage replaces the spans that storage cannot read. They may overlap. The repairer keeps their keys.
func (r *Repairer) SetDamage(spans []kv.Span) {
	next := format.NewSpanSet(spans...)
	added, removed := next.Without(r.unreadable...), r.unreadable.Without(next...)
	if len(added) == 0 && len(removed) == 0 {
		return
	}
	r.unreadable = next
	r.expedite(added)
}

// ReportDamage adds spans to those of SetDamage.
func (r *Repairer) ReportDamage(spans ...kv.Span) { r.SetDamage(r.unreadable.With(spans...)) }

// ReportDiverged declares that a span of one local replica has wrong data. The replica serves no reads until it has
// replaced the span. The repairer keeps the span's keys.
func (r *Repairer) ReportDiverged(span kv.Span) {
	r.diverged = r.diverged.With(span)
	r.expedite(format.SpanSet{span})
}

// expedite ends the backoff of the replicas with new damage.
func (r *Repairer) expedite(added format.SpanSet) {
	r.env.DamageChanged()
	for _, p := range r.partitions {
		if p != nil && p.overlaps(added) {
			p.resetBackoff()
		}
	}
}

// Replaced reports that storage has replaced or deleted a span, which ends its damage.
func (r *Repairer) Replaced(span kv.Span) {
	if len(r.unreadable) > 0 || len(r.diverged) > 0 {
		r.unreadable = r.unreadable.Without(span)
		r.diverged = r.diverged.Without(span)
		r.env.DamageChanged()
	}
}

// IsUnreadable reports whether storage cannot read a key.
func (r *Repairer) IsUnreadable(key []byte) bool { return r.unreadable.Covers(kv.KeySpan(key)) }

// Diverged returns the spans that are known to have wrong data. The caller must not modify them.
func (r *Repairer) Diverged() format.SpanSet { return r.diverged }

// RestoreDiverged resumes the repairs of an earlier process. It ignores the spans of dropped replicas.
func (r *Repairer) RestoreDiverged(saved format.SpanSet) {
	for _, p := range r.partitions {
		if p != nil {
			r.diverged = r.diverged.With(saved.Within(p.span())...)
		}
	}
}

// IsDamaged reports whether the node has a damaged replica of a partition.
func (r *Repairer) IsDamaged(index int) bool {
	p := r.partition(index)
	return p != nil && p.IsDamaged()
}

// Reports returns, by partition, whether the replica is damaged, wherever the topology says the opposite. The driver
// must commit these values.
func (r *Repairer) Reports() map[int]bool {
	reports := make(map[int]bool)
	for index := range r.env.Layout().Partitions {
		if own := r.ownReplica(index); own != nil && own.HasBadData() != r.IsDamaged(index) {
			reports[index] = !own.HasBadData()
		}
	}
	return reports
}

// ownReplica returns this node's replica in the topology. It returns nil if there is none, and during a split.
func (r *Repairer) ownReplica(index int) *topology.Replica {
	if r.env.Topology() == nil || r.env.IsSplitting() {
		return nil
	}
	return r.env.Topology().Partitions[index].Replica(r.config.NodeID)
}

// VerifyMarkedReplicas looks for the damage that an earlier process has reported. Call it after the first topology.
func (r *Repairer) VerifyMarkedReplicas() {
	for index := range r.env.Layout().Partitions {
		if own := r.ownReplica(index); own != nil && own.HasBadData() {
			r.startVerification(index)
		}
	}
}

func (r *Repairer) startVerification(index int) {
	span := r.env.Layout().Span(index)
	r.unverified = r.unverified.With(span)
	r.env.StartVerification(span)
}

// Verified reports that the driver has read a span for Env.StartVerification, and has reported its damage.
func (r *Repairer) Verified(span kv.Span) {
	r.unverified = r.unverified.Without(span)
	r.env.DamageChanged()
}

// clearUnassignedDamage replaces the unreadable spans that belong to no replica, because they block compactions.
//
// It leaves a span alone while part of it belongs to a replica. Storage gives up a whole damaged range to replace any
// part of it. That range may be the last copy, and its read error may be temporary.
func (r *Repairer) clearUnassignedDamage() {
	if len(r.unreadable) == 0 || !r.canPatch() {
		return
	}
	layout := r.env.Layout()
	unassigned := slices.DeleteFunc(slices.Clone(r.unreadable), r.overlapsReplica)
	assigned := r.unreadable.Without(unassigned...)
	for index := range layout.Partitions {
		span := layout.Span(index)
		if r.partition(index) == nil && len(unassigned.Within(span)) > 0 && len(assigned.Within(span)) == 0 {
			r.env.DropSpan(index)
		}
	}
	for _, gap := range layout.Gaps() {
		if damaged := unassigned.Within(gap); len(damaged) > 0 {
			r.startPatch(&Patch{Span: damaged[0]})
			return
		}
	}
}

// overlapsReplica reports whether a span has keys of a local replica that the node keeps.
func (r *Repairer) overlapsReplica(span kv.Span) bool {
	return slices.ContainsFunc(r.partitions, func(p *Partition) bool {
		return p != nil && !p.replica.IsDropping() && !span.Intersect(p.span()).IsEmpty()
	})
}
