package clustertest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

func declareSessions(node *clusterkit.ClusterKit) *replica.Table[string] {
	return replica.New[string](node, "sessions", replica.Options{TTL: time.Hour})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// inBothClocks runs a test in real time, and then in virtual time.
func inBothClocks(t *testing.T, test func(*testing.T)) {
	t.Run("real", test)
	t.Run("virtual", func(t *testing.T) { bubble.Test(t, test) })
}

// describePlacement returns the primary and the holders of each partition.
func describePlacement(t *clusterkit.Topology) string {
	var text strings.Builder
	for _, p := range t.Partitions {
		var holders []string
		for _, r := range p.Replicas {
			holders = append(holders, r.Node)
		}
		fmt.Fprintln(&text, p.ID, p.Primary, holders)
	}
	return text.String()
}

func TestNewCluster_PlacesPartitionsAlikeInEveryRun(t *testing.T) {
	for _, size := range []int{3, 5} {
		placements := make(map[string]int)
		for run := range 4 {
			// The copies end in a different order in each run.
			copyPartition := func(_ context.Context, change clusterkit.Transition) error {
				time.Sleep(time.Duration((change.Partition+run)%4) * 10 * time.Millisecond)
				return nil
			}
			bubble.Test(t, func(t *testing.T) {
				cluster := clustertest.NewCluster(t, size, func(node *clusterkit.ClusterKit) any {
					node.OnTransition(copyPartition)
					return nil
				})
				placements[describePlacement(cluster.Node(0).Snapshot())]++
			})
		}
		if len(placements) != 1 {
			t.Errorf("%d nodes have formed %d placements, want 1:\n%v", size, len(placements), placements)
		}
	}
}

// At two copies in each round, this cluster would not form before NewCluster gives up.
func TestNewCluster_FormsWithSlowCopies(t *testing.T) {
	copySlowly := func(_ context.Context, change clusterkit.Transition) error {
		if change.After == clusterkit.RoleLearner {
			time.Sleep(2 * time.Second)
		}
		return nil
	}
	bubble.Test(t, func(t *testing.T) {
		clustertest.NewCluster(t, 5, func(node *clusterkit.ClusterKit) any {
			node.OnTransition(copySlowly)
			return nil
		}, func(_ int, options *clusterkit.Options) { options.Config.PartitionCount = 64 })
	})
}

func TestNewCluster_IsBalancedAndInSync(t *testing.T) {
	for _, size := range []int{1, 2, 3, 6} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			cluster := clustertest.NewCluster(t, size, declareSessions)
			primaries := make(map[string]int)
			for _, p := range cluster.Node(size - 1).Snapshot().Partitions {
				primaries[p.Primary]++
				if p.InSync() != min(3, size) {
					t.Errorf("a partition has %d in-sync replicas, want %d", p.InSync(), min(3, size))
				}
			}
			for i := range cluster.Len() {
				if got := primaries[cluster.Node(i).GetMyNodeID()]; got != 6/size {
					t.Errorf("node %d has %d primaries, want %d", i, got, 6/size)
				}
			}
		})
	}
}

// Virtual time counts only timers, so this test does not depend on the speed of the machine.
func TestNewCluster_WaitsForNoLongTimer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		started := time.Now()
		cluster := clustertest.NewCluster(t, 3, declareSessions)
		must(t, cluster.App(0).Set(t.Context(), "key", "value"))
		cluster.Kill(0, 1, 2)
		if elapsed := time.Since(started); elapsed > 150*time.Millisecond {
			t.Errorf("the start and the stop waited for %v", elapsed)
		}
	})
}

func BenchmarkNewCluster(b *testing.B) {
	for b.Loop() {
		test := &recorder{TB: b}
		test.run(func() { clustertest.NewCluster(test, 3, declareSessions) })
		if test.failure != "" {
			b.Fatal(test.failure)
		}
	}
}

func TestCluster_KeepsDataThroughFaults(t *testing.T) {
	inBothClocks(t, func(t *testing.T) {
		setups := 0
		cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *replica.Table[string] {
			setups++
			return declareSessions(node)
		})
		sessions, err := replica.Dial[string](cluster.Client(), "sessions", replica.Options{})
		must(t, err)
		steps := []struct {
			name  string
			fault func()
			down  int
		}{
			{"kill", func() { cluster.Kill(0) }, 1},
			{"restart", func() { cluster.Restart(0) }, 0},
			{"partition", func() { cluster.Partition(0, 1) }, 1},
			{"heal", cluster.Heal, 0},
			{"full restart", func() { cluster.Restart(0, 1, 2) }, 0},
		}
		for _, step := range steps {
			must(t, sessions.Set(t.Context(), step.name, step.name))
			step.fault()
			cluster.WaitHealthy()
			if down := len(cluster.Node(1).Health().Find(topology.ProblemNodeDown)); down != step.down {
				t.Errorf("%s: %d nodes are down, want %d", step.name, down, step.down)
			}
			if got, err := cluster.App(1).Get(t.Context(), step.name); got != step.name || err != nil {
				t.Errorf("%s: Get returned %q, %v", step.name, got, err)
			}
		}
		if setups != 7 {
			t.Errorf("setup ran %d times, want 7", setups)
		}
	})
}

func TestAdvanceTime_ExpiresKeysOfAllPartitions(t *testing.T) {
	inBothClocks(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, declareSessions)
		sessions := cluster.App(0)
		const keys = 30
		for key := range keys {
			must(t, sessions.Set(t.Context(), fmt.Sprint(key), "value"))
		}
		cluster.AdvanceTime(59 * time.Minute)
		cluster.Kill(2)
		for key := range keys {
			entry, err := sessions.GetEntry(t.Context(), fmt.Sprint(key))
			if err != nil || entry.TTL > time.Minute {
				t.Fatalf("key %d has the TTL %v, %v; want at most a minute", key, entry.TTL, err)
			}
		}
		cluster.AdvanceTime(time.Minute)
		for key := range keys {
			if _, err := sessions.Get(t.Context(), fmt.Sprint(key)); !errors.Is(err, replica.ErrNotFound) {
				t.Errorf("key %d: %v, want ErrNotFound", key, err)
			}
		}
		_, err := sessions.Update(t.Context(), "new", func(_ *string, state *replica.KeyState) error {
			if state.Clock < time.Hour {
				t.Errorf("the clock is at %v, want at least an hour", state.Clock)
			}
			return nil
		})
		must(t, err)
	})
}

func TestNewCluster_ServesHooksWithoutTables(t *testing.T) {
	inBothClocks(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *sync.Map {
			var roles sync.Map
			node.OnTransition(func(_ context.Context, transition clusterkit.Transition) error {
				roles.Store(transition.Partition, transition.After)
				return nil
			})
			return &roles
		})
		for i := range cluster.Len() {
			if attach.Of(cluster.Node(i)).Tables() != nil {
				t.Errorf("node %d declares tables", i)
			}
			for partition := range 6 {
				if _, found := cluster.App(i).Load(partition); !found {
					t.Errorf("the hook of node %d has not run for partition %d", i, partition)
				}
			}
		}
	})
}

// recorder is a testing.TB that records a fatal error, and runs its own cleanups.
type recorder struct {
	testing.TB
	failure  string
	cleanups []func()
}

func (r *recorder) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *recorder) Fatal(args ...any) { r.Fatalf("%s", fmt.Sprint(args...)) }

func (r *recorder) Fatalf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (r *recorder) run(test func()) {
	var running sync.WaitGroup
	running.Go(test)
	running.Wait()
	for i := len(r.cleanups) - 1; i >= 0; i-- {
		r.cleanups[i]()
	}
}

func TestCluster_ExplainsMisuse(t *testing.T) {
	for want, misuse := range map[string]func(testing.TB){
		"use 0 to 1000": func(t testing.TB) { clustertest.NewCluster(t, 1001, declareSessions) },
		"use 0 to 999":  func(t testing.TB) { clustertest.NewCluster(t, 0, declareSessions).Restart(-1) },
		"the table name": func(t testing.TB) {
			clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) any {
				return replica.New[int](node, "", replica.Options{})
			})
		},
		"declare none": func(t testing.TB) {
			clustertest.NewCluster(t, 1, func(*clusterkit.ClusterKit) any { return nil }).AdvanceTime(time.Second)
		},
		"at most 150 years": func(t testing.TB) {
			const century = 100 * 365 * 24 * time.Hour
			cluster := clustertest.NewCluster(t, 1, declareSessions)
			cluster.AdvanceTime(century)
			cluster.AdvanceTime(century)
		},
		"the hook's own error": func(t testing.TB) {
			clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) any {
				node.OnTransition(func(_ context.Context, change clusterkit.Transition) error {
					if change.After == clusterkit.RoleLearner {
						return errors.New("the hook's own error")
					}
					return nil
				})
				return nil
			})
		},
		"timed out waiting for a healthy cluster": func(t testing.TB) {
			cluster := clustertest.NewCluster(t, 3, declareSessions)
			cluster.Kill(1, 2)
			cluster.WaitHealthy()
		},
	} {
		bubble.Test(t, func(t *testing.T) {
			test := &recorder{TB: t}
			test.run(func() { misuse(test) })
			if !strings.Contains(test.failure, want) {
				t.Errorf("the failure is %q, want %q in it", test.failure, want)
			}
		})
	}
}

func TestPartition_CountsEachNodeOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, declareSessions)
		cluster.Partition(1, 1)
		cluster.WaitHealthy()
	})
}

func TestStart_AddsNodesAndReplacesDisks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, declareSessions)
		must(t, cluster.App(0).Set(t.Context(), "key", "value"))
		must(t, cluster.Start(7))
		cluster.WaitHealthy()
		time.Sleep(15 * time.Second) // The nodes become voters.
		must(t, cluster.Stop(0))
		if running := cluster.Running(); !slices.Equal(running, []int{1, 2, 7}) {
			t.Errorf("the nodes %v run, want 1, 2 and 7", running)
		}

		// The first node must join with an empty disk, and not create a second cluster.
		must(t, os.RemoveAll(cluster.DataDir(0)))
		must(t, cluster.Start(0))
		cluster.WaitHealthy()
		if got, err := cluster.App(0).Get(t.Context(), "key"); got != "value" || err != nil {
			t.Errorf("Get returned %q, %v", got, err)
		}
	})
}

func TestCutAndDelay_LastUntilHeal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 2, func(*clusterkit.ClusterKit) any { return nil })
		addr := cluster.Node(0).Snapshot().Node("node-1").IP
		const timeout = 100 * time.Millisecond
		timeDial := func() time.Duration {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			started := time.Now()
			if conn, err := cluster.Network(0).DialContext(ctx, addr); err == nil {
				must(t, conn.Close())
			}
			return time.Since(started).Truncate(10 * time.Millisecond)
		}
		cluster.Delay(1, 30*time.Millisecond)
		delayed := timeDial()
		cluster.Cut(0, 1)
		cut := timeDial()
		cluster.Heal()
		if healed := timeDial(); delayed != 30*time.Millisecond || cut != timeout || healed != 0 {
			t.Errorf("a dial took %v with a delay, %v with a cut and %v after Heal", delayed, cut, healed)
		}
	})
}

func TestExample_Passes(t *testing.T) { testSessionExpires(t) }

func TestDataDir_KeepsFilesUntilTheDiskIsLost(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		// Each start leaves a file, and counts those of the earlier starts.
		cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) int {
			prefix := filepath.Join(clustertest.DataDir(node), "start-")
			earlier, err := filepath.Glob(prefix + "*")
			if err := errors.Join(err, os.WriteFile(fmt.Sprint(prefix, len(earlier)), nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			return len(earlier)
		})
		cluster.Restart(1)
		if got := cluster.App(1); got != 1 {
			t.Errorf("after a restart, the setup found %d files, want 1", got)
		}
		cluster.WaitHealthy()
		cluster.Kill(1)
		if err := os.RemoveAll(cluster.DataDir(1)); err != nil {
			t.Fatal(err)
		}
		cluster.Restart(1)
		if got := cluster.App(1); got != 0 {
			t.Errorf("after the loss of the disk, the setup found %d files, want none", got)
		}
		cluster.WaitHealthy()
	})
}

func TestStart_AcceptsTheHighestNumber(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 1, clustertest.DataDir)
		cluster.Restart(999)
		cluster.WaitHealthy()
	})
}

func TestExample_Hooks(t *testing.T) {
	t.Parallel()
	bubble.Test(t, testLostDisk)
}

func TestRestart_KeepsTheAddressesOfANode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, declareSessions)
		before := cluster.Node(1).Snapshot().Node("node-1")
		cluster.Kill(1)
		cluster.Restart(1)
		cluster.WaitHealthy()
		after := cluster.Node(1).Snapshot().Node("node-1")
		if after.RaftAddr != before.RaftAddr || after.GossipAddr != before.GossipAddr {
			t.Errorf("the node was %+v, and is now %+v", before, after)
		}
	})
}

func TestCheckStore_PassesATable(t *testing.T) {
	if bubble.RaceEnabled && testing.Short() {
		t.Skip("the race detector makes it slow")
	}
	t.Parallel()
	type table = replica.Table[string]
	clustertest.CheckStore(t, clustertest.Store[*table]{
		Setup: func(node *clusterkit.ClusterKit) *table {
			return replica.New[string](node, "users", replica.Options{})
		},
		Write:  func(users *table, ctx context.Context, key, value string) error { return users.Set(ctx, key, value) },
		Delete: func(users *table, ctx context.Context, key string) error { return users.Delete(ctx, key) },
		Read: func(users *table, ctx context.Context, key string) (string, bool, error) {
			value, err := users.Get(ctx, key)
			if errors.Is(err, replica.ErrNotFound) {
				return "", false, nil
			}
			return value, true, err
		},
	})
}

func TestCheckStore_PassesItsExample(t *testing.T) {
	t.Parallel()
	testMemory(t)
}
