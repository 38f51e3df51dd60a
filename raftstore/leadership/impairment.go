package leadership

import (
	"context"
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
func (m *Manager) ReportImpairment(ctx context.Context, impairment topology.Impairment) error {
	m.Store.SetDiskStuck(impairment == topology.ImpairmentDiskStuck)
	if impairment != topology.ImpairmentNone {
		m.yieldLeadership(ctx, topology.SuspensionFor(impairment))
	}
	report := fsm.ReportImpairment{Node: m.Self.ID, Incarnation: m.Self.Incarnation, Impairment: impairment}
	result, err := m.Proposer.ProposeWithin(ctx, reportAttemptTimeout, report)
	if err != nil {
		return err
	}
	return result.Err()
}

// yieldLeadership transfers the Raft leadership to a fitter voter, if this node has it.
func (m *Manager) yieldLeadership(ctx context.Context, own topology.Suspension) {
	if !m.Store.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stepDownTimeout)
	defer cancel()
	if err := m.Store.TransferToFitter(ctx, own.Fitness()); err != nil {
		m.Logger.Debug("suspended leader has not transferred the leadership yet", "error", err)
	}
}

// AvoidSuspendedLeadership transfers the leadership whenever this node has it while it is suspended. The node may win
// a later election, or another voter may recover.
func (m *Manager) AvoidSuspendedLeadership(ctx context.Context) error {
	changed, unsubscribe := m.ClusterChanged.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		self := m.Store.Topology().Node(m.Self.ID)
		isRegistered := self != nil && self.Process() == m.Self.Process()
		if isRegistered && self.Suspension.Fitness() < topology.Fit && m.Store.IsLeader() {
			m.yieldLeadership(ctx, self.Suspension)
			wakeup.Sleep(ctx, stepDownRetryInterval)
			continue
		}
		wakeup.Wait(ctx, changed)
	}
	return nil
}
