package propose

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// ackBatcher implements group commit for acknowledgements and registrations on the leader. Those that
// arrive while one batch is in flight form the next batch. This matters when many nodes start
// together: they acknowledge hundreds of transfers, and every node must store and apply each entry.
type ackBatcher struct {
	commit     func([]fsm.Command) (fsm.Result, error)
	commitLock chan struct{} // a semaphore of size 1, held during a commit
	// linger, if set, returns how long a batch waits for more acknowledgements.
	linger func() time.Duration

	mu      sync.Mutex
	pending []*ackBatch // the proposals that wait for the next entry
}

// ackBatch is one proposal. An Outbox collects it, and the leader's ackBatcher merges it with others.
type ackBatch struct {
	commands []fsm.Command
	done     chan struct{}
	// result and err are set before done is closed.
	result fsm.Result
	err    error
}

// resultOf returns the result of count commands that start at the given position in the batch.
func (b *ackBatch) resultOf(first, count int) (fsm.Result, error) {
	if b.err != nil {
		return fsm.Result{}, b.err
	}
	return fsm.Result{Index: b.result.Index, Outcomes: b.result.Outcomes[first : first+count]}, nil
}

func newAckBatcher(commit func([]fsm.Command) (fsm.Result, error)) *ackBatcher {
	return &ackBatcher{commit: commit, commitLock: make(chan struct{}, 1)}
}

// ContainsOnlyAcks reports whether all commands are acknowledgements: from a hook, or from a primary
// whose learner has caught up. They need no entry ID for deduplication, because each one names its
// session and is therefore idempotent.
func ContainsOnlyAcks(cmds []fsm.Command) bool {
	return !slices.ContainsFunc(cmds, func(cmd fsm.Command) bool {
		switch cmd := cmd.(type) {
		case fsm.Ack:
			return false
		case fsm.MarkReplica:
			return !cmd.InSync
		}
		return true
	})
}

// send commits the commands with the next entry, and returns their outcomes.
//
// If ctx is done before that entry is formed, send withdraws them and returns topology.ErrUnavailable. The next entry
// may come days later, when a registration would bring back a node that has left. If ctx is done after the entry is
// formed, send returns topology.ErrUnknown.
func (b *ackBatcher) send(ctx context.Context, cmds []fsm.Command) (fsm.Result, error) {
	proposal := &ackBatch{commands: cmds, done: make(chan struct{})}
	b.mu.Lock()
	b.pending = append(b.pending, proposal)
	b.mu.Unlock()

	select {
	case b.commitLock <- struct{}{}:
		defer func() { <-b.commitLock }()
	case <-proposal.done:
		return proposal.result, proposal.err
	case <-ctx.Done():
		if b.withdraw(proposal) {
			return fsm.Result{}, fsm.OutcomeUnavailable.Errorf("an earlier commit is still in flight: %w", ctx.Err())
		}
		return fsm.Result{}, fsm.OutcomeUnknown.Errorf("the proposal may still be committed: %w", ctx.Err())
	}

	select {
	case <-proposal.done: // An earlier holder of commitLock has committed it.
	default:
		b.commitPending(ctx)
	}
	return proposal.result, proposal.err
}

// withdraw removes a proposal from the pending ones, and reports whether it was still among them.
func (b *ackBatcher) withdraw(proposal *ackBatch) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.pending, proposal)
	if i >= 0 {
		b.pending = slices.Delete(b.pending, i, i+1)
	}
	return i >= 0
}

// commitPending commits the pending proposals as one entry. The caller holds commitLock.
func (b *ackBatcher) commitPending(ctx context.Context) {
	if b.linger != nil {
		wakeup.Sleep(ctx, b.linger())
	}
	b.mu.Lock()
	proposals := b.pending
	b.pending = nil
	b.mu.Unlock()

	var entry ackBatch
	for _, proposal := range proposals {
		entry.commands = append(entry.commands, proposal.commands...)
	}
	entry.result, entry.err = b.commit(entry.commands)
	first := 0
	for _, proposal := range proposals {
		proposal.result, proposal.err = entry.resultOf(first, len(proposal.commands))
		first += len(proposal.commands)
		close(proposal.done)
	}
}

// copyAckLinger returns how long the acknowledgement of a copy waits for others. The wait grows with the nodes, because
// each of them pays for an entry. It also grows with the moves that are copying, because their acknowledgements are
// likely to follow. For example, one copy among five nodes does not wait, and 100 copies wait for 50 ms.
func copyAckLinger(t *topology.Topology) time.Duration {
	const (
		freeNodes, perNode  = 5, 3 * time.Millisecond
		freeCopies, perCopy = 1, 500 * time.Microsecond
		limit               = 100 * time.Millisecond
	)
	copies := topology.CountFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.Move != nil && p.Move.Stage == topology.StagePrepare
	})
	forNodes := time.Duration(max(0, len(t.Nodes)-freeNodes)) * perNode
	forCopies := time.Duration(max(0, copies-freeCopies)) * perCopy
	return min(max(forNodes, forCopies), limit)
}

// isRevocationAck reports whether cmd ends a pause in the writes or the routed requests of a partition.
func isRevocationAck(cmd fsm.Command) bool {
	ack, ok := cmd.(fsm.Ack)
	return ok && (ack.Step == fsm.AckReleased || ack.Step == fsm.AckRevoked)
}
