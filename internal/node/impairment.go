package node

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// stepDownTimeout limits the wait for a leadership transfer, which continues in the background. On a stuck disk
	// the transfer never reports its end, because the old leader cannot store the new term.
	stepDownTimeout = 150 * time.Millisecond
	// stepDownRetryInterval is the delay between the attempts of a suspended leader to transfer the leadership.
	stepDownRetryInterval = time.Second
	// reportAttemptTimeout limits the first attempt to commit an impairment. This node may still be the leader,
	// and its own log write may never return.
	reportAttemptTimeout = 250 * time.Millisecond
)

// ReportImpairment commits the impairment of this process. A leader transfers the leadership first, because its
// Raft log is on the impaired disk. Unlike Operate, it does not wait until this node has applied the entry.
func (n *Node) ReportImpairment(ctx context.Context, impairment topology.Impairment) error {
	if !topology.IsValidImpairment(impairment) {
		return fmt.Errorf("%w: impairment %.80q: use one of the Impairment constants", topology.ErrInvalid, impairment)
	}
	m := n.member.Load()
	if m == nil {
		return ErrNotReady
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	m.store.SetDiskStuck(impairment == topology.ImpairmentDiskStuck)
	if impairment != topology.ImpairmentNone {
		m.yieldLeadership(ctx, topology.SuspensionFor(impairment))
	}
	report := fsm.ReportImpairment{Node: m.record.ID, Incarnation: m.record.Incarnation, Impairment: impairment}
	result, err := m.proposeWithin(ctx, reportAttemptTimeout, report)
	if err != nil {
		return err
	}
	return result.Err()
}

// yieldLeadership transfers the Raft leadership to a fitter voter, if this node has it.
func (m *member) yieldLeadership(ctx context.Context, own topology.Suspension) {
	if !m.isLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stepDownTimeout)
	defer cancel()
	if err := m.store.TransferToFitter(ctx, own.Fitness()); err != nil {
		m.logger.Debug("suspended leader has not transferred the leadership yet", "error", err)
	}
}

// avoidSuspendedLeadership transfers the leadership whenever this node has it while it is suspended. The node may win
// a later election, or another voter may recover.
func (m *member) avoidSuspendedLeadership(ctx context.Context) error {
	changed, unsubscribe := m.clusterChanged.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		self := m.store.Topology().Node(m.record.ID)
		isRegistered := self != nil && self.Process() == m.record.Process()
		if isRegistered && self.Suspension.Fitness() < topology.Fit && m.isLeader() {
			m.yieldLeadership(ctx, self.Suspension)
			wakeup.Sleep(ctx, stepDownRetryInterval)
			continue
		}
		wakeup.Wait(ctx, changed)
	}
	return nil
}
