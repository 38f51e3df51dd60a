package node

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// endOwnStragglers tells the cluster when the work of a failed registration of this process has ended. It runs until
// ctx is done.
//
// Suppose that a lease lasts 20 ms, and that this node pauses for 50 ms. The leader fails it over, and the successors
// of its jobs and locks would wait for its whole ride-through. The node, however, learns of the failover as soon as it
// resumes, and cancels that work. Its report shortens the wait from 3.2 s to little more than topology.StopMargin.
func (m *member) endOwnStragglers(ctx context.Context) error {
	var own topology.Straggler
	isListed := func() (bool, error) {
		stragglers := m.topology().Stragglers
		i := slices.IndexFunc(stragglers, func(s topology.Straggler) bool { return s.Process == m.record.Process() })
		if i >= 0 {
			own = stragglers[i]
		}
		return i >= 0, nil
	}
	// The published topology that lists the straggler also cancels its work.
	for m.ownership.WaitUntil(ctx, isListed) == nil && wakeup.Sleep(ctx, topology.StopMargin) {
		m.reportEndOfWork(ctx, own)
	}
	return nil
}

// reportEndOfWork waits for the jobs and requests of a straggler, and then ends it. After a failure the caller tries
// again, unless the leader has ended the straggler in the meantime.
func (m *member) reportEndOfWork(ctx context.Context, s topology.Straggler) {
	const attemptTimeout = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if !m.ownership.AwaitHoldsOf(ctx, s.Registration) {
		return
	}
	if result, err := m.propose(ctx, fsm.EndStraggler{Node: s.Node, Registration: s.Registration}); err == nil {
		_ = m.WaitVersion(ctx, result.Index) // After a timeout, the report is repeated, which changes nothing.
	}
}
