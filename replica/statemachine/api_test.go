package statemachine_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// runInMemory runs a test in virtual time, on three nodes with the machine in memory.
func runInMemory(t *testing.T, test func(*testing.T, *cluster), options ...statemachine.Option) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) { test(t, newCluster(t, inMemory, 3, options...)) })
}

func TestIdempotencyKey_ReturnsTheFirstResultAfterEveryNodeHasRestarted(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		once := statemachine.WithIdempotencyKey("order-1")
		propose := func(amount int64) (int64, error) {
			return c.App(0).Propose(t.Context(), "alice", add{Amount: amount}, once)
		}
		c.totals["alice"] = must(propose(100))
		for range 100 {
			c.add(0, "alice", 1)
		}
		c.await("the command is trimmed", func() bool { return c.status(0, c.partitionOf("alice").Index).Floor != 0 })
		c.Kill(0, 1, 2)
		c.Restart(0, 1, 2)
		if total, err := propose(100); total != 100 || err != nil {
			t.Errorf("the repetition returned %d, %v; want 100", total, err)
		}
		if _, err := propose(5); !errors.Is(err, replica.ErrKeyReused) {
			t.Errorf("another command returned %v, want ErrKeyReused", err)
		}
		c.check()
	})
}

func TestPropose_ThatGivesUpStillTakesEffectOnEveryReplica(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		ctx, hangUp := context.WithCancel(t.Context())
		c.onApply(func(string, *command) error {
			hangUp()
			time.Sleep(time.Second)
			return nil
		})
		once := statemachine.WithIdempotencyKey("order-1")
		if _, err := c.App(0).Propose(ctx, "alice", add{Amount: 100}, once); !errors.Is(err, replica.ErrUnknown) {
			t.Errorf("got %v, want ErrUnknown", err)
		}
		c.totals["alice"] = must(c.App(1).Propose(t.Context(), "alice", add{Amount: 100}, once))
		if c.totals["alice"] != 100 {
			t.Errorf("the repetition returned %d", c.totals["alice"])
		}
		c.check()
	})
}

func TestPropose_NeedsMinInSyncReplicas(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, inMemory, 5)
		c.add(0, "alice", 1)
		owner := c.ownerOf("alice")
		c.WaitHealthy()
		if err := c.Node(owner).Admin().Configure(t.Context(), clusterkit.Settings{HealAfter: -1}); err != nil {
			t.Fatal(err)
		}
		for _, r := range c.partitionOf("alice").Replicas {
			if r.Node != nodeID(owner) {
				c.Kill(nodeNumber(r.Node))
			}
		}
		c.await("the followers have left", func() bool { return c.partitionOf("alice").InSync() == 1 })
		_, err := c.App(owner).Propose(t.Context(), "alice", add{Amount: 1})
		if !errors.Is(err, replica.ErrUnavailable) || !errors.Is(err, replica.ErrTooFewReplicas) {
			t.Errorf("got %v, want ErrTooFewReplicas", err)
		}
		if total, err := c.total("alice"); total != 1 || err != nil {
			t.Errorf("a read returned %d, %v; want 1", total, err)
		}
	})
}

func TestCommand_HasThePrimarysTime(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		times := make(chan time.Time, 3)
		c.onApply(func(_ string, command *command) error {
			times <- command.Time
			return nil
		})
		proposed := time.Now()
		c.add(0, "alice", 1)
		first := <-times
		if first.Before(proposed) || first.After(time.Now()) || first != <-times || first != <-times {
			t.Errorf("the command has the time %v or others, and was proposed at %v", first, proposed)
		}
	})
}

func TestRead_RunsOnlyOnTheOwner(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.add(0, "{alice}/savings", 7)
		owner := c.ownerOf("alice")
		own := errors.New("the function's own error")
		var total int64
		read := func(m *counters) error {
			total = m.Totals["{alice}/savings"]
			return own
		}
		if err := c.App(owner).read(t.Context(), "{alice}/savings", read); err != own || total != 7 {
			t.Errorf("the owner read %d, %v", total, err)
		}
		err := c.App((owner+1)%3).read(t.Context(), "{alice}/savings", read)
		redirect, ok := errors.AsType[*clusterkit.NotPrimaryError](err)
		if !ok || redirect.Primary.ID != nodeID(owner) {
			t.Errorf("a follower returned %v", err)
		}
		err = c.App(owner).read(t.Context(), "alice", func(*counters) error { panic("a bug") })
		if !errors.Is(err, replica.ErrPanicked) {
			t.Errorf("a panic returned %v", err)
		}
		c.add(0, "{alice}/savings", 1)
	})
}

func TestRead_SeesWhatTheFormerPrimaryHasAcknowledged(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		former := c.ownerOf("alice")
		c.onApply(func(node string, _ *command) error {
			if node != nodeID(former) {
				time.Sleep(time.Second)
			}
			return nil
		})
		for range 3 {
			c.add(former, "alice", 1)
		}
		c.Kill(former)
		c.await("the role has moved", func() bool { return c.ownerOf("alice") != former })
		if total, err := c.total("alice"); total != 3 || err != nil {
			t.Errorf("the new primary read %d, %v; want 3", total, err)
		}
	})
}

func TestRead_FailsOnAPrimaryThatIsCutOff(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		former := c.ownerOf("alice")
		c.Partition(former)
		c.add((former+1)%3, "alice", 1)
		err := c.App(former).read(t.Context(), "alice", func(m *counters) error {
			t.Errorf("the former primary has read %d", m.Totals["alice"])
			return nil
		})
		if err == nil {
			t.Error("the read has succeeded")
		}
	})
}

func TestDial_ProposesFromOutsideTheCluster(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		client := c.Client()
		counters := must(statemachine.Dial[add, int64](client, machineName))
		if total, err := counters.Propose(t.Context(), "alice", add{Amount: 5}); total != 5 || err != nil {
			t.Errorf("got %d, %v", total, err)
		}

		type newerAdd struct {
			Amount   int64
			Currency string
			Limit    *int
		}
		newer := must(statemachine.Dial[newerAdd, int64](client, machineName))
		if total, err := newer.Propose(t.Context(), "alice", newerAdd{Amount: 1}); total != 6 || err != nil {
			t.Errorf("a command without the new field returned %d, %v", total, err)
		}
		_, withField := newer.Propose(t.Context(), "alice", newerAdd{Amount: 1, Currency: "EUR"})
		_, withZero := newer.Propose(t.Context(), "alice", newerAdd{Amount: 1, Limit: new(0)})
		_, otherType := must(statemachine.Dial[string, int64](client, machineName)).Propose(t.Context(), "alice", "1")
		_, unknown := must(statemachine.Dial[add, int64](client, "other")).Propose(t.Context(), "alice", add{})
		_, tooLarge := counters.Propose(t.Context(), "alice", add{Note: strings.Repeat("x", 1<<20)})
		asTable := must(replica.Dial[add](client, machineName, replica.Options{})).Set(t.Context(), "alice", add{})
		for _, tc := range []struct{ got, want error }{
			{withField, replica.ErrTypeMismatch}, {withZero, replica.ErrTypeMismatch},
			{otherType, replica.ErrTypeMismatch},
			{unknown, replica.ErrUnknownTable}, {tooLarge, replica.ErrTooLarge}, {asTable, replica.ErrInvalid},
		} {
			if !errors.Is(tc.got, tc.want) {
				t.Errorf("got %v, want %v", tc.got, tc.want)
			}
		}
		c.totals["alice"] = 6
		c.check()
	})
}

func TestNew_RefusesAnInvalidDeclaration(t *testing.T) {
	t.Parallel()
	open := func(string) (*counters, error) { return nil, errors.New("the machine was opened") }
	type set = *statemachine.Set[*counters, add, int64]
	for name, declare := range map[string]func(*clusterkit.ClusterKit) set{
		"no name":     func(node *clusterkit.ClusterKit) set { return statemachine.New(node, "", open) },
		"no function": func(node *clusterkit.ClusterKit) set { return statemachine.New[*counters](node, "a", nil) },
		"an option": func(node *clusterkit.ClusterKit) set {
			return statemachine.New(node, "a", open, statemachine.WithApplyTimeout(0))
		},
		"the name of a table": func(node *clusterkit.ClusterKit) set {
			replica.New[string](node, "a", replica.Options{})
			return statemachine.New(node, "a", open)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 0, declare)
				startErr := c.Start(0)
				_, proposeErr := c.App(0).Propose(t.Context(), "alice", add{})
				readErr := c.App(0).Read(t.Context(), "alice", func(*counters) error { return nil })
				for _, err := range []error{startErr, proposeErr, readErr} {
					if !errors.Is(err, replica.ErrInvalid) {
						t.Errorf("got %v, want ErrInvalid", err)
					}
				}
			})
		})
	}
}

// flood proposes commands for one key, without waiting for their results, until d has passed. It returns the number of
// commands that may have taken effect.
func (c *cluster) flood(d, interval time.Duration, command add) int64 {
	var accepted atomic.Int64
	var callers sync.WaitGroup
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(interval) {
		callers.Go(func() {
			ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Millisecond)
			defer cancel()
			_, err := c.App(c.ownerOf("alice")).Propose(ctx, "alice", command)
			if !errors.Is(err, replica.ErrUnavailable) {
				accepted.Add(1)
			}
		})
	}
	callers.Wait()
	return accepted.Load()
}

func TestSlowApply_CausesBackpressure(t *testing.T) {
	for _, slowOne := range []string{"every replica", "a needed follower"} {
		t.Run(slowOne, func(t *testing.T) {
			runInMemory(t, func(t *testing.T, c *cluster) {
				follower := (c.ownerOf("alice") + 1) % 3
				if slowOne != "every replica" {
					c.Kill((follower + 1) % 3)
				}
				c.onApply(func(node string, _ *command) error {
					if slowOne == "every replica" || node == nodeID(follower) {
						time.Sleep(100 * time.Millisecond)
					}
					return nil
				})
				// The slow replica can apply 600 of the 1,200 commands.
				accepted := c.flood(time.Minute, 50*time.Millisecond, add{Amount: 1})
				lag := c.status(follower, c.partitionOf("alice").Index).Lag
				if accepted < 450 || accepted > 670 || lag > 10*time.Second {
					t.Errorf("the primary has accepted %d commands, and the follower is %v behind", accepted, lag)
				}
				c.beforeApply.Store(nil)
				c.totals["alice"] = accepted
				if slowOne != "every replica" {
					c.Restart((follower + 1) % 3)
				}
				c.check()
			})
		})
	}
}

func TestLearner_JoinsOnlyWhenItsMachineHasCaughtUp(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.Kill(2)
		c.addToAll(10)
		time.Sleep(2 * time.Second) // A learner need not have the commands of the last second.
		c.onApply(func(node string, _ *command) error {
			if node == nodeID(2) {
				time.Sleep(200 * time.Millisecond)
			}
			return nil
		})
		c.Restart(2)
		key := keyName(0)
		c.await("the replica is in-sync", func() bool { return c.isInSync(2, key) })
		partition := c.partitionOf(key).Index
		if got, want := c.status(2, partition).Applied, c.status(0, partition).Applied; got != want {
			t.Errorf("the replica has joined at command %d, and the others are at %d", got, want)
		}
	})
}

func TestVolatileNodes_KeepTheStateWhileOneRuns(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := &faults{}
		c := &cluster{t: t, faults: f, totals: make(map[string]int64)}
		c.Cluster = clustertest.NewCluster(t, 3,
			func(node *clusterkit.ClusterKit) app { return onDisk.declare(node, f, smallLog) },
			func(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageVolatile })
		for node := range 3 {
			c.addToAll(30)
			c.Restart(node)
			c.check()
		}
		c.Kill(0, 1, 2)
		c.Restart(0, 1, 2)
		clear(c.totals)
		c.addToAll(1)
		c.check()
	})
}

// echo returns its command, so that a test can choose a result.
type echo struct{ last uint64 }

const echoFile = "last"

func openEcho(dir string) (*echo, error) {
	saved, err := os.ReadFile(filepath.Join(dir, echoFile))
	if errors.Is(err, os.ErrNotExist) {
		return &echo{}, nil
	} else if err != nil {
		return nil, err
	}
	last, err := strconv.ParseUint(string(saved), 10, 64)
	return &echo{last: last}, err
}

func (e *echo) Applied() (uint64, error)      { return e.last, nil }
func (e *echo) Checksum() (uint64, error)     { return e.last, nil }
func (e *echo) Close() error                  { return nil }
func (e *echo) Prune(func(string) bool) error { return nil }

func (e *echo) Apply(command statemachine.Command[int]) ([]byte, error) {
	e.last = command.Index
	return make([]byte, command.Value), nil
}

func (e *echo) Snapshot() func(string) error {
	last := strconv.AppendUint(nil, e.last, 10)
	return func(dir string) error { return os.WriteFile(filepath.Join(dir, echoFile), last, 0o600) }
}

func TestPropose_ReportsAResultThatIsTooLarge(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		set := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *statemachine.Set[*echo, int, []byte] {
			return statemachine.New(node, "echo", openEcho)
		}).App(0)
		if _, err := set.Propose(t.Context(), "a", 1<<20+1); !errors.Is(err, replica.ErrAlreadyApplied) {
			t.Errorf("got %v, want ErrAlreadyApplied", err)
		}
		if result, err := set.Propose(t.Context(), "a", 1<<20); len(result) != 1<<20 || err != nil {
			t.Errorf("got %d bytes, %v", len(result), err)
		}
	})
}

func TestKeyIn_StaysInItsPartition(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *statemachine.Set[*counters, add, int64] {
			return statemachine.New(node, machineName, func(dir string) (*counters, error) {
				return new(faults).open("", dir)
			})
		})
		var keys []string
		for partition := range 6 {
			keys = append(keys, must(c.App(0).KeyIn(partition)))
		}
		if _, err := c.App(0).KeyIn(6); !errors.Is(err, replica.ErrInvalid) {
			t.Errorf("an unknown partition returned %v", err)
		}
		if err := c.Node(0).Admin().SplitPartitions(t.Context(), 12); err != nil {
			t.Fatal(err)
		}
		for partition, key := range keys {
			if got := must(c.Node(0).GetPartition(key)).Index; got != partition {
				t.Errorf("%q is in partition %d, want %d", key, got, partition)
			}
		}
	})
}

// syncsThroughPointer is a Machine, but only a pointer to it is a Syncer.
type syncsThroughPointer struct{ *counters }

func (*syncsThroughPointer) Sync() error { return nil }

func TestNew_RefusesASyncThatItCouldNotCall(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 0, func(node *clusterkit.ClusterKit) any {
			return statemachine.New(node, "a", func(string) (m syncsThroughPointer, _ error) { return m, nil })
		})
		if err := c.Start(0); !errors.Is(err, replica.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
	})
}
