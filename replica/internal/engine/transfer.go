package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Transfers before an election
//
// An offline partition can need its newest tables on another replica before it elects that one; package fsm explains
// why. The sender repeats its attempts for as long as the topology names the transfer. It needs no acknowledgements,
// because the receiver reports its new position to the cluster.
//
//  1. Usually the receiver lacks only the writes that were in flight. The sender appends this tail to the receiver's
//     log as a primary would, but commits nothing.
//  2. If the logs differ by more, or the tail does not arrive, the sender sends a snapshot. A snapshot has only applied
//     entries, so the sender first commits its whole log, as it would if it became the primary. After a failed
//     snapshot it returns to step 1.
//
// Invariants:
//
//   - Both replicas have sessions that no primary has seen. They accept nothing from an earlier primary, and
//     acknowledge nothing to it.
//   - Neither serves stale reads, because an operator can still promote a replica that lacks the entries of step 2.
//     The sender then conflicts with the new primary, and receives a snapshot.

// maxTailAttempts is how often the sender tries step 1. A receiver with a full log can take only a snapshot.
const maxTailAttempts = 8

// transferState is the state of the sender.
type transferState struct {
	// The next attempt does not start before the uptime retryAt.
	retryAt      time.Duration
	tailAttempts int
	// sent is the position after which the next message of the tail starts, or nil if none is due.
	sent *replog.Position
	// snapshot is in flight, or nil.
	snapshot *OutgoingSnapshot
}

// pendingTransfer returns the transfer that a partition waits for, or the zero value.
func (e *Engine) pendingTransfer(p *partition) fsm.TableTransfer {
	if e.topology == nil || e.nextTopology != nil {
		return fsm.TableTransfer{}
	}
	return fsm.PendingTableTransfer(e.topology, e.topology.Partitions[p.index])
}

// continueTransfer starts the next attempt, if this replica is the sender of a transfer.
func (e *Engine) continueTransfer(p *partition) {
	transfer := e.pendingTransfer(p)
	if transfer.From != e.config.NodeID || p.state != partitionActive {
		p.transfer = transferState{}
		return
	}
	if p.transfer.snapshot != nil || e.uptime < p.transfer.retryAt {
		return
	}
	target := e.topology.Partitions[p.index].Replica(transfer.To)
	end := replog.Position{Epoch: target.TablePosition.Epoch, Index: target.TablePosition.Sequence}
	lacksOnlyTail := p.log().Has(end) && p.log().Bytes(end.Index, p.lastIndex()) <= e.config.maxProposedBytes()
	if lacksOnlyTail && p.transfer.tailAttempts < maxTailAttempts {
		p.transfer.tailAttempts++
		p.transfer.retryAt = e.uptime + snapshotRetryInterval
		p.transfer.sent = &end
		e.scheduleMessage(p, transfer.To)
		return
	}

	p.replica.CommitAll()
	e.scheduleWork(p)
	if p.applied.Index < p.lastIndex() || !e.prepareSnapshot(p) {
		return
	}
	p.transfer.snapshot = &OutgoingSnapshot{
		SnapshotHeader: e.snapshotHeader(p, e.session(target)),
		Node:           transfer.To,
	}
	e.effects.Snapshots = append(e.effects.Snapshots, p.transfer.snapshot)
}

// appendTailMessage appends the next message of the tail to b, if one is due for the peer.
func (e *Engine) appendTailMessage(b []byte, p *partition, peer *peer) []byte {
	sent := p.transfer.sent
	if sent == nil || e.pendingTransfer(p).To != peer.id || !p.log().Has(*sent) {
		return b
	}
	assignment := e.topology.Partitions[p.index]
	message := replog.Append{
		Epoch: assignment.Epoch, Session: e.session(assignment.Replica(peer.id)),
		Prev: *sent, Entries: p.log().Entries(sent.Index, p.lastIndex(), e.config.quantumBytes()),
	}
	p.transfer.sent = nil
	if through := sent.Index + uint64(len(message.Entries)); through < p.lastIndex() {
		p.transfer.sent = new(p.log().At(through))
		peer.pending.push(p.index)
	}
	return message.AppendTo(appendMessageHeader(b, p, messageAppend))
}

// acceptsTransfer reports whether a snapshot advances the receiver of a transfer. It may be from an earlier epoch.
func (e *Engine) acceptsTransfer(p *partition, s *IncomingSnapshot) bool {
	return e.pendingTransfer(p).To == e.config.NodeID && s.Session == p.replica.Session() &&
		s.state.Compare(p.log().Last()) > 0
}
