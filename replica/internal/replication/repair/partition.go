package repair

import (
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// pieceTimeout is how long a replica waits for a response, and then for the position of that response.
	pieceTimeout = 2 * time.Second
	// The pause after a round without progress doubles from uptime.TickInterval, at most maxRepairDoublings times.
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

// Replica is what a repair needs to know about the local replica of its partition.
type Replica interface {
	// Log returns the entries in memory.
	Log() *replog.Log
	// Applied returns the state that storage has reported, and Applicable the last index that it may be applying.
	Applied() *format.AppliedState
	Applicable() uint64
	// IsActive reports false while a snapshot replaces the data, and while IsDropping reports that it is being deleted.
	IsActive() bool
	IsDropping() bool
	// IsApplying reports whether a storage batch or a patch of the replica is in flight.
	IsApplying() bool
	// IsOpenPrimary reports whether this node is the primary, and has applied all entries of earlier epochs.
	IsOpenPrimary() bool
	// Installs counts the snapshots that have replaced the data.
	Installs() uint64
}

// Partition is the repair of one local replica, and its part in the repairs of others.
type Partition struct {
	repairer *Repairer
	index    int
	replica  Replica

	// source is the node that was asked for a piece, or "". piece is a response that waits for its install, or nil.
	source string
	piece  *Piece
	// deadline ends the wait for either. Otherwise it is the earliest time of the next request.
	deadline uptime.Time
	// nextSource is an index into the result of sources.
	nextSource int
	// failedRounds counts how often all sources have failed since the last progress.
	failedRounds int
}

// Add reports that the node has a new replica of a partition.
func (r *Repairer) Add(index int, replica Replica) *Partition {
	if index >= len(r.partitions) {
		r.partitions = append(r.partitions, make([]*Partition, index+1-len(r.partitions))...)
	}
	r.partitions[index] = &Partition{repairer: r, index: index, replica: replica}
	return r.partitions[index]
}

// Remove reports that the replica is deleted.
func (p *Partition) Remove() { p.repairer.partitions[p.index] = nil }

func (p *Partition) now() uptime.Time { return p.repairer.env.Clock.Now() }
func (p *Partition) span() kv.Span    { return p.repairer.env.Layout().Span(p.index) }

// overlaps reports whether a set has keys of the partition. It is cheap for an empty set.
func (p *Partition) overlaps(set format.SpanSet) bool {
	return len(set) > 0 && len(set.Within(p.span())) > 0
}

// IsDiverged reports whether some of the replica's keys may have wrong values.
func (p *Partition) IsDiverged() bool { return p.overlaps(p.repairer.diverged) }

// NeedsRepair reports whether the replica has unreadable or diverged keys.
func (p *Partition) NeedsRepair() bool { return p.overlaps(p.repairer.unreadable) || p.IsDiverged() }

// IsDamaged is like NeedsRepair, but is also true while the driver still looks for suspected damage.
func (p *Partition) IsDamaged() bool { return p.NeedsRepair() || p.overlaps(p.repairer.unverified) }

// DamagedSpans returns the keys that the replica must replace.
func (p *Partition) DamagedSpans() format.SpanSet {
	return p.repairer.unreadable.With(p.repairer.diverged...).Within(p.span())
}

// IsPatching reports whether a patch of the replica is in flight.
func (p *Partition) IsPatching() bool {
	return p.repairer.patch != nil && p.repairer.patch.partition == p
}

// NeedsLog reports whether the replica should keep its applied entries, because a piece may need them.
func (p *Partition) NeedsLog() bool { return p.isWaiting() || (p.NeedsRepair() && !p.hasLostSpans()) }

func (p *Partition) isWaiting() bool { return p.source != "" || p.piece != nil }

func (p *Partition) stopWaiting() {
	p.source = ""
	p.piece = nil
	p.deadline = 0
}

func (p *Partition) resetBackoff() {
	p.failedRounds = 0
	if !p.isWaiting() {
		p.deadline = 0
	}
}

// Continue advances all repairs of the node. Call it every uptime.TickInterval, and after PatchDone.
func (r *Repairer) Continue() {
	isDamaged := len(r.unreadable) > 0 || len(r.diverged) > 0
	if !isDamaged && !r.mayBeWaiting {
		return
	}
	waiting := 0
	var due []*Partition
	for _, p := range r.partitions {
		if p == nil {
			continue
		}
		p.Continue()
		if p.isWaiting() {
			waiting++
		} else if p.isRequestDue() {
			due = append(due, p)
		}
	}
	for _, p := range due[:min(len(due), max(maxRepairs-waiting, 0))] {
		p.requestPiece()
	}
	r.mayBeWaiting = isDamaged || waiting > 0
	r.clearUnassignedDamage()
}

// Continue installs the replica's next patch if that is possible, and gives up on a source that has not helped. Call it
// after the replica has applied entries.
func (p *Partition) Continue() {
	r, piece, log, applied := p.repairer, p.piece, p.replica.Log(), p.replica.Applied()
	switch {
	case p.isDiscardDue() && p.canInstall():
		r.startPatch(&Patch{Span: p.DamagedSpans()[0], Discard: true, partition: p})
	case piece == nil || applied.Index < piece.latest.Index:
		if p.isWaiting() && p.now() >= p.deadline {
			p.skipSource()
		}
	case !log.Has(piece.earliest) || !log.Has(piece.latest) || !p.DamagedSpans().Covers(piece.span),
		p.undoesDiscard(piece):
		p.skipSource()
	case p.canInstall():
		p.stopWaiting()
		p.failedRounds = 0
		entries := log.Entries(piece.earliest.Index, applied.Index, math.MaxInt)
		r.startPatch(&Patch{Span: piece.span, partition: p, items: piece.items, entries: entries})
	}
}

func (p *Partition) canInstall() bool {
	return p.repairer.canPatch() && p.replica.IsActive() && !p.replica.IsApplying()
}

// isRequestDue reports whether the replica should request a piece. It waits for its mark in the topology, so that
// operators learn of all damage.
func (p *Partition) isRequestDue() bool {
	if !p.NeedsRepair() || !p.replica.IsActive() || p.replica.Applied().IsReplaying() || p.now() < p.deadline {
		return false
	}
	own := p.repairer.ownReplica(p.index)
	return own != nil && own.HasBadData() && !p.IsPatching()
}

// sources returns the other active nodes that have a replica of the partition.
func (p *Partition) sources() []string {
	t := p.repairer.env.Topology()
	var nodes []string
	for _, r := range t.Partitions[p.index].Replicas {
		if r.Node != p.repairer.config.NodeID && t.Active(r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// requestPiece asks the next source for a piece. After the last source, it backs off.
func (p *Partition) requestPiece() {
	sources := p.sources()
	if p.nextSource >= len(sources) {
		p.nextSource = 0
		p.deadline = p.now() + uptime.TickInterval<<min(p.failedRounds, maxRepairDoublings)
		p.failedRounds++
		return
	}
	p.source = sources[p.nextSource]
	p.deadline = p.now() + pieceTimeout
	// Each round starts at another span, so that lost spans do not hide the others.
	batches := slices.Collect(slices.Chunk(p.DamagedSpans(), maxRequestedSpans))
	p.repairer.env.SendRequest(p.index, p.source, batches[p.failedRounds%len(batches)])
}

func (p *Partition) skipSource() {
	p.stopWaiting()
	p.nextSource++
}

// HandlePiece handles a source's response. It accepts a piece after its timeout too, because the link may be slow.
func (p *Partition) HandlePiece(node string, piece *Piece) {
	switch {
	case p.piece != nil:
	case !piece.span.IsEmpty():
		if p.isInSync(node) {
			// The span is not lost, even if this piece is too old for the log.
			p.failedRounds = 0
		}
		p.piece = piece
		p.deadline = p.now() + pieceTimeout
		p.Continue()
	case node == p.source:
		p.skipSource()
	}
}

func (p *Partition) isInSync(node string) bool {
	if p.repairer.ownReplica(p.index) == nil {
		return false
	}
	r := p.repairer.env.Topology().Partitions[p.index].Replica(node)
	return r != nil && r.State == topology.ReplicaInSync
}
