package systemtest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestHealth_NamesTheErrorOfACopy(t *testing.T) {
	const text = "the state has another format"
	for name, test := range map[string]struct {
		node         int
		delay        time.Duration // of each failure
		failsWhenOut bool
	}{
		"a restart":              {node: 3},
		"a join":                 {node: 4},
		"slow failures":          {node: 3, delay: 8 * time.Second},
		"the role out fails too": {node: 3, failsWhenOut: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var isFaulty atomic.Bool
				c := clustertest.NewCluster(t, 4, func(ck *clusterkit.ClusterKit) any {
					ck.OnTransition(func(_ context.Context, tr clusterkit.Transition) error {
						fails := tr.After == clusterkit.RoleLearner ||
							(test.failsWhenOut && tr.After == clusterkit.RoleOut)
						if !fails || !isFaulty.Load() || ck.GetMyNodeID() != nodeID(test.node) {
							return nil
						}
						time.Sleep(test.delay)
						return errors.New(text)
					})
					return nil
				}, clustertest.Volatile)
				isFaulty.Store(true)
				c.Restart(test.node)
				time.Sleep(20 * time.Second)
				for seconds := 20; seconds < 150; seconds += 5 {
					problems := c.Node(0).Health().Problems
					isNamed := slices.ContainsFunc(problems, func(p topology.Problem) bool {
						return strings.Contains(p.Message, nodeID(test.node)) && p.Error == text
					})
					advisesWaiting := slices.ContainsFunc(problems, func(p topology.Problem) bool {
						return strings.Contains(p.Advice, "wait for the copies")
					})
					if !isNamed || advisesWaiting {
						t.Errorf("after %d s: got %v, want the error, and no advice to wait", seconds, problems)
					}
					time.Sleep(5 * time.Second)
				}
				isFaulty.Store(false)
				c.WaitHealthy()
			})
		})
	}
}

func flushForever(ctx context.Context) { <-ctx.Done() }

func TestHealth_NamesAPermanentGoroutineOfTheHook(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			onOwnCopy(ck, func(string, *clusterkit.Node) {
				if ck.GetMyNodeID() == nodeID(3) {
					go flushForever(ctx)
				}
			})
			return nil
		})
		c.Restart(3)
		time.Sleep(45 * time.Second)
		health := c.Node(0).Health()
		found := health.Find(topology.ProblemHookSlow)
		if len(found) != 1 || found[0].Severity != topology.SeverityWarning || found[0].Subject.Node != nodeID(3) ||
			!strings.Contains(found[0].Message, "flushForever") || !strings.Contains(found[0].Advice, "MinCopyTime") {
			t.Errorf("got %v, want a warning with the function and the fix", health.Problems)
		}
		end()
		c.WaitHealthy()
	})
}

// The first call of a table from a hook starts the goroutines of the node's own connections.
func TestOnPartitionChange_GoroutinesOfTheNodeDoNotCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes atomic.Int32
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			table := replica.New[string](ck, "copies", replica.Options{})
			onOwnCopy(ck, func(id string, _ *clusterkit.Node) {
				if ck.GetMyNodeID() == nodeID(3) && table.Set(t.Context(), id, id) == nil {
					writes.Add(1)
					_ = ck.Admin().Configure(t.Context(), clusterkit.Settings{NodeCopies: 3})
				}
			})
			return nil
		})
		c.Restart(3)
		time.Sleep(25 * time.Second)
		if learners := learnersOf(c.Node(3)); len(learners) > 0 || writes.Load() == 0 {
			t.Errorf("after %d writes, the node still copies %v", writes.Load(), learners)
		}
	})
}

func TestShutdown_WaitsForABackgroundCopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var running, ended atomic.Int32
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			onOwnCopy(ck, func(string, *clusterkit.Node) {
				running.Add(1)
				go func() {
					time.Sleep(40 * time.Second)
					running.Add(-1)
					ended.Add(1)
				}()
			})
			return nil
		}, func(_ int, o *clusterkit.Options) {
			o.Config.ReplicationFactor, o.Storage = 1, clusterkit.StorageVolatile
		})
		before := ended.Load()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		must(t, c.Node(1).Shutdown(ctx))
		if running.Load() > 0 || ended.Load() == before {
			t.Errorf("the source has stopped after %d copies, and during %d", ended.Load()-before, running.Load())
		}
	})
}
