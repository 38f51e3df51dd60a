package propose

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// maxAckDelay is how long acknowledgements wait for the proposal before them. Without a limit, one request to a
	// leader that hangs would hold back those that the next leader could commit.
	maxAckDelay = 10 * time.Millisecond
	// maxAcksPerProposal keeps a proposal within the size that the cluster port accepts.
	maxAcksPerProposal = 1024
	// ackProposalTimeout limits the retries of one proposal. Its senders then repeat what is still due.
	ackProposalTimeout = 5 * time.Second
)

// Outbox sends the acknowledgements of this node to the leader. It is safe for concurrent use.
//
// Suppose that the hooks copy 500 empty partitions within a few milliseconds. The outbox proposes the first
// acknowledgement immediately. The others arrive while that proposal is in flight, and share the next one. The leader
// then merges the proposals of all nodes; see ackBatcher.
//
// The outbox may lose an acknowledgement, for example while the cluster has no leader. A sender therefore posts it
// again until the topology shows its effect.
type Outbox struct {
	propose func(context.Context, ...fsm.Command) (fsm.Result, error)
	posted  chan struct{} // capacity 1; signals that queue is not empty

	mu         sync.Mutex
	queue      []*ackBatch               // the batches that have not been proposed, oldest first
	unfinished map[fsm.Command]PostedAck // the acknowledgements that are queued or in flight
}

// PostedAck is the place of an acknowledgement in its batch.
type PostedAck struct {
	batch    *ackBatch
	position int
}

// NewOutbox returns an Outbox that sends its batches through propose, while the caller runs Run.
func NewOutbox(propose func(context.Context, ...fsm.Command) (fsm.Result, error)) *Outbox {
	return &Outbox{propose: propose, posted: make(chan struct{}, 1), unfinished: make(map[fsm.Command]PostedAck)}
}

// Post queues an acknowledgement, unless an equal one is queued or in flight. It does not block.
func (o *Outbox) Post(ack fsm.Command) PostedAck {
	o.mu.Lock()
	defer o.mu.Unlock()
	if earlier, ok := o.unfinished[ack]; ok {
		return earlier
	}
	if len(o.queue) == 0 || len(o.queue[len(o.queue)-1].commands) == maxAcksPerProposal {
		o.queue = append(o.queue, &ackBatch{done: make(chan struct{})})
	}
	batch := o.queue[len(o.queue)-1]
	posted := PostedAck{batch: batch, position: len(batch.commands)}
	batch.commands = append(batch.commands, ack)
	o.unfinished[ack] = posted
	wakeup.Signal(o.posted)
	return posted
}

// Wait returns the outcome of the acknowledgement.
// If ctx is done first, it returns topology.ErrUnknown, because the acknowledgement may still be committed.
func (p PostedAck) Wait(ctx context.Context) (fsm.Result, error) {
	select {
	case <-p.batch.done:
		return p.batch.resultOf(p.position, 1)
	case <-ctx.Done():
		return fsm.Result{}, fsm.OutcomeUnknown.Errorf("the acknowledgement may still be committed: %w", ctx.Err())
	}
}

// Run proposes the queued batches until ctx is done.
func (o *Outbox) Run(ctx context.Context) error {
	var proposals sync.WaitGroup
	defer proposals.Wait()
	for wakeup.Wait(ctx, o.posted) {
		for batch := o.takeOldest(); batch != nil; batch = o.takeOldest() {
			proposals.Go(func() { o.proposeBatch(ctx, batch) })
			select {
			case <-batch.done:
			case <-time.After(maxAckDelay):
			}
		}
	}
	return nil
}

// takeOldest removes the oldest batch from the queue. It returns nil if the queue is empty.
func (o *Outbox) takeOldest() *ackBatch {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.queue) == 0 {
		return nil
	}
	batch := o.queue[0]
	o.queue[0] = nil
	o.queue = o.queue[1:]
	return batch
}

// proposeBatch proposes a batch, and passes the result to those who wait for it.
func (o *Outbox) proposeBatch(ctx context.Context, batch *ackBatch) {
	ctx, cancel := context.WithTimeout(ctx, ackProposalTimeout)
	defer cancel()
	batch.result, batch.err = o.propose(ctx, batch.commands...)
	if batch.err == nil && len(batch.result.Outcomes) != len(batch.commands) {
		batch.err = fsm.OutcomeUnknown.Errorf("the leader returned %d outcomes for %d acknowledgements",
			len(batch.result.Outcomes), len(batch.commands))
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, ack := range batch.commands {
		delete(o.unfinished, ack)
	}
	close(batch.done)
}
