package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// errStillVoter explains why a drained node has not left. The leader demotes a leaving voter only
// when the remaining voters have a quorum.
var errStillVoter = errors.New("its vote is still needed: no other node may vote, " +
	"or fewer than a majority of the other voters can be reached")

// Leave drains this node, removes it from the cluster permanently, and waits for it to terminate.
// It returns topology.ErrConflict if the request is canceled.
func (n *Node) Leave(ctx context.Context) error {
	id := n.config.NodeID
	if err := n.Operator.Operate(ctx, fsm.SetIntent{Node: id, Intent: topology.IntentLeave}); err != nil {
		return err
	}
	err := n.Operator.awaitDrained(ctx, id, nil)
	if errors.Is(err, topology.ErrConflict) {
		return fmt.Errorf("%w, by an operator or because all nodes were leaving: use Stop to keep the partitions "+
			"on disk", err)
	}
	if err != nil && !errors.Is(err, ErrStopped) {
		return err
	}
	if !wakeup.Wait(ctx, n.done) {
		return fmt.Errorf("clusterkit: this node is drained, but its record has not been removed yet: %w", ctx.Err())
	}
	return n.failure()
}

// observeDeparture collects the input of a membership.Departure.
func (m *member) observeDeparture(t *topology.Topology, now time.Duration) membership.DepartureObservation {
	drained := membership.IsDrainedToLeave(t, &m.record)
	return membership.DepartureObservation{
		Now:     now,
		Record:  t.Node(m.record.ID),
		Drained: drained,
		Voter:   drained && m.store.IsVoter(),
	}
}

// executeDeparture executes one action, and reports whether the node has now left the cluster.
func (m *member) executeDeparture(ctx context.Context, action membership.DepartureAction) (left bool) {
	var err error
	switch action {
	case membership.DepartureExit:
		return true
	case membership.DepartureAwaitDemotion:
		err = errStillVoter
	case membership.DepartureRemoveRecord:
		drainAsMember(ctx, m.newLeaveDrain(), func() { m.workloads.mount.refuses.Store(true) })
		m.handOverCaches(ctx)
		if !membership.IsDrainedToLeave(m.topology(), &m.record) {
			return false // An operator has canceled the request in the meantime, or the record is gone.
		}
		// The removal passes this node's locks on. A failed attempt may still commit, so locks remain refused.
		m.ownership.SetLeaving(true)
		m.ownership.AwaitLeaseHolds(ctx)
		err = m.removeRecord(ctx)
		if err == nil {
			m.cancelHooks()
			m.gossip.Leave()
			return true
		}
	}
	if err != nil && ctx.Err() == nil {
		m.logger.Info("node is drained but cannot leave yet", "error", err)
	}
	return false
}

// removeRecord proposes the removal of this node's record. It relies on the leader's response,
// because a removed node receives no more log entries.
func (m *member) removeRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout)
	defer cancel()
	result, err := m.propose(ctx, fsm.RemoveNode{Node: m.record.ID, UUID: m.record.UUID})
	err = cmp.Or(err, result.Err())
	if errors.Is(err, topology.ErrNotFound) {
		return nil
	}
	return err
}

// markAsLeft records that the node has left. It does so in DataDir too, so that it does not rejoin after a restart.
func (m *member) markAsLeft() {
	m.hasLeft.Store(true)
	reason := fmt.Sprintf("%s has left the cluster %s permanently, as requested", m.record.ID, m.identity.ClusterID())
	if err := m.identity.MarkLeft(reason); err != nil {
		m.logger.Warn("cannot mark DataDir as left: the node will rejoin if it is restarted", "error", err)
	}
}
