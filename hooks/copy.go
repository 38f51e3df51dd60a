package hooks

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// When a copy is complete
//
// A TransitionFunc says so by returning nil. A ChangeFunc cannot report an error, and may have left its work to a
// goroutine, so the dispatcher checks what it can. Suppose that node-4 copies from node-2:
//
//	0 s  node-2 confirms that it knows the learner, so that every later write reaches node-4
//	0 s  the hook returns; AckHookReturned lets the leader start the next copy
//	5 s  MinCopyTime is over, but a goroutine that the hook has started still runs; see background.go
//	9 s  that goroutine has ended; node-2 has stayed in sync, and still responds; AckCopied
//
// If node-2 has stopped in between, the copy may lack keys. It is postponed, and begins again with another source.

// lateHookWait is how long after its start a node expects further hooks, if its sources have them. A program may
// register its hooks after Start. After that time, it is taken for another build, which needs fewer hooks.
const lateHookWait = 5 * time.Second

// unconfirmedCopy is a copy by ChangeFuncs whose end is unknown. The zero value means that there is none.
type unconfirmedCopy struct {
	source   copyID // the replica that the hooks were told to copy from
	calledAt time.Time
}

// planCopyAck decides what a learner tells the leader once all its hooks have returned, or how long it waits first.
// The caller must hold d.mu.
func (d *Dispatcher) planCopyAck(j *job, progress *delivery, p *topology.Partition) {
	t, pending := d.topology, progress.unconfirmed
	self, missing := t.Node(d.config.NodeID), topology.CopyHooks&^d.registeredHooks()
	lacksHooks := slices.ContainsFunc(t.Sources(p, self.ID), func(n *topology.Node) bool {
		return n.Hooks&missing != 0
	})
	hookWait := lateHookWait - time.Since(d.registeredAt)
	copyWait := time.Until(pending.calledAt.Add(d.config.MinCopyTime))
	switch {
	case lacksHooks && hookWait > 0:
		j.wait = hookWait
	case lacksHooks && missing == topology.CopyHooks && t.NeedsCopyHook(self):
		j.ack, j.ackDetail = fsm.AckPostponed, topology.ReasonNoCopyHook
		if p.Move != nil && p.Move.To == self.ID {
			j.ack = fsm.AckFailed // The move takes another target.
		}
	case pending.calledAt.IsZero():
		j.ack = fsm.AckCopied
	case !t.Active(pending.source.node) || !slices.Contains(completedCopies(p, self.ID), pending.source):
		j.ack, j.ackDetail = fsm.AckPostponed, "the source "+pending.source.node+" went out of sync during the copy"
	case copyWait <= 0 && progress.background.label == "":
		j.ack, j.source = fsm.AckCopied, t.Node(pending.source.node)
	case !p.Replica(self.ID).HookReturned:
		j.ack = fsm.AckHookReturned
	case copyWait <= 0:
		d.awaitLook(j)
	default:
		j.wait = copyWait
	}
}

// registeredHooks returns the kinds of hooks that the dispatcher has. The caller must hold d.mu.
func (d *Dispatcher) registeredHooks() (kinds topology.HookSet) {
	if len(d.changeHooks) > 0 {
		kinds |= topology.HookPartitionChange
	}
	if len(d.transitionHooks) > 0 {
		kinds |= topology.HookTransition
	}
	return kinds
}

// reachSource returns nil once the job's source has confirmed that it knows the learner, or if the job has no source.
func (d *Dispatcher) reachSource(ctx context.Context, j job) error {
	if j.source == nil || d.config.WaitVersion == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	if err := d.config.WaitVersion(ctx, j.source.RaftAddr, j.assignment.Session); err != nil {
		return fmt.Errorf("the source %s does not respond: %w", j.source.ID, err)
	}
	return nil
}
