package rebalance

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// startDrain adds nodes, and drains the given ones before any copy has ended.
func startDrain(sim *simCluster, joins int, draining ...int) *scaleOut {
	s := newScaleOut(sim, joins)
	for _, i := range draining {
		s.apply(fsm.SetIntent{Node: nodeID(i), Intent: topology.IntentDrain})
	}
	s.runUntilOnlyCopiesRemain()
	return s
}

func TestDrain_OverloadsNoNodeAndMovesRolesOnce(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		nodes, joins int
		draining     []int
	}{
		{3, 1, []int{1}}, {5, 1, []int{1}}, {3, 2, []int{1, 2}}, {3, 3, []int{0, 1, 2}}, {4, 0, []int{1}},
		{6, 0, []int{1, 2}},
	} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			t.Parallel()
			s := startDrain(newBalancedCluster(t, 64, 3, test.nodes), test.joins, test.draining...)
			peak, share := 0, 64/float64(test.nodes+test.joins-len(test.draining))
			s.endCopiesUntil(func() bool {
				for _, roles := range fsm.PrimaryCounts(s.topo) {
					peak = max(peak, roles)
				}
				return false
			})
			if total, repeated := s.roleMoves(); float64(peak) > 1.15*share || repeated > 0 {
				t.Errorf("a node had %d roles for a share of %.1f, and %d of %d moves repeated one",
					peak, share, repeated, total)
			}
			for _, i := range test.draining {
				if left := s.partitionsOn(i); len(left) > 0 {
					t.Errorf("node %d still has %v", i, left)
				}
			}
		})
	}
}

// A role that waits makes the draining node the sender of its copy, which would slow down a scale-in.
func TestDrain_RolesDoNotWaitIfTheFollowersAreTheirFinalPlace(t *testing.T) {
	t.Parallel()
	if got := startDrain(newBalancedCluster(t, 64, 3, 5), 0, 1).load(1).Primaries; got > 0 {
		t.Errorf("%d roles wait for a copy, want none", got)
	}
}

func TestDrain_RolesWaitOnlyWhileTheirCopiesCanProceed(t *testing.T) {
	t.Parallel()
	failCopies := func(step fsm.AckStep) func(*scaleOut) {
		return func(s *scaleOut) {
			for _, c := range s.pendingAcks() {
				ack := c.(fsm.Ack)
				ack.Step = step
				s.apply(ack)
			}
		}
	}
	suspend := func(i int) func(*scaleOut) {
		return func(s *scaleOut) {
			s.apply(fsm.SetSuspension{Node: nodeID(i), Incarnation: 1, Suspension: topology.Suspension{
				Phase: topology.PhaseWaiting, Reason: topology.SuspendedJob,
			}})
		}
	}
	for name, test := range map[string]struct {
		event       func(*scaleOut)
		awaitsMoves bool // The copies in flight keep their roles.
	}{
		"stop":       {event: func(s *scaleOut) { s.announceStop(1) }},
		"suspension": {event: suspend(1)},
		"ForwardOnly": {event: func(s *scaleOut) {
			s.editNode(1, func(n *topology.Node) { n.ForwardOnly = true })
		}},
		"target crashes":   {event: func(s *scaleOut) { s.killTogether(3) }},
		"target is full":   {event: func(s *scaleOut) { s.impair(3, topology.ImpairmentDiskFull) }},
		"copies fail":      {event: failCopies(fsm.AckFailed)},
		"copies retry":     {event: failCopies(fsm.AckPostponed), awaitsMoves: true},
		"target suspended": {event: suspend(3), awaitsMoves: true},
		"pause": {awaitsMoves: true, event: func(s *scaleOut) {
			s.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
		}},
	} {
		s := startDrain(newBalancedCluster(t, 16, 3, 3), 1, 1)
		s.endCopy()
		s.endCopy()
		isWaiting := func(p *topology.Partition) bool {
			return p.Primary == nodeID(1) && (p.Move == nil || !test.awaitsMoves)
		}
		if !slices.ContainsFunc(s.topo.Partitions, isWaiting) {
			t.Fatalf("%s: no role waits for its copy", name)
		}
		test.event(s)
		s.runUntilOnlyCopiesRemain()
		if slices.ContainsFunc(s.topo.Partitions, isWaiting) {
			t.Errorf("%s: the draining node still has %d roles", name, s.load(1).Primaries)
		}
	}
}
