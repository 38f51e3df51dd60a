package engine

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Damage
//
// A replica is damaged if storage cannot read some of its keys, or if it has diverged from the other replicas. Entries
// are blind writes, so a damaged replica still follows the log. Its other keys stay current, and can repair a replica
// that is damaged elsewhere.
//
//  1. The driver reports the damage. The replica refuses stale reads, and delays its snapshots.
//  2. DamageReports has the driver set topology.Replica.Damaged. The cluster removes the replica from the in-sync set
//     if the others suffice. Until then, a primary serves the keys that it can read.
//  3. The replica replaces the damaged spans; see repair.go.
//  4. DamageReports has the driver clear the flag, and the primary promotes the replica like any learner.
//
// Invariant: no response depends on a failed read, or on a read of a replica that is known to have diverged.
//
// A restart forgets the unreadable spans, so the engine has the driver read a flagged replica again. That does not
// find a divergence, so the checkpoint keeps the diverged spans.

// damageState is the node's knowledge of damage. It consists of spans, so a split does not change it.
type damageState struct {
	// unreadable are the keys for which storage returns an error. diverged are those that may have wrong values.
	unreadable, diverged format.SpanSet
	// unverified are the spans of Effects.Verifications that are in flight.
	unverified format.SpanSet
}

// SetDamage replaces the spans that storage cannot read. They may overlap. The engine keeps their keys.
func (e *Engine) SetDamage(spans []kv.Span) {
	next := format.NewSpanSet(spans...)
	added, removed := next.Without(e.damage.unreadable...), e.damage.unreadable.Without(next...)
	if len(added) == 0 && len(removed) == 0 {
		return
	}
	e.damage.unreadable = next
	e.expediteRepairs(added)
}

// ReportDamage adds a span to those of SetDamage.
func (e *Engine) ReportDamage(span kv.Span) { e.SetDamage(e.damage.unreadable.With(span)) }

// ReportDiverged declares that a span of one local replica has wrong data. The replica serves no reads until it has
// replaced the span. The engine keeps the span's keys.
func (e *Engine) ReportDiverged(span kv.Span) {
	e.damage.diverged = e.damage.diverged.With(span)
	e.expediteRepairs(format.SpanSet{span})
}

// expediteRepairs ends the backoff of the replicas with new damage.
func (e *Engine) expediteRepairs(added format.SpanSet) {
	e.effects.StateChanged = true
	for _, p := range e.partitions {
		if p != nil && e.affects(added, p) {
			p.repair.resetBackoff()
		}
	}
}

// Verified reports that the driver has read an element of Effects.Verifications, and has reported its damage.
func (e *Engine) Verified(span kv.Span) {
	e.damage.unverified = e.damage.unverified.Without(span)
	e.effects.StateChanged = true
}

// IsDamaged reports whether the node has a damaged replica of a partition.
func (e *Engine) IsDamaged(index int) bool {
	p := e.partition(index)
	return p != nil && (e.needsRepair(p) || e.affects(e.damage.unverified, p))
}

// DamageReports returns the values of topology.Replica.Damaged that the driver must change for this node, by
// partition. Effects.StateChanged signals a new result.
func (e *Engine) DamageReports() map[int]bool {
	reports := make(map[int]bool)
	for index := range e.partitions {
		if own := e.ownReplica(index); own != nil && own.Damaged() != e.IsDamaged(index) {
			reports[index] = !own.Damaged()
		}
	}
	return reports
}

// ownReplica returns this node's replica in the topology. It returns nil if there is none, and during a split.
func (e *Engine) ownReplica(index int) *topology.Replica {
	if e.topology == nil || e.nextTopology != nil {
		return nil
	}
	return e.topology.Partitions[index].Replica(e.config.NodeID)
}

// affects reports whether a set has keys of a partition. It is cheap for an empty set.
func (e *Engine) affects(set format.SpanSet, p *partition) bool {
	return len(set) > 0 && len(set.Within(e.layout.Span(p.index))) > 0
}

func (e *Engine) isDiverged(p *partition) bool { return e.affects(e.damage.diverged, p) }

func (e *Engine) needsRepair(p *partition) bool {
	return e.affects(e.damage.unreadable, p) || e.isDiverged(p)
}

// damagedSpans returns the keys that a replica must replace.
func (e *Engine) damagedSpans(p *partition) format.SpanSet {
	return e.damage.unreadable.With(e.damage.diverged...).Within(e.layout.Span(p.index))
}

// clearDamage records that storage has replaced a span.
func (e *Engine) clearDamage(span kv.Span) {
	if len(e.damage.unreadable) > 0 || len(e.damage.diverged) > 0 {
		e.damage.unreadable = e.damage.unreadable.Without(span)
		e.damage.diverged = e.damage.diverged.Without(span)
		e.effects.StateChanged = true
	}
}

// verifyFlaggedReplicas looks for the damage that an earlier process has reported.
func (e *Engine) verifyFlaggedReplicas() {
	for index := range e.partitions {
		if own := e.ownReplica(index); own != nil && own.Damaged() {
			e.startVerification(index)
		}
	}
}

func (e *Engine) startVerification(index int) {
	span := e.layout.Span(index)
	e.damage.unverified = e.damage.unverified.With(span)
	e.effects.Verifications = append(e.effects.Verifications, span)
}

// hasIntactPeer reports whether a replica on another node can serve all keys of a partition.
func (e *Engine) hasIntactPeer(p *partition) bool {
	return slices.ContainsFunc(e.topology.Partitions[p.index].Replicas, func(r topology.Replica) bool {
		return r.Node != e.config.NodeID && fsm.CanServeAllKeys(e.topology, &r)
	})
}

// failDamaged fails an operation that needs damaged keys. The sender retries while another replica may have them.
func (e *Engine) failDamaged(op *Operation) {
	p := op.partition
	message := fmt.Sprintf("the replica of %s on node %s is damaged", topology.PartitionID(p.index), e.config.NodeID)
	mayBeRepaired := p.repair.failedRounds < conclusiveRounds && len(e.repairSources(p)) > 0
	if mayBeRepaired || e.hasIntactPeer(p) {
		e.fail(op, protocol.StatusRedirect, message)
		return
	}
	e.fail(op, protocol.StatusDamaged, message+", and no reachable replica has an intact copy: "+
		"start the nodes that are down, or accept the loss with clusterkit promote and restore a backup")
}

// finishDamagedLookup ends a lookup of the primary whose result is unusable.
func (e *Engine) finishDamagedLookup(l *Lookup) {
	switch {
	case l.op == nil:
		expiry := &l.primary.expiry[l.sweep.from.Clock()]
		expiry.running = false
		expiry.retryAt = e.clock.Now() + sweepRetryInterval
	case l.op.state != operationDone && e.requireServing(l.op):
		e.failDamaged(l.op)
	}
}
