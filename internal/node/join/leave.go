package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// ErrLeft means that the node has left its cluster permanently.
var ErrLeft = errors.New("clusterkit: the node has left the cluster")

// errStillVoter explains why a drained node has not left. The leader demotes a leaving voter only
// when the remaining voters have a quorum.
var errStillVoter = errors.New("its vote is still needed: no other node may vote, " +
	"or fewer than a majority of the other voters can be reached")

// observeDeparture collects the input of a membership.Departure.
func (m *Membership) observeDeparture(t *topology.Topology, now time.Duration) membership.DepartureObservation {
	drained := membership.IsDrainedToLeave(t, m.Self)
	return membership.DepartureObservation{
		Now:     now,
		Record:  t.Node(m.Self.ID),
		Drained: drained,
		Voter:   drained && m.Store.IsVoter(),
	}
}

// executeDeparture executes one action, and reports whether the node has now left the cluster.
func (m *Membership) executeDeparture(ctx context.Context, action membership.DepartureAction) (left bool) {
	var err error
	switch action {
	case membership.DepartureExit:
		return true
	case membership.DepartureAwaitDemotion:
		err = errStillVoter
	case membership.DepartureRemoveRecord:
		m.EndWork(ctx)
		if !membership.IsDrainedToLeave(m.Ownership.Topology(), m.Self) {
			return false // An operator has canceled the request in the meantime, or the record is gone.
		}
		// The removal passes this node's locks on. A failed attempt may still commit, so locks remain refused.
		m.Ownership.SetLeaving(true)
		m.Ownership.AwaitLeaseHolds(ctx)
		err = m.removeRecord(ctx)
		if err == nil {
			m.CancelHooks()
			m.Gossip.Leave()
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
func (m *Membership) removeRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout)
	defer cancel()
	result, err := m.Proposer.Propose(ctx, fsm.RemoveNode{Node: m.Self.ID, UUID: m.Self.UUID})
	err = cmp.Or(err, result.Err())
	if errors.Is(err, topology.ErrNotFound) {
		return nil
	}
	return err
}

// markAsLeft records that the node has left. It does so in DataDir too, so that it does not rejoin after a restart.
func (m *Membership) markAsLeft() {
	m.hasLeft.Store(true)
	reason := fmt.Sprintf("%s has left the cluster %s permanently, as requested", m.Self.ID, m.identity.ClusterID())
	if err := m.identity.MarkLeft(reason); err != nil {
		m.logger.Warn("cannot mark DataDir as left: the node will rejoin if it is restarted", "error", err)
	}
}

// HasLeft reports whether the node knows that the cluster has removed its record. Its topology may still list it.
func (m *Membership) HasLeft() bool { return m.hasLeft.Load() }
