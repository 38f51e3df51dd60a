package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
)

// ErrLeft means that the node has left its cluster permanently.
var ErrLeft = errors.New("clusterkit: the node has left the cluster")

// errStillVoter explains why a drained node has not left. The leader demotes a leaving voter only
// when the remaining voters have a quorum.
var errStillVoter = errors.New("its vote is still needed: no other node may vote, " +
	"or fewer than a majority of the other voters can be reached")

// Leaver takes a node out of its cluster permanently.
//
// Suppose that an operator asks node-3 to leave. The planner moves its replicas away, and the leader takes its vote.
// The Leaver then ends the application's requests, removes the node's record, and marks DataDir as left.
//
// It has no goroutine: RecordMaintainer.Maintain calls it, so that a node never registers and leaves at the same time.
// Set the exported fields before that. HasLeft is safe for concurrent use.
type Leaver struct {
	Self      *topology.Node
	Identity  *raftstore.Identity
	Store     *raftstore.Store
	Gossip    *gossip.Gossip
	Proposer  *propose.Proposer
	Ownership *ownership.Manager
	Logger    *slog.Logger
	// Departure decides on the next step.
	Departure membership.Departure
	// EndWork ends the application's requests before the node leaves. ResumeWork admits them again if it stays.
	EndWork    func(context.Context)
	ResumeWork func()
	// CancelHooks is called once the cluster has removed the record.
	CancelHooks context.CancelFunc

	hasLeft atomic.Bool
}

// advance takes the next step of a departure, and reports whether one is in progress. If none is, the node admits
// requests and locks again, because an operator may have canceled it. The error is ErrLeft once the node has left.
func (l *Leaver) advance(ctx context.Context, t *topology.Topology, now time.Duration) (isLeaving bool, err error) {
	action := l.Departure.Next(l.observe(t, now))
	if action == membership.DepartureStay {
		l.Ownership.SetLeaving(false)
		l.ResumeWork()
		return false, nil
	}
	if left := l.execute(ctx, action); left {
		l.markAsLeft()
		return false, ErrLeft
	}
	return true, nil
}

// observe collects the input of a membership.Departure.
func (l *Leaver) observe(t *topology.Topology, now time.Duration) membership.DepartureObservation {
	drained := membership.IsDrainedToLeave(t, l.Self)
	return membership.DepartureObservation{
		Now:     now,
		Record:  t.Node(l.Self.ID),
		Drained: drained,
		Voter:   drained && l.Store.IsVoter(),
	}
}

// execute executes one action, and reports whether the node has now left the cluster.
func (l *Leaver) execute(ctx context.Context, action membership.DepartureAction) (left bool) {
	var err error
	switch action {
	case membership.DepartureExit:
		return true
	case membership.DepartureAwaitDemotion:
		err = errStillVoter
	case membership.DepartureRemoveRecord:
		l.EndWork(ctx)
		if !membership.IsDrainedToLeave(l.Ownership.Topology(), l.Self) {
			return false // An operator has canceled the request in the meantime, or the record is gone.
		}
		// The removal passes this node's locks on. A failed attempt may still commit, so locks remain refused.
		l.Ownership.SetLeaving(true)
		l.Ownership.AwaitLeaseHolds(ctx)
		err = l.removeRecord(ctx)
		if err == nil {
			l.CancelHooks()
			l.Gossip.Leave()
			return true
		}
	}
	if err != nil && ctx.Err() == nil {
		l.Logger.Info("node is drained but cannot leave yet", "error", err)
	}
	return false
}

// removeRecord proposes the removal of this node's record. It relies on the leader's response,
// because a removed node receives no more log entries.
func (l *Leaver) removeRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout)
	defer cancel()
	result, err := l.Proposer.Propose(ctx, fsm.RemoveNode{Node: l.Self.ID, UUID: l.Self.UUID})
	err = cmp.Or(err, result.Err())
	if errors.Is(err, topology.ErrNotFound) {
		return nil
	}
	return err
}

// markAsLeft records that the node has left. It does so in DataDir too, so that it does not rejoin after a restart.
func (l *Leaver) markAsLeft() {
	l.hasLeft.Store(true)
	reason := fmt.Sprintf("%s has left the cluster %s permanently, as requested", l.Self.ID, l.Identity.ClusterID())
	if err := l.Identity.MarkLeft(reason); err != nil {
		l.Logger.Warn("cannot mark DataDir as left: the node will rejoin if it is restarted", "error", err)
	}
}

// HasLeft reports whether the node knows that the cluster has removed its record. Its topology may still list it.
func (l *Leaver) HasLeft() bool { return l.hasLeft.Load() }
