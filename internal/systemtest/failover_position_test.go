package systemtest

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// streamingStore stands for a database that replicates itself, so its followers are at different positions.
type streamingStore struct {
	sequence atomic.Uint64
	// beforeAnswer runs in each call of OnPosition, if it is set.
	beforeAnswer atomic.Pointer[func(partition int)]
	copies       atomic.Int32

	mu      sync.Mutex
	changes []topology.Event // the unplanned losses of a primary
}

func (s *streamingStore) register(ck *clusterkit.ClusterKit) {
	ck.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RoleLearner {
			s.copies.Add(1)
		}
		return nil
	})
	ck.OnPosition(func(partition int) (epoch, sequence uint64) {
		if f := s.beforeAnswer.Load(); f != nil {
			(*f)(partition)
		}
		return 1, s.sequence.Load()
	})
	ck.OnEvent(func(e topology.Event) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if e.Kind == topology.EventPrimaryChange && e.From != "" && e.Action != "changed primary" {
			s.changes = append(s.changes, e)
		}
	})
}

// streamingCluster has a replica of each partition on every node.
type streamingCluster struct {
	*clustertest.Cluster[*streamingStore]
	t *testing.T
	// The node victim is the primary of the partitions in led. The node ahead is the only one at a later position.
	victim, ahead, behind int
	led                   []int
}

func newStreamingCluster(t *testing.T, nodes, partitions int, victimLeadsRaft bool) *streamingCluster {
	t.Helper()
	c := &streamingCluster{t: t}
	c.Cluster = clustertest.NewCluster(t, nodes, func(ck *clusterkit.ClusterKit) *streamingStore {
		s := new(streamingStore)
		s.register(ck)
		return s
	}, func(_ int, o *clusterkit.Options) {
		o.Config = &clusterkit.Config{PartitionCount: partitions, ReplicationFactor: nodes}
	})
	c.victim = c.raftLeader()
	if !victimLeadsRaft {
		c.victim = (c.victim + 1) % nodes
	}
	c.ahead, c.behind = (c.victim+1)%nodes, (c.victim+2)%nodes
	c.App(c.ahead).sequence.Store(100)
	c.App(c.behind).copies.Store(0)
	c.findLed()
	return c
}

func (c *streamingCluster) findLed() {
	c.t.Helper()
	c.led = nil
	for _, p := range c.Node(c.ahead).Snapshot().Partitions {
		if p.Primary == nodeID(c.victim) {
			c.led = append(c.led, p.Index)
		}
	}
	if len(c.led) == 0 {
		c.t.Fatal("the victim is the primary of no partition")
	}
}

func (c *streamingCluster) raftLeader() int {
	response := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://localhost/consensus/leader", nil)
	c.Node(0).Handler().ServeHTTP(response, request)
	return slices.IndexFunc(c.Running(), func(i int) bool {
		return strings.Contains(response.Body.String(), `"leader_id":"`+nodeID(i)+`"`)
	})
}

func (c *streamingCluster) onPosition(node int, f func(partition int)) {
	c.App(node).beforeAnswer.Store(&f)
}

// hang blocks until the test ends.
func (c *streamingCluster) hang(int) { <-c.t.Context().Done() }

// awaitSuccessors returns the first new primary that the node behind sees for each partition of the victim.
func (c *streamingCluster) awaitSuccessors(within time.Duration) map[int]string {
	c.t.Helper()
	successors, start := make(map[int]string), time.Now()
	for ; len(successors) < len(c.led); time.Sleep(time.Millisecond) {
		if time.Since(start) > within {
			c.t.Fatalf("after %v, only %v of the partitions %v have a new primary", within, successors, c.led)
		}
		partitions := c.Node(c.behind).Snapshot().Partitions
		for _, i := range c.led {
			if primary := partitions[i].Primary; successors[i] == "" && primary != "" && primary != nodeID(c.victim) {
				successors[i] = primary
			}
		}
	}
	return successors
}

func (c *streamingCluster) expectSuccessor(node int, within time.Duration) {
	c.t.Helper()
	for i, got := range c.awaitSuccessors(within) {
		if got != nodeID(node) {
			c.t.Errorf("partition %d went to %s, want %s", i, got, nodeID(node))
		}
	}
}

func TestFailoverPosition_PromotesTheFollowerThatIsAhead(t *testing.T) {
	t.Parallel()
	impair := func(impairment clusterkit.Impairment) func(*streamingCluster) {
		return func(c *streamingCluster) {
			if err := c.Node(c.victim).ReportImpairment(c.t.Context(), impairment); err != nil {
				c.t.Error(err)
			}
		}
	}
	kill := func(c *streamingCluster) { c.Kill(c.victim) }
	cut := func(c *streamingCluster) { c.Partition(c.victim) }
	for name, tc := range map[string]struct {
		nodes       int
		isLeader    bool
		losePrimary func(*streamingCluster)
	}{
		"kill":            {3, false, kill},
		"kill the leader": {3, true, kill},
		"kill one of 5":   {5, false, kill},
		"cut":             {3, false, cut},
		"cut the leader":  {3, true, cut},
		"store down":      {3, false, impair(clusterkit.ImpairmentStoreDown)},
		"disk stuck":      {3, true, impair(clusterkit.ImpairmentDiskStuck)},
		"data loss": {3, false, func(c *streamingCluster) {
			if err := c.Node(c.victim).ReportDataLoss(c.t.Context()); err != nil {
				c.t.Error(err)
			}
		}},
		"restart": {3, false, func(c *streamingCluster) {
			c.onPosition(c.ahead, func(int) { time.Sleep(time.Second) })
			if err := c.Start(c.victim); err != nil {
				c.t.Error(err)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newStreamingCluster(t, tc.nodes, 16, tc.isLeader)
				var fault sync.WaitGroup
				defer fault.Wait()
				fault.Go(func() { tc.losePrimary(c) })
				c.expectSuccessor(c.ahead, 10*time.Second)
			})
		})
	}
}

func TestFailoverPosition_BalancingLetsTheOthersCatchUp(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*streamingCluster){
		"kill": func(c *streamingCluster) { c.Kill(c.victim) },
		"store down": func(c *streamingCluster) {
			must(c.t, c.Node(c.victim).ReportImpairment(c.t.Context(), clusterkit.ImpairmentStoreDown))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newStreamingCluster(t, 3, 18, false)
				rolesAfter := func(d time.Duration) (roles int) {
					time.Sleep(d)
					for _, p := range c.Node(c.ahead).Snapshot().Partitions {
						if p.Primary == nodeID(c.ahead) {
							roles++
						}
					}
					return roles
				}
				fail(c)
				if got := rolesAfter(55 * time.Second); got != 12 {
					t.Errorf("the node that is ahead has %d roles, want its own 6 and those of the victim", got)
				}
				if got := rolesAfter(75 * time.Second); got != 9 {
					t.Errorf("the node that was ahead has %d roles in the end, want half of the 18", got)
				}
			})
		})
	}
}

func TestFailoverPosition_WaitsALimitedTime(t *testing.T) {
	t.Parallel()
	var panicked atomic.Bool
	var connection chan struct{} // held by one call at a time
	for name, tc := range map[string]struct {
		partitions int
		answer     func(c *streamingCluster, partition int) // of the node that is ahead
		isHeard    bool
		within     time.Duration
	}{
		"fast":            {128, func(*streamingCluster, int) {}, true, 100 * time.Millisecond},
		"slow":            {16, func(*streamingCluster, int) { time.Sleep(2 * time.Second) }, true, 3 * time.Second},
		"many slow calls": {128, func(*streamingCluster, int) { time.Sleep(time.Second / 5) }, true, time.Second},
		"hangs":           {16, (*streamingCluster).hang, false, 4 * time.Second},
		"panics":          {16, func(*streamingCluster, int) { panic("no position") }, false, 4 * time.Second},
		"uneven calls": {16, func(_ *streamingCluster, partition int) {
			time.Sleep(time.Duration(partition%8+1) * 300 * time.Millisecond)
		}, true, 3 * time.Second},
		"one call at a time": {64, func(*streamingCluster, int) {
			connection <- struct{}{}
			time.Sleep(100 * time.Millisecond)
			<-connection
		}, true, 3 * time.Second},
		"panics once": {16, func(*streamingCluster, int) {
			if !panicked.Swap(true) {
				panic("no position")
			}
		}, true, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				panicked.Store(false)
				connection = make(chan struct{}, 1)
				c := newStreamingCluster(t, 3, tc.partitions, false)
				c.onPosition(c.ahead, func(partition int) { tc.answer(c, partition) })
				c.Kill(c.victim)
				if tc.isHeard {
					c.expectSuccessor(c.ahead, tc.within)
				} else {
					c.expectSuccessor(c.behind, tc.within)
				}
			})
		})
	}
}

func TestFailoverPosition_HungCallAffectsOnlyItsPartitionAndFailover(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newStreamingCluster(t, 3, 16, false)
		hung := c.led[0]
		c.onPosition(c.ahead, func(partition int) {
			if partition == hung {
				c.hang(partition)
			}
		})
		c.Kill(c.victim)
		for i, got := range c.awaitSuccessors(4 * time.Second) {
			if (got == nodeID(c.ahead)) == (i == hung) {
				t.Errorf("partition %d went to %s, and the call for partition %d hangs", i, got, hung)
			}
		}

		c.onPosition(c.ahead, func(int) {})
		c.Restart(c.victim)
		c.WaitHealthy()
		c.victim, c.behind = c.behind, c.victim
		c.findLed()
		c.Kill(c.victim)
		c.expectSuccessor(c.ahead, time.Second)
	})
}

func TestFailoverPosition_SurvivesTheLossOfTheLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newStreamingCluster(t, 5, 16, false)
		leader := c.raftLeader()
		c.onPosition(leader, c.hang)
		c.onPosition((c.victim+3)%5, c.hang)
		c.Kill(c.victim)
		time.Sleep(time.Second) // The second failure is in the middle of the wait.
		c.Kill(leader)
		c.expectSuccessor(c.ahead, 5*time.Second)
	})
}

func TestFailoverPosition_TieIsAnOrdinaryFailover(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newStreamingCluster(t, 3, 48, false)
		c.App(c.ahead).sequence.Store(0)
		c.Kill(c.victim)
		successors := c.awaitSuccessors(100 * time.Millisecond)
		gained := make(map[string]int)
		for _, id := range successors {
			gained[id]++
		}
		if want := map[string]int{nodeID(c.ahead): 8, nodeID(c.behind): 8}; !maps.Equal(gained, want) {
			t.Errorf("the followers gained %v, want %v", gained, want)
		}

		time.Sleep(time.Second) // Nothing else may happen in this time.
		store := c.App(c.behind)
		store.mu.Lock()
		defer store.mu.Unlock()
		if len(store.changes) != len(c.led) {
			t.Errorf("got the events %v, want one for each of %d partitions", store.changes, len(c.led))
		}
		for _, e := range store.changes {
			if e.Action != "failed over" || e.From != nodeID(c.victim) || e.To == "" {
				t.Errorf("got the event %q, want a failover from %s", e, nodeID(c.victim))
			}
		}
		if got := store.copies.Load(); got != 0 {
			t.Errorf("a follower made %d copies, want none", got)
		}
	})
}
