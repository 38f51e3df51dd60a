package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
)

// transferState is the state of a replica that sends its data to the future primary of an offline partition.
// Package fsm explains why an election can need that.
type transferState struct {
	// snapshot is in flight, or nil. The next one does not start before the uptime retryAt.
	snapshot *OutgoingSnapshot
	retryAt  time.Duration
}

// pendingTransfer returns the transfer that a partition waits for, or the zero value.
func (e *Engine) pendingTransfer(p *partition) fsm.TableTransfer {
	if e.topology == nil || e.nextTopology != nil {
		return fsm.TableTransfer{}
	}
	return fsm.PendingTableTransfer(e.topology, e.topology.Partitions[p.index])
}

// continueTransfer sends snapshots for as long as the topology names this replica as the source of a transfer.
//
// A snapshot has only applied entries, and the replica does not know which of its last entries were acknowledged.
// It commits all of them, as it would if it became the primary: no in-sync replica has a newer log. If a replica with
// an older log wins after another failure, this one conflicts with it and receives a snapshot.
func (e *Engine) continueTransfer(p *partition) {
	transfer := e.pendingTransfer(p)
	if transfer.From != e.config.NodeID || p.state != partitionActive {
		return
	}
	p.replica.CommitAll()
	e.scheduleWork(p)
	if p.applied.Index < p.lastIndex() || p.transfer.snapshot != nil || e.uptime < p.transfer.retryAt {
		return
	}
	target := e.topology.Partitions[p.index].Replica(transfer.To)
	p.transfer.snapshot = &OutgoingSnapshot{
		SnapshotHeader: SnapshotHeader{Partition: p.index, Session: e.session(target), Span: e.layout.span(p.index)},
		Node:           transfer.To,
	}
	e.effects.Snapshots = append(e.effects.Snapshots, p.transfer.snapshot)
}

// acceptsTransfer reports whether a snapshot advances the target of a transfer. It may be from an earlier epoch.
func (e *Engine) acceptsTransfer(p *partition, s *IncomingSnapshot) bool {
	return e.pendingTransfer(p).To == e.config.NodeID && s.Session == p.replica.Session() &&
		s.state.Compare(p.log().Last()) > 0
}
