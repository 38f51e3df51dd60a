package systemtest

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// hookOnlyCluster runs a program whose only store is OnPartitionChange. Each process counts the calls of its hook.
type hookOnlyCluster struct {
	*clustertest.Cluster[*atomic.Int32]
}

func newHookOnlyCluster(t *testing.T, nodes int, options ...clustertest.Option) hookOnlyCluster {
	t.Helper()
	return hookOnlyCluster{clustertest.NewCluster(t, nodes, func(ck *clusterkit.ClusterKit) *atomic.Int32 {
		calls := new(atomic.Int32)
		ck.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) { calls.Add(1) })
		return calls
	}, options...)}
}

// callsAfter returns the number of calls on each running node, from an event until some time after it.
func (c hookOnlyCluster) callsAfter(event func(), window time.Duration) (calls []int32) {
	for _, i := range c.Running() {
		c.App(i).Store(0)
	}
	event()
	time.Sleep(window)
	for _, i := range c.Running() {
		calls = append(calls, c.App(i).Load())
	}
	return calls
}

func (c hookOnlyCluster) replicasOn(node int) int {
	return c.Node(0).Snapshot().Loads()[nodeID(node)].Replicas
}

func (c hookOnlyCluster) isLeader(t *testing.T, node int) bool {
	response := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/consensus/leader", nil)
	c.Node(node).Handler().ServeHTTP(response, request)
	return strings.Contains(response.Body.String(), `"leader_id":"`+nodeID(node)+`"`)
}

func TestHealEarly_HookFiresOnEveryNode(t *testing.T) {
	t.Parallel()
	for name, killsLeader := range map[string]bool{"leader": true, "follower": false} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newHookOnlyCluster(t, 4)
				// Writing back the settings must not turn the default into an explicit value.
				must(t, c.Node(0).Admin().Configure(t.Context(), c.Node(0).Snapshot().Settings))
				victim := slices.IndexFunc(c.Running(), func(i int) bool { return c.isLeader(t, i) == killsLeader })
				if calls := c.callsAfter(func() { c.Kill(victim) }, 2700*time.Millisecond); slices.Contains(calls, 0) {
					t.Errorf("got %v calls, want some on every node", calls)
				}
			})
		})
	}
}

func TestHealEarly_OtherWaitsKeepTheirEffect(t *testing.T) {
	t.Parallel()
	configure := func(t *testing.T, c hookOnlyCluster, s clusterkit.Settings) {
		must(t, c.Node(0).Admin().Configure(t.Context(), s))
	}
	for name, test := range map[string]struct {
		healAfter time.Duration
		event     func(*testing.T, hookOnlyCluster)
	}{
		"graceful stop": {event: func(t *testing.T, c hookOnlyCluster) { must(t, c.Stop(3)) }},
		"option":        {healAfter: time.Minute, event: func(_ *testing.T, c hookOnlyCluster) { c.Kill(3) }},
		"setting": {event: func(t *testing.T, c hookOnlyCluster) {
			configure(t, c, clusterkit.Settings{HealAfter: time.Minute})
			c.Kill(3)
		}},
		"announced restart": {event: func(t *testing.T, c hookOnlyCluster) {
			must(t, c.Node(3).PrepareRestart(t.Context(), time.Minute))
			c.Kill(3)
		}},
		"mass failure": {event: func(t *testing.T, c hookOnlyCluster) {
			configure(t, c, clusterkit.Settings{MinInSyncReplicas: 1}) // Refused writes would heal immediately.
			c.Kill(3)
			time.Sleep(time.Second)
			c.Kill(4)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newHookOnlyCluster(t, 5, func(_ int, o *clusterkit.Options) {
					o.Config.HealAfter = test.healAfter
				})
				early := c.callsAfter(func() { test.event(t, c) }, 55*time.Second)
				if late := c.callsAfter(func() {}, 10*time.Second); slices.Max(early) > 0 || slices.Contains(late, 0) {
					t.Errorf("got %v calls in 55 s and %v in the next 10 s, want only the latter", early, late)
				}
			})
		})
	}
}

// The other nodes stop calling a node that holds nothing, so it must find its own way back.
func TestHealEarly_ReplacedNodeReturnsFromACut(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newHookOnlyCluster(t, 4)
		share := c.replicasOn(3)
		c.Partition(3)
		time.Sleep(50 * time.Second)
		if record := c.Node(0).Snapshot().Node(nodeID(3)); record == nil || c.replicasOn(3) != 0 {
			t.Errorf("got the record %v and %d replicas, want only a record", record, c.replicasOn(3))
		}
		c.Heal()
		c.WaitHealthy()
		if got := c.replicasOn(3); got != share {
			t.Errorf("the node has %d replicas, want %d", got, share)
		}
	})
}

func TestHealEarly_ReturningNodeKeepsUnreplacedReplicas(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var copyTime atomic.Int64
		c := clustertest.NewCluster(t, 4, func(ck *clusterkit.ClusterKit) any {
			slowCopies(&copyTime)(ck)
			return nil
		}, withVolatileStorage)
		before := c.Node(0).Snapshot()
		copyTime.Store(int64(time.Hour))
		c.Kill(3)
		time.Sleep(5 * time.Second)
		isMoving := func(p *clusterkit.Partition) bool { return p.Move != nil }
		if !slices.ContainsFunc(c.Node(0).Snapshot().Partitions, isMoving) {
			t.Fatal("healing has not started")
		}
		copyTime.Store(0)
		c.Restart(3)
		c.WaitHealthy()
		for i, p := range c.Node(0).Snapshot().Partitions {
			if was := before.Partitions[i]; (was.Replica(nodeID(3)) == nil) != (p.Replica(nodeID(3)) == nil) {
				t.Errorf("%s has the replicas %+v, want %+v", p.ID, p.Replicas, was.Replicas)
			}
		}
	})
}

func TestCrashLoop_CopiesEnd(t *testing.T) {
	t.Parallel()
	for _, downtime := range []time.Duration{0, 3 * time.Second, 25 * time.Second} {
		t.Run(downtime.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newHookOnlyCluster(t, 4)
				share := c.replicasOn(3)
				var copies []int32
				for range 8 {
					copies = append(copies, c.callsAfter(func() {
						c.Kill(3)
						time.Sleep(downtime)
						c.Restart(3)
					}, 8*time.Second)[0])
				}
				t.Log("copies after each crash:", copies)
				if slices.Max(copies[6:]) > 0 {
					t.Error("the copies do not end")
				}
				must(t, c.Node(0).Admin().Rebalance(t.Context()))
				time.Sleep(40 * time.Second)
				if got := c.replicasOn(3); got != share {
					t.Errorf("the node has %d replicas after Rebalance, want %d", got, share)
				}
			})
		})
	}
}
