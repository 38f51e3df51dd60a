package engine

import (
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Repair
//
// A complete snapshot needs a source that is intact everywhere, and there may be none. A damaged replica therefore
// replaces only its damaged spans, one piece at a time. Any replica can be the source, whatever the roles of the two:
//
//  1. requestCopy sends the damaged spans to one other replica after the other.
//  2. The source responds with the first piece that it can read, and with its position in the log.
//  3. The replica waits until it has applied that position. It then applies its later entries to the piece, and
//     has the driver install the result as a Patch. It applies no entries during the install.
//
// Invariants:
//
//   - A patch is the exact content of its span at the replica's applied position. Two logs that share a position
//     share all earlier entries, so this holds for a response of any age, epoch or session. A crash therefore leaves
//     a consistent replica at any time.
//   - A repair deletes nothing in advance, and changes no key outside the damaged spans.
//
// A source that is behind the replica's retained log cannot help until it has caught up.

const (
	// copyTimeout is how long a replica waits for a response, and then for the position of that response.
	copyTimeout = 2 * time.Second
	// The pause after a round without progress doubles from TickInterval, at most maxRepairDoublings times.
	maxRepairDoublings = 6
	// conclusiveRounds is the number of failed rounds after which reads get StatusDamaged. One is not enough,
	// because a source may find its own damage only when it reads the piece.
	conclusiveRounds = 3
	// patchRetryInterval is the pause after storage has refused a patch.
	patchRetryInterval = time.Second
	// maxRepairs is the number of replicas that may wait for a piece or hold one. It limits the memory for pieces.
	maxRepairs = 16
	// maxRequestedSpans limits the size of a request.
	maxRequestedSpans = 256
)

// repairState is the progress of one replica's repair.
type repairState struct {
	// source is the node that was asked for a piece, or "". piece is a response that waits for its install, or nil.
	source string
	piece  *spanCopy
	// deadline ends the wait for either. Otherwise it is the earliest time of the next request.
	deadline uptime.Time
	// nextSource is an index into repairSources.
	nextSource int
	// failedRounds counts how often all sources have failed since the last progress.
	failedRounds int
}

func (r *repairState) isWaiting() bool { return r.source != "" || r.piece != nil }

func (r *repairState) resetBackoff() {
	r.failedRounds = 0
	if !r.isWaiting() {
		r.deadline = 0
	}
}

// repairLogBytes is how much trimLogs may keep beyond its budget for all running repairs. Without it, a busy
// partition could trim the entries that each piece needs before the piece arrives.
func (c *Config) repairLogBytes() int { return max(c.RetainBytes/2, c.maxProposedBytes()) }

func (e *Engine) retainsForRepair(p *partition) bool {
	return p.repair.isWaiting() || (e.needsRepair(p) && !e.hasLostSpans(p))
}

// repairMessage is an encoded message that waits for the next packet to a peer.
type repairMessage struct {
	partition int
	kind      byte
	body      []byte
}

// continueRepairs advances all repairs of the node.
func (e *Engine) continueRepairs() {
	waiting := 0
	var due []*partition
	for _, p := range e.partitions {
		if p == nil {
			continue
		}
		e.continueRepair(p)
		if p.repair.isWaiting() {
			waiting++
		} else if e.isCopyDue(p) {
			due = append(due, p)
		}
	}
	for _, p := range due[:min(len(due), max(maxRepairs-waiting, 0))] {
		e.requestCopy(p)
	}
	e.clearUnassignedDamage()
}

// continueRepair installs the replica's next patch if that is possible, and gives up on a source that has not helped.
func (e *Engine) continueRepair(p *partition) {
	repair := &p.repair
	piece := repair.piece
	canInstall := e.canPatch() && p.state == partitionActive && !p.applying
	switch {
	case canInstall && e.isDiscardDue(p):
		e.startPatch(&Patch{Span: e.damagedSpans(p)[0], Discard: true, partition: p})
	case piece == nil || p.applied.Index < piece.latest.Index:
		if repair.isWaiting() && e.clock.Now() >= repair.deadline {
			e.skipSource(p)
		}
	case !p.log().Has(piece.earliest) || !p.log().Has(piece.latest) || !e.damagedSpans(p).Covers(piece.span),
		e.undoesDiscard(p, piece):
		e.skipSource(p)
	case canInstall:
		*repair = repairState{nextSource: repair.nextSource}
		entries := p.log().Entries(piece.earliest.Index, p.applied.Index, math.MaxInt)
		e.startPatch(&Patch{Span: piece.span, partition: p, items: piece.items, entries: entries})
	}
}

// isCopyDue reports whether a replica should request a piece. It waits for its flag in the topology, so that
// operators learn of all damage.
func (e *Engine) isCopyDue(p *partition) bool {
	if !e.needsRepair(p) || p.state != partitionActive || p.applied.IsReplaying() || e.clock.Now() < p.repair.deadline {
		return false
	}
	own := e.ownReplica(p.index)
	return own != nil && own.Damaged() && !e.isPatching(p)
}

// repairSources returns the other active nodes that have a replica of a partition.
func (e *Engine) repairSources(p *partition) []string {
	var nodes []string
	for _, r := range e.topology.Partitions[p.index].Replicas {
		if r.Node != e.config.NodeID && e.topology.Active(r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// requestCopy asks the next source for a piece. After the last source, it backs off.
func (e *Engine) requestCopy(p *partition) {
	repair := &p.repair
	sources := e.repairSources(p)
	if repair.nextSource >= len(sources) {
		repair.nextSource = 0
		repair.deadline = e.clock.Now() + TickInterval<<min(repair.failedRounds, maxRepairDoublings)
		repair.failedRounds++
		return
	}
	repair.source = sources[repair.nextSource]
	repair.deadline = e.clock.Now() + copyTimeout
	spans := e.damagedSpans(p)
	// Each round starts at another span, so that lost spans do not hide the others.
	batches := slices.Collect(slices.Chunk(spans, maxRequestedSpans))
	body := batches[repair.failedRounds%len(batches)].AppendTo(nil)
	e.sendRepairMessage(repair.source, repairMessage{partition: p.index, kind: messageCopyRequest, body: body})
}

func (e *Engine) skipSource(p *partition) {
	p.repair = repairState{nextSource: p.repair.nextSource + 1, failedRounds: p.repair.failedRounds}
}

// sendRepairMessage queues a message. It replaces an unsent one of the same kind and partition.
func (e *Engine) sendRepairMessage(node string, message repairMessage) {
	peer := e.peer(node)
	peer.repairMessages = slices.DeleteFunc(peer.repairMessages, func(old repairMessage) bool {
		return old.partition == message.partition && old.kind == message.kind
	})
	peer.repairMessages = append(peer.repairMessages, message)
	e.wakePeer(peer)
}

// appendRepairMessage appends the oldest queued message to b. A piece can fill a packet, so it alternates with the
// entries that commits wait for.
func (peer *peer) appendRepairMessage(b []byte) []byte {
	yields := peer.sentRepairLast && peer.pending.Len() > 0
	peer.sentRepairLast = len(peer.repairMessages) > 0 && !yields
	if !peer.sentRepairLast {
		return b
	}
	message := peer.repairMessages[0]
	peer.repairMessages = slices.Delete(peer.repairMessages, 0, 1)
	b = append(wire.AppendInt(b, message.partition), message.kind)
	return append(b, message.body...)
}

// handleCopyRequest starts to read the first piece of the wanted spans that is not known to be damaged.
func (e *Engine) handleCopyRequest(p *partition, node string, wanted format.SpanSet) {
	readable := wanted.Within(e.layout.Span(p.index)).Without(e.damagedSpans(p)...)
	if len(readable) == 0 || p.applied.IsReplaying() {
		e.sendCopy(p, node, &spanCopy{})
		return
	}
	piece := spanCopy{span: readable[0], earliest: p.applied.Position}
	lookup := &copyLookup{spanCopy: piece, node: node, maxBytes: e.config.quantumBytes(), installs: p.installs}
	e.startLookup(p, &Lookup{copy: lookup})
}

func (e *Engine) finishCopyLookup(p *partition, l *Lookup) {
	piece := &l.copy.spanCopy
	// The lookup may have seen a drop, a snapshot, or the entries of another child of a split.
	wasReplaced := p.state != partitionActive || p.installs != l.copy.installs
	wasSplit := !format.SpanSet{e.layout.Span(p.index)}.Covers(piece.span)
	if len(e.damagedSpans(p).Within(piece.span)) > 0 || l.damage != nil || wasReplaced || wasSplit {
		e.sendCopy(p, l.copy.node, &spanCopy{})
		return
	}
	piece.latest = p.log().At(p.applicableIndex())
	e.sendCopy(p, l.copy.node, piece)
}

func (e *Engine) sendCopy(p *partition, node string, piece *spanCopy) {
	e.sendRepairMessage(node, repairMessage{partition: p.index, kind: messageCopy, body: piece.appendTo(nil)})
}

// handleCopy handles a source's response. It accepts a piece after its timeout too, because the link may be slow.
func (e *Engine) handleCopy(p *partition, node string, piece *spanCopy) {
	switch {
	case p.repair.piece != nil:
	case !piece.span.IsEmpty():
		if e.isInSync(p, node) {
			// The span is not lost, even if this piece is too old for the log.
			p.repair.failedRounds = 0
		}
		p.repair.piece = piece
		p.repair.deadline = e.clock.Now() + copyTimeout
		e.continueRepair(p)
	case node == p.repair.source:
		e.skipSource(p)
	}
}

func (e *Engine) isInSync(p *partition, node string) bool {
	if e.ownReplica(p.index) == nil {
		return false
	}
	r := e.topology.Partitions[p.index].Replica(node)
	return r != nil && r.State == topology.ReplicaInSync
}

// clearUnassignedDamage replaces the unreadable spans that belong to no replica, because they block compactions.
//
// It leaves a span alone while part of it belongs to a replica. Storage gives up a whole damaged range to replace any
// part of it. That range may be the last copy, and its read error may be temporary.
func (e *Engine) clearUnassignedDamage() {
	if len(e.damage.unreadable) == 0 || !e.canPatch() {
		return
	}
	unassigned := slices.DeleteFunc(slices.Clone(e.damage.unreadable), e.overlapsReplica)
	assigned := e.damage.unreadable.Without(unassigned...)
	for index, p := range e.partitions {
		span := e.layout.Span(index)
		if p == nil && len(unassigned.Within(span)) > 0 && len(assigned.Within(span)) == 0 {
			e.dropSpan(index)
		}
	}
	for _, gap := range e.layout.Gaps() {
		if damaged := unassigned.Within(gap); len(damaged) > 0 {
			e.startPatch(&Patch{Span: damaged[0]})
			return
		}
	}
}

// overlapsReplica reports whether a span has keys of a local replica that the node keeps.
func (e *Engine) overlapsReplica(span kv.Span) bool {
	return slices.ContainsFunc(e.partitions, func(p *partition) bool {
		return p != nil && p.state != partitionDropping && !span.Intersect(e.layout.Span(p.index)).IsEmpty()
	})
}

// canPatch reports whether a patch may start. Only one is in flight, and none during a change of the layout.
func (e *Engine) canPatch() bool {
	return e.storage.patch == nil && e.topology != nil && e.nextTopology == nil && e.clock.Now() >= e.storage.nextPatch
}

func (e *Engine) startPatch(patch *Patch) {
	patch.layout = e.layout
	if p := patch.partition; p != nil {
		p.applying = true
		patch.state = p.applied
	}
	e.storage.patch = patch
	e.effects.Patch = patch
}

// PatchDone reports the outcome of Effects.Patch. If the patch is not installed, its span must be unchanged.
func (e *Engine) PatchDone(installed bool) {
	patch := e.storage.patch
	e.storage.patch = nil
	if installed {
		e.clearDamage(patch.Span)
	} else {
		e.storage.nextPatch = e.clock.Now() + patchRetryInterval
	}
	if p := patch.partition; p != nil {
		p.discardRows()
		p.finishApplying()
		e.scheduleWork(p)
	}
	e.resumeWaitingWork()
	e.continueRepairs()
}
