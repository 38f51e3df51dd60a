package rebalance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// scaleOut is a cluster whose copies take long, and end one by one in a random order.
type scaleOut struct {
	*simCluster
	random *rand.Rand
	before *topology.Topology
	ended  int // copies
}

func newScaleOut(sim *simCluster, joins int) *scaleOut {
	s := &scaleOut{simCluster: sim, random: rand.New(rand.NewPCG(uint64(joins), sim.index)), before: sim.topo}
	s.advance(time.Minute)
	s.copies = 0
	for range joins {
		s.join(len(s.topo.Nodes))
	}
	s.runUntilOnlyCopiesRemain()
	return s
}

func (s *scaleOut) runUntilOnlyCopiesRemain() {
	s.t.Helper()
	for range 5000 {
		cmds := s.plan().Commands
		if len(cmds) == 0 {
			cmds = slices.DeleteFunc(s.pendingAcks(), isCopyAck)
		}
		if len(cmds) == 0 {
			return
		}
		s.apply(cmds...)
		s.checkCopyLimits(cmds)
	}
	s.t.Fatal("the roles do not come to rest")
}

func isCopyAck(c fsm.Command) bool { return c.(fsm.Ack).Step == fsm.AckCopied }

// endCopy ends one copy, and reports whether there was one.
func (s *scaleOut) endCopy() bool {
	acks := s.pendingAcks()
	if len(acks) == 0 {
		return false
	}
	s.advance(fastCopyThreshold)
	s.apply(acks[s.random.IntN(len(acks))])
	s.ended++
	s.runUntilOnlyCopiesRemain()
	return true
}

func (s *scaleOut) endCopiesUntil(isDone func() bool) {
	for !isDone() && s.endCopy() {
	}
}

func (s *scaleOut) finish() { s.endCopiesUntil(func() bool { return false }) }

// roleMoves returns how often the roles have moved in all, and how many of those moves were not a role's first.
func (s *scaleOut) roleMoves() (total, repeated int) {
	for i, p := range s.before.Partitions {
		moves := int(s.topo.Partitions[i].Epoch - p.Epoch) //#nosec G115 -- a few
		total, repeated = total+moves, repeated+max(0, moves-1)
	}
	return total, repeated
}

// newLoad returns what the nodes that have joined hold together.
func (s *scaleOut) newLoad() (sum topology.Load) {
	for id, l := range s.topo.Public().Loads() {
		if s.before.Node(id) == nil {
			sum.Primaries += l.Primaries
			sum.Replicas += l.Replicas
		}
	}
	return sum
}

func TestRelief_ComesWithTheFirstCopiesAndMovesNoRoleTwice(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ partitions, factor, nodes, joins int }{
		{16, 3, 3, 1}, {16, 3, 5, 1}, {16, 3, 1, 2}, {16, 2, 2, 3}, {16, 1, 3, 1},
		{64, 3, 5, 1}, {64, 3, 3, 3}, {64, 3, 20, 1},
	} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			t.Parallel()
			s := newScaleOut(newBalancedCluster(t, test.partitions, test.factor, test.nodes), test.joins)
			s.endCopiesUntil(func() bool { return s.newLoad().Primaries > 0 })
			if s.ended > 2 {
				t.Errorf("the first role moved after %d copies, want at most 2", s.ended)
			}
			// A copy that has started early may end late, so count only until the last role of each new node.
			s.endCopiesUntil(func() bool {
				return s.newLoad().Primaries >= (test.partitions/len(s.topo.Nodes)-1)*test.joins
			})
			heals := test.nodes < test.factor // The new primaries then send missing replicas at the same time.
			if roles := s.newLoad().Primaries; !heals && s.ended > roles+2*test.joins {
				t.Errorf("%d roles needed %d copies, want about one each", roles, s.ended)
			}
			s.finish()
			s.checkHealthy(t, "at the end")
			total, repeated := s.roleMoves()
			if want := s.newLoad(); total != want.Primaries || repeated > 0 || s.copies != want.Replicas {
				t.Errorf("%d role moves, %d of them repeated, and %d copies gave the new nodes %+v",
					total, repeated, s.copies, want)
			}
		})
	}
}

func TestRelief_StartsAtTheNodeWithTheMostRoles(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} { // One node has a role more than the others.
		sim := newBalancedCluster(t, 16, 3, nodes)
		sim.settings.NodeCopies = 1
		s := newScaleOut(sim, 1)
		s.endCopy()
		for id, roles := range fsm.PrimaryCounts(s.topo) {
			if roles > 16/nodes {
				t.Errorf("%d nodes: %s still has %d roles after the first copy", nodes, id, roles)
			}
		}
	}
}

func TestRelief_StartsAtTheBusiestNode(t *testing.T) {
	t.Parallel()
	for _, followsLoad := range []bool{false, true} {
		for busiest := range 5 {
			c := newLoadedCluster(t, 60, 5)
			c.settings.NodeCopies = 1
			c.apply(fsm.SetFollowLoad{Follow: followsLoad})
			c.serve(2*time.Minute, c.skewedTo(busiest, 1.09)) // That is within the tolerance, so nothing moves.
			newScaleOut(c.simCluster, 1).endCopy()
			if roles := fsm.PrimaryCounts(c.topo); roles[nodeID(busiest)] != 11 {
				t.Errorf("PrimariesFollowLoad %t: got %v, want the first role from %s",
					followsLoad, roles, nodeID(busiest))
			}
		}
	}
}

func TestRelief_FollowsTheLoadAndNotTheCounts(t *testing.T) {
	t.Parallel()
	c, rates := newRelievedCluster(t)
	s := newScaleOut(c.simCluster, 1)
	s.endCopiesUntil(func() bool { return c.hottest(rates) <= 1.12 })
	if s.ended > 32/3 {
		t.Errorf("the load is even after %d of 32 copies, want a third", s.ended)
	}
	s.finish()
	if _, repeated := s.roleMoves(); repeated > 0 || c.hottest(rates) > 1.12 {
		t.Errorf("%d roles moved twice, and the shares are %v", repeated, c.shares(rates))
	}
}

func TestRelief_SurvivesTheNewNode(t *testing.T) {
	t.Parallel()
	s := newScaleOut(newBalancedCluster(t, 16, 3, 3), 1)
	s.endCopiesUntil(func() bool { return s.newLoad().Primaries == 2 })
	s.setGossipState(3, topology.MemberDead, topology.EvidenceCrash)
	s.runUntilOnlyCopiesRemain()
	for _, p := range s.topo.Partitions {
		if !s.topo.Active(p.Primary) || s.topo.ActiveInSync(p) < 2 {
			t.Errorf("%s has the primary %q and the replicas %+v", p.ID, p.Primary, p.Replicas)
		}
	}
}

func TestLimits_OnlyNodesLimitCopiesByDefault(t *testing.T) {
	t.Parallel()
	for percent, want := range map[int]int{0: 10, 10: 2} {
		sim := newBalancedCluster(t, 16, 3, 5)
		sim.settings.ClusterCopies = percent
		if got := len(newScaleOut(sim, 5).pendingAcks()); got != want {
			t.Errorf("ClusterCopies %d: five new nodes get %d copies at a time, want %d", percent, got, want)
		}
	}
}

func TestLimits_RoleMovesHaveTheirOwn(t *testing.T) {
	t.Parallel()
	s := newScaleOut(newBalancedCluster(t, 16, 3, 5), 5)
	s.advance(fastCopyThreshold)
	s.ackHooks()
	for range 5 { // No primary acknowledges its handover.
		s.apply(s.plan().Commands...)
	}
	moving := slices.DeleteFunc(slices.Clone(s.topo.Partitions), func(p *topology.Partition) bool {
		return p.Move == nil || !p.Move.RoleOnly
	})
	if len(moving) != 2 {
		t.Errorf("%d of 16 roles move at a time, want 2", len(moving))
	}
}

func TestJoin_RolesWaitOnlyInASeries(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		joins     int
		gap, wait time.Duration
		hooks     topology.HookSet
	}{
		"one node":            {joins: 1},
		"almost together":     {joins: 3, gap: 5 * ms, wait: 10 * ms},
		"one after the other": {joins: 2, gap: 500 * ms, wait: time.Second},
		"only the copy hook":  {joins: 2, gap: 500 * ms, hooks: topology.HookPartitionChange},
		"a hook for roles":    {joins: 2, gap: 500 * ms, wait: time.Second, hooks: topology.HookTransition},
		"a slow series":       {joins: 3, gap: 2 * time.Second, wait: joinSeriesGap},
		"far apart":           {joins: 2, gap: joinSeriesGap + ms},
		"an endless series":   {joins: 7, gap: 2 * time.Second},
	} {
		sim := newBalancedCluster(t, 32, 3, 3)
		sim.customize = func(_ int, n *topology.Node) { n.Hooks = test.hooks }
		for i := range 3 {
			sim.editNode(i, func(n *topology.Node) { n.Hooks = test.hooks })
		}
		for i := range test.joins {
			sim.advance(test.gap)
			sim.join(3 + i)
			sim.converge()
		}
		if test.wait > 0 {
			sim.advance(test.wait - ms)
			sim.converge()
			if l := sim.load(2 + test.joins); l.Replicas == 0 || l.Primaries > 0 || sim.topo.Rebalance.Done {
				t.Errorf("%s: the last node has %+v in %+v, want only replicas so far", name, l, sim.topo.Rebalance)
			}
			sim.advance(sim.plan().Wait)
			sim.converge()
		}
		sim.checkHealthy(t, name)
	}
}

// A node waits for its hooks by itself; see TestOnPartitionChange_RegisteredLateMissesNoCopy.
func TestJoin_WaitsUntilTheNodeDeclaresAsMuchAsTheOthers(t *testing.T) {
	t.Parallel()
	declareJob := func(n *topology.Node) { n.Workloads = []topology.Workload{importJob} }
	for _, declaresIt := range []bool{true, false} {
		sim := newBalancedCluster(t, 16, 3, 3)
		for i := range 3 {
			sim.editNode(i, declareJob)
		}
		sim.join(3)
		sim.converge()
		if l := sim.load(3); l.Replicas > 0 {
			t.Errorf("a node that has yet to declare a job holds %+v", l)
		}
		if declaresIt {
			sim.editNode(3, declareJob)
		} else {
			sim.advance(sim.plan().Wait)
		}
		sim.converge()
		sim.checkHealthy(t, "the join")
	}
}

// People add a node as soon as one gets hot, which may be before the leader has begun to follow the load.
func TestRelief_NoticesAHotNodeDuringTheCopies(t *testing.T) {
	t.Parallel()
	for _, factor := range []float64{1, 3} {
		c := newLoadedCluster(t, 64, 5)
		rates := c.skewedTo(1, factor)
		c.serve(30*time.Second, rates)
		s := newScaleOut(c.simCluster, 1)
		for range 10 {
			c.sample(rates)
			c.sample(rates)
			s.endCopy()
		}
		if peak := c.hottest(rates); peak > 1.7 || c.topo.PrimariesFollowLoad != (factor > 1) {
			t.Errorf("factor %v: a node has %.2f times its share, and PrimariesFollowLoad is %t",
				factor, peak, c.topo.PrimariesFollowLoad)
		}
	}
}
