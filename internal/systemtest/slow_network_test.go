package systemtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

// congestion delays all that some nodes send. Node 0 leads when it begins.
type congestion struct {
	nodes, nonVoters int // The last nodes are the non-voters.
	minLease         time.Duration
	slow             []int
	delay, ramp      time.Duration
}

func (s congestion) run(t *testing.T, test func(ownerCluster)) {
	name := fmt.Sprintf("%v of %d by %v in %v, %d non-voters, lease %v",
		s.slow, s.nodes, s.delay, s.ramp, s.nonVoters, s.minLease)
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		bubble.Test(t, func(t *testing.T) {
			c := newOwnerCluster(t, s.nodes, func(ck *clusterkit.ClusterKit) {
				ck.Mount(workload.Route(ck, "test", queryKey, http.NotFoundHandler()))
			}, withoutStorage, func(i int, o *clusterkit.Options) {
				o.NonVoter = i >= s.nodes-s.nonVoters
				o.Failover.MinLease = s.minLease
			})
			time.Sleep(15 * time.Second) // The nodes become voters.
			const steps = 200
			for step := range time.Duration(steps) {
				for _, i := range s.slow {
					c.Delay(i, s.delay*(step+1)/steps)
				}
				time.Sleep(s.ramp / steps)
			}
			test(c)
		})
	})
}

// expectSteadyService checks for 30 s that each primary in the observer's topology acts as one, and that neither the
// leader nor the state of a node changes.
func (c ownerCluster) expectSteadyService(observer int) {
	c.t.Helper()
	before := c.membership(observer)
	for range 1000 {
		time.Sleep(30 * time.Millisecond)
		for _, p := range c.Node(observer).Snapshot().Partitions {
			if !slices.ContainsFunc(c.Running(), func(i int) bool { return c.Node(i).IsPrimary(p) }) {
				c.t.Fatalf("%q does not serve %s: %s", p.Primary, p.ID, c.membership(observer))
			}
		}
	}
	if after := c.membership(observer); after != before {
		c.t.Errorf("%q has changed to %q", before, after)
	}
}

func (c ownerCluster) membership(observer int) string {
	var status struct{ Term uint64 }
	wantNoError(c.t, json.Unmarshal([]byte(c.send(observer, "GET /consensus/stats", "").body), &status))
	text := fmt.Sprint("term ", status.Term)
	for _, n := range raftState(c.Node(observer)).Nodes {
		text += fmt.Sprintf(", %s %s since %d", n.ID, n.State, n.StateIndex)
	}
	return text
}

// expectSlowNodesNamed checks that the health names exactly the given nodes as down, or as the cause of long leases.
func (c ownerCluster) expectSlowNodesNamed(observer int, slow []int) {
	c.t.Helper()
	problems := c.Node(observer).Health().Problems
	for _, i := range c.Running() {
		isNamed := slices.ContainsFunc(problems, func(p topology.Problem) bool {
			return p.Subject.Node == nodeID(i) && slices.Contains([]topology.ProblemKind{
				topology.ProblemNodeDown, topology.ProblemNodeRetired, topology.ProblemLeaseGrowing,
			}, p.Kind)
		})
		if isNamed != slices.Contains(slow, i) {
			c.t.Errorf("%s is named: %t, in %v", nodeID(i), isNamed, problems)
		}
	}
}

func (s congestion) expectServiceAndReturn(c ownerCluster) {
	observer := slices.IndexFunc(c.Running(), func(i int) bool { return !slices.Contains(s.slow, i) })
	time.Sleep(15 * time.Second)
	c.expectSteadyService(observer)
	c.expectSlowNodesNamed(observer, s.slow)
	c.Heal()
	c.WaitHealthy()
}

// Leases have gaps from a round trip of 650 ms on, and arrive expired from 750 ms on.
func TestSlowNode_EveryPartitionIsServed(t *testing.T) {
	const ms, ramp = time.Millisecond, 20 * time.Second
	for _, s := range []congestion{
		{nodes: 3, slow: []int{0}, delay: 300 * ms, ramp: ramp},
		{nodes: 3, slow: []int{0}, delay: 680 * ms, ramp: ramp},
		{nodes: 3, slow: []int{1}, delay: 600 * ms, ramp: ramp},
		{nodes: 3, slow: []int{1}, delay: 680 * ms, ramp: ramp},
		{nodes: 5, slow: []int{0, 1}, delay: 800 * ms, ramp: ramp},
		{nodes: 4, nonVoters: 1, slow: []int{3}, delay: 800 * ms, ramp: ramp},
	} {
		s.run(t, s.expectServiceAndReturn)
	}
}

// A voter cannot register with a slow leader, but the other voter needs its support.
func TestSlowLeader_IsReplacedWithAVoterThatIsDown(t *testing.T) {
	congestion{nodes: 3, slow: []int{0}, delay: 600 * time.Millisecond, ramp: 20 * time.Second}.run(t,
		func(c ownerCluster) {
			c.Kill(2)
			time.Sleep(5 * time.Second)
			c.Restart(2)
			c.Delay(0, 700*time.Millisecond)
			time.Sleep(30 * time.Second)
			c.expectSlowNodesNamed(1, []int{0})
		})
}

func (s congestion) expectNoChange(c ownerCluster) {
	before := c.membership(1)
	for range 30 {
		time.Sleep(time.Second)
		if after := c.membership(1); after != before {
			c.t.Fatalf("%q has changed to %q", before, after)
		}
	}
	for _, n := range raftState(c.Node(1)).Nodes {
		if !raftState(c.Node(1)).Active(n.ID) {
			c.t.Errorf("%s is down", n.ID)
		}
	}
	c.Heal()
	c.WaitHealthy()
}

// No other leader or primary would do better.
func TestSlowNetwork_ReplacesNoNode(t *testing.T) {
	for _, nonVoters := range []int{0, 2} {
		s := congestion{
			nodes: 3, nonVoters: nonVoters, slow: []int{0, 1, 2}, delay: 400 * time.Millisecond, ramp: 20 * time.Second,
		}
		s.run(t, s.expectNoChange)
	}
}

// The quorum needs the slow node once another has died. At 680 ms, the leader has already failed the slow one by then.
func TestSlowVoter_CompletesTheQuorum(t *testing.T) {
	for victim, delay := range map[int]time.Duration{0: 550 * time.Millisecond, 2: 680 * time.Millisecond} {
		congestion{nodes: 3, slow: []int{1}, delay: delay, ramp: 20 * time.Second}.run(t, func(c ownerCluster) {
			time.Sleep(10 * time.Second)
			c.Kill(victim)
			c.Delay(1, 550*time.Millisecond)
			time.Sleep(2 * time.Minute) // The slow node gets its roles back.
			c.expectSteadyService(1)
			c.expectSlowNodesNamed(1, nil) // Either end of the only link may be the slow one.
		})
	}
}

func TestSlowNode_HandsOverBeforeItsLeasesAreLate(t *testing.T) {
	const ms = time.Millisecond
	for slow := range 2 {
		for delay, keepsRoles := range map[time.Duration]bool{100 * ms: true, 400 * ms: false} {
			congestion{nodes: 3, slow: []int{slow}, delay: delay, ramp: 10 * time.Second}.run(t, func(c ownerCluster) {
				time.Sleep(10 * time.Second)
				state, hasRoles := raftState(c.Node(2)), false
				for _, p := range state.Partitions {
					hasRoles = hasRoles || p.Primary == nodeID(slow)
				}
				if hasRoles != keepsRoles || !state.Active(nodeID(slow)) {
					c.t.Errorf("the slow node has roles: %t, in %s", hasRoles, c.membership(2))
				}
				c.Heal()
				c.WaitHealthy()
			})
		}
	}
}
