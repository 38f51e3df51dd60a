package store_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

func TestNew_RefusesMistakes(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		fresh, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-9", HTTPAddr: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		backend := new(database)
		for _, test := range []struct {
			node    *clusterkit.ClusterKit
			backend store.Backend
			options store.Options
			want    error
		}{
			{nil, backend, store.Options{}, clusterkit.ErrInvalid},
			{fresh, nil, store.Options{}, clusterkit.ErrInvalid},
			{fresh, backend, store.Options{HistoryBytes: -1}, clusterkit.ErrInvalid},
			{fresh, backend, store.Options{}, nil},
			{fresh, backend, store.Options{}, clusterkit.ErrConflict},
			{l.Node(0), backend, store.Options{}, clusterkit.ErrStarted},
		} {
			if _, err := store.New(test.node, test.backend, test.options); !errors.Is(err, test.want) {
				t.Errorf("New with %+v: got %v, want %v", test, err, test.want)
			}
		}
	})
}

func TestWrite_ReturnsWhenAllReplicasHaveTheChange(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		key := l.keyIn(0, "key")
		primary, follower := l.roles(0)
		l.databases[follower].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
			return pause(ctx, 50*time.Millisecond)
		})
		for _, value := range []string{"blue", "", strings.Repeat("v", store.MaxChangeBytes-len(key))} {
			l.mustWrite(key, value)
			l.checkReplicas()
		}

		var redirect *clusterkit.NotPrimaryError
		if err := l.App(follower).Write(t.Context(), key, nil); !errors.As(err, &redirect) {
			t.Errorf("a write on a follower: got %v, want a NotPrimaryError", err)
		}
		err := l.App(primary).Read(t.Context(), key, func(partition int) error { return fmt.Errorf("%d", partition) })
		if err == nil || err.Error() != "0" {
			t.Errorf("Read returned %v, want the error 0 of its function", err)
		}
	})
}

func TestWrite_SharesCallsOfApply(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		var calls atomic.Int64
		for i := range 3 {
			l.databases[i].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
				if method == "Apply" {
					calls.Add(1)
				}
				return pause(ctx, 10*time.Millisecond)
			})
		}
		var writers sync.WaitGroup
		for i := range 300 {
			writers.Go(func() { _ = l.write(fmt.Sprint(i), "value") })
		}
		if writers.Wait(); l.failed > 0 || calls.Load() > 30 {
			t.Errorf("%d of 300 writes failed, and they took %d calls; want 0 and at most 30", l.failed, calls.Load())
		}
	})
}

func TestWrite_KeepsItsBatchesOnASlowDatabaseWithOneWriter(t *testing.T) {
	run(t, setup{partitions: 64}, func(t *testing.T, l *lab) {
		for i := range 3 {
			lock := make(chan struct{}, 1)
			l.databases[i].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
				if method != "Apply" {
					return nil
				}
				lock <- struct{}{}
				defer func() { <-lock }()
				return pause(ctx, 250*time.Millisecond)
			})
		}
		var slowest atomic.Int64
		l.atFixedRate(20*time.Millisecond, func(n int) bool { return n < 500 }, func(n int) {
			began := time.Now()
			if _ = l.write(fmt.Sprint(n), "value"); int64(time.Since(began)) > slowest.Load() {
				slowest.Store(int64(time.Since(began)))
			}
		})
		if taken := time.Duration(slowest.Load()); l.failed > 0 || taken > 2500*time.Millisecond {
			t.Errorf("%d writes have failed, and the slowest took %v", l.failed, taken)
		}
	})
}

func TestWrite_DoesNotWaitForASlowPartition(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		primary, _ := l.roles(0)
		l.databases[primary].Intercept(func(ctx context.Context, _ string, p int, c []store.Change) error {
			if hasPartition(0, p, c) {
				return pause(ctx, time.Second)
			}
			return nil
		})
		var delayed atomic.Int64
		l.atFixedRate(23*time.Millisecond, func(n int) bool { return n < 600 }, func(n int) {
			began := time.Now()
			if _ = l.write(l.keyIn(n%6, fmt.Sprint(n, "-")), "value"); n%6 != 0 && time.Since(began) > time.Second/4 {
				delayed.Add(1)
			}
		})
		if l.failed > 0 || delayed.Load() > 25 {
			t.Errorf("%d writes have failed, and %d of 500 in other partitions were late", l.failed, delayed.Load())
		}
	})
}

func (l *lab) increment(ctx context.Context, node int, key string) error {
	return l.App(node).Update(ctx, key, func(_ context.Context, partition int) ([]byte, error) {
		count, _ := strconv.Atoi(l.databases[node].Get(partition, key))
		return strconv.AppendInt(nil, int64(count+1), 10), nil
	})
}

func TestUpdate_LosesNoIncrement(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		key := l.keyIn(0, "counter")
		primary, _ := l.roles(0)
		var writers sync.WaitGroup
		for range 50 {
			writers.Go(func() {
				if err := l.increment(t.Context(), primary, key); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()

		// A change whose writer has given up no longer locks its key, but the next update must still see it.
		l.databases[primary].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
			if method != "Apply" {
				return nil
			}
			l.databases[primary].Repair()
			return pause(ctx, 3*time.Second)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := l.increment(ctx, primary, key); !errors.Is(err, clusterkit.ErrUnknown) {
			t.Errorf("an update that outlasts its context: got %v, want ErrUnknown", err)
		}
		if err := l.increment(t.Context(), primary, key); err != nil {
			t.Error(err)
		}
		l.values[key] = "52"

		err := l.App(primary).Update(t.Context(), key, func(context.Context, int) ([]byte, error) {
			return []byte("unused"), clusterkit.ErrConflict
		})
		if !errors.Is(err, clusterkit.ErrConflict) || errors.Is(err, clusterkit.ErrUnknown) {
			t.Errorf("an update whose function fails: got %v, want only ErrConflict", err)
		}
	})
}

func TestWrite_ABadChangeFailsOnlyItself(t *testing.T) {
	for name, test := range map[string]struct {
		value  string
		reject func() error
		want   error
	}{
		"too large": {strings.Repeat("v", store.MaxChangeBytes), nil, clusterkit.ErrInvalid},
		"invalid":   {"bad", func() error { return clusterkit.ErrInvalid }, clusterkit.ErrInvalid},
		"error":     {"bad", func() error { return errBroken }, errBroken},
		"panic":     {"bad", func() error { panic("bad") }, clusterkit.ErrUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				primary, _ := l.roles(0)
				l.databases[primary].Intercept(func(ctx context.Context, _ string, _ int, c []store.Change) error {
					if slices.ContainsFunc(c, func(c store.Change) bool { return string(c.Data) == "bad" }) {
						return test.reject()
					}
					return pause(ctx, 5*time.Millisecond)
				})
				key, change, version := l.keyIn(0, "key"), []byte(test.value), l.latest().Version
				insist := func() {
					for range 100 {
						if err := l.App(primary).Write(t.Context(), key, change); !errors.Is(err, test.want) {
							t.Fatalf("got %v, want %v", err, test.want)
						}
						time.Sleep(53 * time.Millisecond)
					}
				}
				if errors.Is(test.want, clusterkit.ErrInvalid) {
					insist() // No other write shows that the backend works.
				}
				if failed := l.underLoad(8, 20*time.Millisecond, 0, insist); failed > 0 {
					t.Errorf("%d other writes have failed", failed)
				}
				if l.latest().Version != version {
					t.Errorf("the cluster has reacted: %+v", l.Node(0).Health())
				}
				l.values[key] = ""
			})
		})
	}
}

// faults has the ways in which a method can break. A hang ends with the test's repair.
var faults = map[string]func(repaired <-chan struct{}) error{
	"error": func(<-chan struct{}) error { return errBroken },
	"panic": func(<-chan struct{}) error { panic("broken") },
	"hang":  func(repaired <-chan struct{}) error { <-repaired; return nil },
}

// eachFault runs a test for each fault. Its function breaks a method of one node for partition 0, until the test ends.
func eachFault(t *testing.T, s setup, test func(t *testing.T, l *lab, breakMethod func(node int, method string))) {
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			run(t, s, func(t *testing.T, l *lab) {
				repaired, repair := context.WithCancel(t.Context())
				defer repair()
				test(t, l, func(node int, broken string) {
					l.databases[node].Intercept(func(_ context.Context, m string, p int, c []store.Change) error {
						if m == broken && hasPartition(0, p, c) && repaired.Err() == nil {
							return fault(repaired.Done())
						}
						return nil
					})
				})
			})
		})
	}
}

func TestApply_AFaultOnAFollowerAffectsOnlyItsReplica(t *testing.T) {
	eachFault(t, setup{}, func(t *testing.T, l *lab, breakMethod func(int, string)) {
		_, follower := l.roles(0)
		breakMethod(follower, "Apply")
		l.mustWrite(l.keyIn(0, "first"), "value")
		if l.isInSync(0, follower) {
			t.Error("the replica has missed an acknowledged write, and is in sync")
		}
		l.awaitProblem(follower, "store method Apply")
		l.fill("later")
		for partition := 1; partition < 6; partition++ {
			if !l.isInSync(partition, follower) {
				t.Errorf("the replica of partition-%d is out too", partition)
			}
		}
	})
}

func TestApply_AFaultOnAPrimaryMovesItsRole(t *testing.T) {
	eachFault(t, setup{}, func(t *testing.T, l *lab, breakMethod func(int, string)) {
		primary, _ := l.roles(0)
		breakMethod(primary, "Apply")
		_ = l.write(l.keyIn(0, "first"), "value")
		for partition := 1; partition < 6; partition++ {
			l.mustWrite(l.keyIn(partition, "during"), "value")
		}
		l.insist(l.keyIn(0, "key"), "value", 20*time.Second)
		l.awaitProblem(primary, "store method Apply")
	})
}

func TestCopy_AFaultAffectsOnlyItsReplica(t *testing.T) {
	for _, method := range []string{"Save", "Load"} {
		t.Run(method, func(t *testing.T) {
			eachFault(t, setup{}, func(t *testing.T, l *lab, breakMethod func(int, string)) {
				l.fill("old")
				faulty, learner := l.roles(0)
				if method == "Load" {
					faulty = learner
				}
				breakMethod(faulty, method)
				l.killAndForget(learner)
				l.start(learner)
				failed := l.underLoad(1, 500*time.Millisecond, 0, func() {
					l.awaitProblem(faulty, "store method "+method)
					for partition := 1; partition < 6; partition++ {
						l.await("it is in sync", time.Minute, func() bool { return l.isInSync(partition, learner) })
					}
				})
				if failed > 0 || l.isInSync(0, learner) {
					t.Errorf("%d writes have failed, and in sync is %v", failed, l.isInSync(0, learner))
				}
				if l.databases[learner].Get(0, l.keyIn(0, "old")) == "" {
					t.Error("the old data is gone, although no copy has arrived")
				}
			})
		})
	}
}

func TestDrop_FollowsAMoveAndHealthNamesItsFaults(t *testing.T) {
	eachFault(t, setup{nodes: 4}, func(t *testing.T, l *lab, breakMethod func(int, string)) {
		l.fill("key")
		_, follower := l.roles(0)
		breakMethod(follower, "Drop")
		if err := l.Node(0).Admin().Drain(t.Context(), fmt.Sprint("node-", follower), nil); err != nil {
			t.Fatal(err)
		}
		l.awaitProblem(follower, "store method Drop")
		l.await("only one remains", time.Minute, func() bool { return len(l.databases[follower].Dump().Rows) == 1 })
	})
}

func TestCopy_TakesMinutesUnderLoad(t *testing.T) {
	// Each writer could make 10 changes per second, and the slow learner applies fewer than all of them together.
	for name, perChange := range map[string]time.Duration{"fast learner": 0, "slow learner": 40 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				primary, learner := l.roles(0)
				l.databases[primary].Intercept(func(ctx context.Context, m string, p int, _ []store.Change) error {
					if m == "Save" && p == 0 {
						return pause(ctx, 2*time.Minute)
					}
					return nil
				})
				l.databases[learner].Intercept(func(ctx context.Context, _ string, _ int, c []store.Change) error {
					return pause(ctx, time.Duration(len(c))*perChange)
				})
				l.killAndForget(learner)
				l.start(learner)
				var writers sync.WaitGroup
				deadline := time.Now().Add(15 * time.Minute)
				for writer := range 4 {
					writers.Go(func() {
						for n := 0; !l.isInSync(0, learner) && time.Now().Before(deadline); n++ {
							_ = l.write(l.keyIn(0, fmt.Sprint(writer, "-", n/2, "-")), fmt.Sprintf("%200d", n))
							time.Sleep(100 * time.Millisecond)
						}
					})
				}
				if writers.Wait(); !l.isInSync(0, learner) || l.failed > 0 || l.loads() != 6 {
					t.Errorf("in sync is %v after %d failed writes and %d copies, want true, 0 and 6",
						l.isInSync(0, learner), l.failed, l.loads())
				}
			})
		})
	}
}

func TestCopy_EndsAlthoughChangesArriveDuringEachCall(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		_, learner := l.roles(0)
		l.killAndForget(learner)
		l.databases[learner].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
			times := map[string]time.Duration{"Load": 5 * time.Second, "Apply": 300 * time.Millisecond}
			return pause(ctx, times[method])
		})
		l.start(learner)
		hasEnded := false
		l.atFixedRate(10*time.Millisecond, func(n int) bool {
			hasEnded = l.isInSync(0, learner)
			return n < 3000 && !hasEnded
		}, func(n int) { _ = l.write(l.keyIn(0, fmt.Sprint(n, "-")), "value") })
		if l.databases[learner].Repair(); !hasEnded || l.failed > 0 {
			t.Errorf("after 30 s, in sync is %v, and %d writes have failed", hasEnded, l.failed)
		}
	})
}

func TestHealth_NamesTheOptionalMethods(t *testing.T) {
	for method, fault := range map[string]string{"Split": "hang", "SwapBookmark": "error"} {
		t.Run(method, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				repaired, repair := context.WithCancel(t.Context())
				defer repair()
				l.databases[1].Intercept(func(_ context.Context, called string, _ int, _ []store.Change) error {
					if called != method || repaired.Err() != nil {
						return nil
					}
					return faults[fault](repaired.Done())
				})
				l.fill("key")
				if err := l.Node(0).Admin().SplitPartitions(t.Context(), 12); err != nil {
					t.Fatal(err)
				}
				l.awaitProblem(1, "store method "+method)
			})
		})
	}
}

func TestSplit_KeepsWritesAndPositions(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		slowDown := func(ctx context.Context, method string, _ int, _ []store.Change) error {
			if method == "Split" { // The other nodes already send changes of the new partitions.
				return pause(ctx, 100*time.Millisecond)
			}
			return pause(ctx, 200*time.Millisecond) // The split must wait for slow writes.
		}
		l.databases[1].Intercept(slowDown)
		l.underLoad(8, 20*time.Millisecond, 0, func() {
			time.Sleep(time.Second)
			if err := l.Node(0).Admin().SplitPartitions(t.Context(), 12); err != nil {
				t.Fatal(err)
			}
			l.awaitHealth()
			l.databases[1].Repair()
			l.restartInTurn()
		})
		if len(l.latest().Partitions) != 12 || l.loads() > 0 {
			t.Errorf("got %d partitions and %d copies, want 12 and 0", len(l.latest().Partitions), l.loads())
		}
	})
}

func TestSplit_NeedsItsMethod(t *testing.T) {
	run(t, setup{onlyFourMethods: true}, func(t *testing.T, l *lab) {
		if err := l.Node(0).Admin().SplitPartitions(t.Context(), 12); !errors.Is(err, clusterkit.ErrConflict) {
			t.Errorf("got %v, want ErrConflict", err)
		}
	})
}

func TestMetrics_CountChangesCatchUpsAndCopies(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		expect := func(path string, lines ...string) {
			t.Helper()
			response := httptest.NewRecorder()
			l.Node(1).Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
			for _, line := range lines {
				if !strings.Contains(response.Body.String(), line) {
					t.Errorf("%s lacks %q", path, line)
				}
			}
		}
		l.stop(1)
		l.fill("key")
		l.start(1)
		l.awaitHealth()
		expect("/metrics", "store_changes_total 6\n", "store_catch_ups_total 6\n", "store_copies_total 0\n")
		l.killAndForget(1)
		l.start(1)
		l.awaitHealth()
		expect("/status", `"store":{"catch_ups":0,"changes":0,"copies":6}`)
	})
}
