package systemtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

// jobStart describes the start of a singleton.
type jobStart struct {
	node  int
	epoch uint64
}

// declareSingleton declares a singleton on the running nodes, such that it starts on node 1.
// It returns the name, and a channel that reports each start.
func (c ownerCluster) declareSingleton(
	job func(ctx context.Context, node int) error, options ...clusterkit.WorkloadOption,
) (string, <-chan jobStart) {
	name := c.keyOn(1)
	starts := make(chan jobStart, 100)
	for i := range c.Len() {
		workload.Singleton(c.Node(i), name, func(ctx context.Context, token clusterkit.FencingToken) error {
			starts <- jobStart{node: i, epoch: token.Epoch}
			return job(ctx, i)
		}, options...)
	}
	return name, starts
}

func nextStart(t *testing.T, starts <-chan jobStart) jobStart {
	t.Helper()
	eventually(t, "the job to start", func() bool { return len(starts) > 0 })
	return <-starts
}

func noSetup(*clusterkit.ClusterKit) {}

func TestSingleton_SuccessorWaitsInAPlannedMove(t *testing.T) {
	moves := map[string]func(context.Context, *clusterkit.ClusterKit) error{
		"Stop":  func(_ context.Context, ck *clusterkit.ClusterKit) error { return ck.Stop() },
		"Leave": func(ctx context.Context, ck *clusterkit.ClusterKit) error { return ck.Leave(ctx) },
	}
	for name, move := range moves {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var tables []*replica.Table[string]
				c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
					tables = append(tables, replica.New[string](ck, "progress", replica.Options{}))
				}, withReplicas(2))
				key := c.keyOn(1)
				var overlaps overlapDetector
				_, starts := c.declareSingleton(func(ctx context.Context, node int) error {
					defer overlaps.enter(t, key, nodeID(node))()
					<-ctx.Done()
					time.Sleep(2 * time.Second)
					return tables[node].Set(context.WithoutCancel(ctx), key, "saved")
				})
				first := nextStart(t, starts)
				if err := move(t.Context(), c.Node(1)); err != nil {
					t.Error(err)
				}
				if second := nextStart(t, starts); first.node != 1 || second.node == 1 || second.epoch <= first.epoch {
					t.Errorf("the job started as %+v and then as %+v", first, second)
				}
				if progress, err := tables[0].Get(t.Context(), key); progress != "saved" {
					t.Errorf("the job could not save its progress: %v", err)
				}
			})
		})
	}
}

func TestSingleton_HungJobDelaysOneMoveByItsGracePeriod(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, writeNodeID)
		name, starts := c.declareSingleton(func(context.Context, int) error {
			<-t.Context().Done()
			return nil
		}, clusterkit.WithGracePeriod(45*time.Second))
		nextStart(t, starts)
		started := time.Now()
		c.move(name, 2)
		time.Sleep(time.Second)
		wantReply(t, c.send(0, "GET /id?key="+name, ""), 200, "node-1") // The job does not block the partition.
		second := nextStart(t, starts)
		if waited := time.Since(started); second.node != 2 || waited.Truncate(time.Second) != 45*time.Second {
			t.Errorf("the successor started on node %d after %v", second.node, waited)
		}
		if err := c.Node(1).Stop(); !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
			t.Errorf("Stop returned %v although the job is running", err)
		}
	})
}

func TestSingleton_RestartsAfterAnAbortedMove(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		var running atomic.Int32
		name, starts := c.declareSingleton(func(ctx context.Context, _ int) error {
			if running.Add(1) > 1 {
				t.Error("the job runs twice")
			}
			defer running.Add(-1)
			<-ctx.Done()
			time.Sleep(3 * time.Second)
			return nil
		})
		first := nextStart(t, starts)
		c.move(name, 2)
		c.Kill(2)
		if second := nextStart(t, starts); second != first { // The node has never stopped being the owner.
			t.Errorf("the job started as %+v and then as %+v", first, second)
		}
	})
}

func TestSingleton_ContextEndsBeforeTheLease(t *testing.T) {
	// In the second case, the leader keeps sending pings to the node, but has no quorum to grant a lease.
	for name, isolated := range map[string][]int{"alone": {1}, "with the leader": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 5, noSetup, withoutRideThrough)
				p := c.partitionOf(c.keyOn(1))
				host := attach.Of(c.Node(1))
				_, acquired, err := host.Acquire(t.Context(), host.Topology().Partitions[p.Index])
				if err != nil {
					t.Fatal(err)
				}
				var canceledInTime atomic.Bool
				_, starts := c.declareSingleton(func(ctx context.Context, node int) error {
					<-ctx.Done()
					isPrimary := c.Node(node).IsPrimary(p)
					canceledInTime.Store(isPrimary && errors.Is(context.Cause(ctx), clusterkit.ErrNotPrimary))
					return nil
				})
				nextStart(t, starts)
				c.Partition(isolated...)
				eventually(t, "the lease to expire", func() bool { return !c.Node(1).IsPrimary(p) })
				if !canceledInTime.Load() {
					t.Error("the job's context outlasted the lease")
				}
				time.Sleep(2 * time.Millisecond)
				if acquired.Err() == nil {
					t.Error("the context of Acquire outlasted the lease")
				}
				if successor := nextStart(t, starts); successor.node == 1 {
					t.Error("the job restarted on the isolated node")
				}
			})
		})
	}
}

func TestSingleton_RestartsWithBackoffUntilItSucceeds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		calls := make(chan time.Time, 100)
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			workload.Singleton(ck, "flaky", func(context.Context, clusterkit.FencingToken) error {
				calls <- time.Now()
				switch len(calls) {
				case 1, 2:
					return errors.New("not yet")
				case 3:
					panic("a bug")
				case 4:
					runtime.Goexit()
				}
				return nil
			})
		})
		time.Sleep(10 * time.Second)
		if len(calls) != 5 {
			t.Fatalf("the job ran %d times, want 5", len(calls))
		}
		previous := <-calls
		for limit := 100 * time.Millisecond; len(calls) > 0; limit *= 2 {
			next := <-calls
			if delay := next.Sub(previous); delay < limit/2 || delay > limit {
				t.Errorf("the job restarted after %v, want %v to %v", delay, limit/2, limit)
			}
			previous = next
		}
		wantReply(t, c.send(0, "GET /metrics", ""), 200, `job_failures_total{kind="singleton",name="flaky"} 4`)
	})
}

func TestSingleton_StopWaitsWithoutASuccessor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var finished atomic.Int32
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			workload.Singleton(ck, "slow", func(ctx context.Context, _ clusterkit.FencingToken) error {
				<-ctx.Done()
				time.Sleep(2 * time.Second)
				finished.Add(1)
				return nil
			})
		})
		wantReply(t, c.send(0, "GET /metrics", ""), 200, `jobs_running{kind="singleton",name="slow"} 1`)
		if err := c.Node(0).Stop(); err != nil || finished.Load() != 1 {
			t.Errorf("Stop returned %v after %d runs had finished", err, finished.Load())
		}
	})
}

func TestSingleton_StatusNamesItsNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		name := c.keyOn(1)
		for i, want := range []string{"declare it on every node, such as node-1", `,"node":"node-1"}]`} {
			workload.Singleton(c.Node(i), name, func(context.Context, clusterkit.FencingToken) error { return nil })
			eventually(t, "the declaration", func() bool {
				return raftState(c.Node(2)).Node(nodeID(i)).Workloads != nil
			})
			wantReply(t, c.send(2, "GET /status", ""), 200, want)
		}
	})
}

func TestRunOnPrimary_CoversEachKeyOnceThroughSplitAndRestart(t *testing.T) {
	const finalCount = 12
	bubble.Test(t, func(t *testing.T) {
		var overlaps overlapDetector
		var running, calls atomic.Int32
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			workload.RunOnPrimary(ck, "indexer",
				func(ctx context.Context, partition int, token clusterkit.FencingToken) error {
					if token.Partition != partition || token.Epoch == 0 {
						t.Errorf("partition %d has the token %+v", partition, token)
					}
					call := fmt.Sprint("call ", calls.Add(1))
					for part := partition; part < finalCount; part += len(ck.Snapshot().Partitions) {
						defer overlaps.enter(t, fmt.Sprint("partition ", part), call)()
					}
					running.Add(1)
					<-ctx.Done()
					running.Add(-1)
					time.Sleep(time.Second)
					return ctx.Err()
				})
		})
		eventually(t, "a job in each partition", func() bool { return running.Load() == finalCount/2 })
		if err := c.Node(0).Admin().SplitPartitions(t.Context(), finalCount); err != nil {
			t.Fatal(err)
		}
		// The jobs from before the split are still running, so the moves of the new partitions must wait for them.
		if err := c.Node(1).Stop(); err != nil {
			t.Error(err)
		}
		c.Restart(1)
		c.WaitHealthy()
		eventually(t, "a job in each new partition", func() bool { return running.Load() == finalCount })
	})
}

// declareSplittableStore adds hooks that call onRevoked for each demotion.
func declareSplittableStore(ck *clusterkit.ClusterKit, onRevoked func()) {
	ck.OnTransition(func(_ context.Context, tr clusterkit.Transition) error {
		if tr.After == clusterkit.RoleRevoked {
			onRevoked()
		}
		return nil
	})
	ck.OnSplit(func(context.Context, clusterkit.Split) error { return nil })
}

// Each job saves to the partition of another node, and some only after all other jobs have ended.
func TestSplit_LetsJobsSaveBeforeAnyStoreIsDemoted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const jobs = 6 + 1
		var isSplitting atomic.Bool
		var running, saved atomic.Int32
		var key string
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			declareSplittableStore(ck, func() {
				if isSplitting.Load() && saved.Load() < jobs {
					t.Errorf("a store is demoted when %d of %d jobs have saved", saved.Load(), jobs)
				}
			})
			table := replica.New[int](ck, "progress", replica.Options{})
			saveAfter := func(ctx context.Context, delay time.Duration) error {
				running.Add(1)
				defer running.Add(-1)
				if <-ctx.Done(); !isSplitting.Load() {
					return nil
				}
				time.Sleep(delay)
				if err := table.Set(context.WithoutCancel(ctx), key, 1); err != nil {
					return err
				}
				saved.Add(1)
				return nil
			}
			workload.RunOnPrimary(ck, "saver",
				func(ctx context.Context, partition int, _ clusterkit.FencingToken) error {
					return saveAfter(ctx, time.Duration(partition)*400*time.Millisecond)
				})
			workload.Singleton(ck, "reporter", func(ctx context.Context, _ clusterkit.FencingToken) error {
				return saveAfter(ctx, 3*time.Second)
			})
		})
		key = c.keyOn(1)
		eventually(t, "the jobs to start", func() bool { return running.Load() == jobs })
		isSplitting.Store(true)
		defer isSplitting.Store(false)
		must(t, c.Node(0).Admin().SplitPartitions(t.Context(), 12))
		if saved.Load() != jobs {
			t.Errorf("%d of %d jobs have saved", saved.Load(), jobs)
		}
		eventually(t, "the jobs to start again", func() bool { return running.Load() == 12+1 })
	})
}

func TestSplit_ServesRequestsWhileItWaitsForAHangingJob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const grace = 3 * time.Second
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			declareSplittableStore(ck, func() {})
			serve := func(_ http.ResponseWriter, r *http.Request) {
				if time.Sleep(time.Second); r.Context().Err() != nil {
					t.Error("the split has canceled a request")
				}
			}
			ck.Mount(workload.Route(ck, "work", queryKey, http.HandlerFunc(serve)))
		})
		_, starts := c.declareSingleton(func(context.Context, int) error {
			<-t.Context().Done()
			return nil
		}, clusterkit.WithGracePeriod(grace))
		nextStart(t, starts)
		began, split := time.Now(), make(chan error, 1)
		go func() { split <- c.Node(0).Admin().SplitPartitions(t.Context(), 12) }()
		for request := "GET /work?key=" + c.keyOn(2); len(split) == 0; {
			sent := time.Now()
			wantReply(t, c.send(2, request, ""), 200, "")
			if took := time.Since(sent); took > 1100*time.Millisecond {
				t.Errorf("a request of one second has taken %v", took)
			}
		}
		must(t, <-split)
		if took := time.Since(began); took < grace || took > 2*grace {
			t.Errorf("the split has taken %v, want the job's grace period of %v", took, grace)
		}
	})
}

func TestSingleton_ReportsAnErrorAfterItsCancellation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		name, starts := c.declareSingleton(func(ctx context.Context, node int) error {
			<-ctx.Done()
			if node == 1 {
				return errors.New("cannot save the progress")
			}
			return ctx.Err()
		})
		nextStart(t, starts)
		for _, node := range []int{2, 0} {
			c.move(name, node)
			nextStart(t, starts)
		}
		metric := fmt.Sprintf(`job_failures_total{kind="singleton",name=%q} `, name)
		wantReply(t, c.send(1, "GET /metrics", ""), 200, metric+"1")
		wantReply(t, c.send(2, "GET /metrics", ""), 200, metric+"0")
	})
}

// All nodes get their signals 100 ms apart, so the last one has no successor for its jobs.
func TestShutdown_RemainingJobsSaveDuringWithdrawAndReportTheirErrors(t *testing.T) {
	errDatabase := errors.New("the database is down")
	for name, tc := range map[string]struct {
		result func(context.Context) error
		want   error
	}{
		"success":      {result: func(context.Context) error { return nil }},
		"cancellation": {result: context.Context.Err},
		"cause":        {result: context.Cause},
		"failure":      {result: func(context.Context) error { return errDatabase }, want: errDatabase},
		"explained cancellation": {
			result: func(ctx context.Context) error { return fmt.Errorf("%w: %w", errDatabase, ctx.Err()) },
		},
		"cancellation and failure": {
			result: func(ctx context.Context) error { return errors.Join(ctx.Err(), errDatabase) }, want: errDatabase,
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var isStopping atomic.Bool
				c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
					states := replica.New[int](ck, "states", replica.Options{})
					workload.RunOnPrimary(ck, "save",
						func(ctx context.Context, partition int, _ clusterkit.FencingToken) error {
							if <-ctx.Done(); !isStopping.Load() {
								return nil
							}
							if err := states.Set(context.WithoutCancel(ctx), fmt.Sprint(partition), 1); err != nil {
								t.Errorf("the job of partition %d cannot save: %v", partition, err)
							}
							return tc.result(ctx)
						})
					ck.Mount(workload.Route(ck, "echo",
						func(*http.Request) string { return "k" }, http.NotFoundHandler()))
				}, func(_ int, o *clusterkit.Options) { o.Withdraw = 4 * time.Second })
				isStopping.Store(true)
				var stops sync.WaitGroup
				errs := make([]error, 3)
				for i := range errs {
					stops.Go(func() { errs[i] = c.Node(i).Shutdown(t.Context()) })
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(2 * time.Second)
				wantReply(t, c.send(2, "GET /metrics", ""), 200, `jobs_running{kind="job",name="save"} 0`)
				wantReply(t, c.send(0, "GET /echo", ""), 404, "404 page not found")
				stops.Wait()
				if errs[0] != nil || !errors.Is(errs[2], tc.want) ||
					errors.Is(errs[2], clusterkit.ErrShutdownIncomplete) != (tc.want != nil) {
					t.Errorf("the stops returned %v, want nil from the first node and %v from the last", errs, tc.want)
				}
			})
		})
	}
}

// The first declaration attaches package workload to the node, and may come after the stop has canceled the jobs.
func TestSingleton_DoesNotBeginOnAStoppingNode(t *testing.T) {
	for name, tc := range map[string]struct{ hasRoute, isStopping bool }{
		"first declaration on a running node":  {},
		"first declaration on a stopping node": {isStopping: true},
		"later declaration on a stopping node": {hasRoute: true, isStopping: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
					if tc.hasRoute {
						workload.Route(ck, "rooms", queryKey, http.NotFoundHandler())
					}
				}, func(_ int, o *clusterkit.Options) { o.Withdraw = 4 * time.Second })
				node := c.Node(0)
				var stop sync.WaitGroup
				defer stop.Wait()
				if tc.isStopping {
					stop.Go(func() {
						if err := node.Shutdown(t.Context()); err != nil {
							t.Error(err)
						}
					})
				}
				time.Sleep(time.Second) // A stopping node is now withdrawing.

				var hasBegun atomic.Bool
				workload.Singleton(node, "late", func(context.Context, clusterkit.FencingToken) error {
					hasBegun.Store(true)
					return nil
				})
				time.Sleep(2 * time.Second)
				if want := !tc.isStopping; hasBegun.Load() != want {
					t.Errorf("the job has begun: %v, want %v", hasBegun.Load(), want)
				}
			})
		})
	}
}
