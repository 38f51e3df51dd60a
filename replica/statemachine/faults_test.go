package statemachine_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

type command = statemachine.Command[add]

func (f *faults) onApply(hook func(node string, command *command) error) { f.beforeApply.Store(&hook) }

func (c *cluster) isInSync(node int, key string) bool {
	r := c.partitionOf(key).Replica(nodeID(node))
	return r != nil && r.State == clusterkit.ReplicaInSync
}

// otherPartitionKey returns a key that is not in the partition of key.
func (c *cluster) otherPartitionKey(key string) string {
	for i := 0; ; i++ {
		if c.partitionOf(keyName(i)).Index != c.partitionOf(key).Index {
			return keyName(i)
		}
	}
}

func TestStorageError_TakesOnlyThatReplicaOutOfService(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		key := keyName(0)
		victim := c.ownerOf(key)
		c.onApply(func(node string, command *command) error {
			if node == nodeID(victim) && command.Key == key {
				return errors.New("the disk is broken")
			}
			return nil
		})
		c.add(0, key, 1)
		c.await("the replica has left", func() bool { return !c.isInSync(victim, key) })
		if other := c.otherPartitionKey(key); !c.isInSync(victim, other) {
			t.Error("the node has left another partition too")
		}
		c.addToAll(100)
		c.beforeApply.Store(nil)
		c.check()
	})
}

func (c *cluster) proposePoison(key string) error {
	once := statemachine.WithIdempotencyKey("poison")
	_, err := c.App(0).Propose(c.t.Context(), key, add{Amount: 1000, Note: "poison"}, once)
	return err
}

// poison makes every replica panic at a command for key, and returns the key's partition once all have stopped.
func (c *cluster) poison(key string) int {
	c.t.Helper()
	c.onApply(func(_ string, command *command) error {
		if command.Value.Note == "poison" {
			panic("a bug")
		}
		return nil
	})
	err := c.proposePoison(key)
	if !errors.Is(err, replica.ErrUnknown) || !errors.Is(err, statemachine.ErrStopped) {
		c.t.Fatalf("the command returned %v, want ErrUnknown and ErrStopped", err)
	}
	return c.partitionOf(key).Index
}

func TestPanic_StopsOnlyItsPartitionUntilABuildCanApplyIt(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		key := keyName(0)
		partition := c.poison(key)
		time.Sleep(10 * time.Second) // The replicas try again.

		_, err := c.App(0).Propose(t.Context(), key, add{Amount: 1})
		if !errors.Is(err, replica.ErrUnavailable) || !strings.Contains(err.Error(), "a bug") {
			t.Errorf("the next command returned %v, want ErrUnavailable with the panic", err)
		}
		if _, err := c.total(key); !errors.Is(err, statemachine.ErrStopped) {
			t.Errorf("a read returned %v, want ErrStopped", err)
		}
		if status := c.status(1, partition); status.Phase != machine.PhaseStopped || status.FailedCommand == 0 {
			t.Errorf("the status is %+v", status)
		}
		c.add(0, c.otherPartitionKey(key), 1)

		c.beforeApply.Store(nil)
		c.totals[key] += 1000
		for node := range 3 {
			c.await("the replica has recovered", func() bool { return c.status(node, partition).Problem == "" })
		}
		c.check()
	})
}

func TestSkip_RemovesTheCommandThatNoReplicaCanApply(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		key := keyName(0)
		c.poison(key)
		c.succeed(c.skip(key, false))
		c.addToAll(1)
		c.check()
		err := c.proposePoison(key)
		if !errors.Is(err, statemachine.ErrDiscarded) {
			t.Errorf("a repetition returned %v, want ErrDiscarded", err)
		}
	})
}

// The idempotency key follows its key into a child, whose log has never had the command.
func TestSkip_IsStillReportedAfterSplits(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		keys := make([]string, 6)
		for i := range keys {
			keys[i] = keyName(i)
			c.poison(keys[i])
			c.succeed(c.skip(keys[i], false))
			// The replica that reports its recovery last leaves the in-sync set for a moment.
			c.await("all replicas have recovered", func() bool {
				return !attach.Of(c.Node(0)).Topology().Partitions[c.partitionOf(keys[i]).Index].HasDamage()
			})
			c.addToAll(1)
			c.check()
		}
		for _, count := range []int{8, 16} {
			c.succeed(c.Node(0).Admin().SplitPartitions(t.Context(), count))
			for _, key := range keys {
				if err := c.proposePoison(key); !errors.Is(err, statemachine.ErrDiscarded) {
					t.Errorf("the repetition in %s returned %v, want ErrDiscarded", c.partitionOf(key).ID, err)
				}
			}
		}
		c.check()
	})
}

func TestHang_MovesThePrimaryRoleAndEndsByItself(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		key := keyName(0)
		victim := c.ownerOf(key)
		resume := make(chan struct{})
		c.onApply(func(node string, command *command) error {
			if node == nodeID(victim) && command.Key == key {
				<-resume
			}
			return nil
		})
		c.add(0, key, 1)
		c.addToAll(100)
		if c.isInSync(victim, key) {
			t.Error("the replica that hangs is in-sync")
		}
		close(resume)
		c.check()
	})
}

func TestGoexit_InApplyStopsOnlyThatReplica(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		victim := c.ownerOf("alice")
		c.onApply(func(node string, _ *command) error {
			if node == nodeID(victim) {
				runtime.Goexit()
			}
			return nil
		})
		c.add(0, "alice", 1)
		c.beforeApply.Store(nil)
		c.check()
	})
}

func TestSkip_RemovesACommandThatHangsOnEveryReplica(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		key := keyName(0)
		testEnded := make(chan struct{})
		defer close(testEnded)
		c.onApply(func(_ string, command *command) error {
			if command.Value.Note == "endless" {
				<-testEnded
			}
			return nil
		})
		_, err := c.App(0).Propose(t.Context(), key, add{Amount: 1000, Note: "endless"})
		if !errors.Is(err, replica.ErrUnknown) {
			t.Fatalf("the command returned %v, want ErrUnknown", err)
		}
		c.add(0, c.otherPartitionKey(key), 1)
		c.succeed(c.skip(key, false))
		for node := range 3 {
			if err := c.Stop(node); err != nil {
				t.Log(err)
			}
			c.Restart(node)
			c.await("the replica applies", func() bool {
				return c.status(node, c.partitionOf(key).Index).Phase == machine.PhaseApplying && c.isInSync(node, key)
			})
		}
		c.addToAll(1)
		c.check()
	})
}

// promote accepts a loss in the partition of a key, as soon as the cluster allows that.
func (c *cluster) promote(key string) {
	c.t.Helper()
	c.await("the promotion is accepted", func() bool {
		p := c.partitionOf(key)
		return c.Node(c.anyNode()).Admin().PromoteReplica(c.t.Context(), p.Primary, p.ID) == nil
	})
}

func TestPromote_StartsAgainIfEveryDirectoryIsLost(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.awaitTrims() // Otherwise the replicas would rebuild the state from their logs.
		key := keyName(0)
		partition := c.partitionOf(key).Index
		c.Kill(0, 1, 2)
		for node := range 3 {
			paths := must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(node)), "*", fmt.Sprint(partition))))
			if err := os.RemoveAll(paths[0]); err != nil {
				t.Fatal(err)
			}
		}
		c.Restart(0, 1, 2)
		if _, err := c.App(0).Propose(t.Context(), key, add{}); !errors.Is(err, statemachine.ErrStopped) {
			t.Fatalf("a command returned %v, want ErrStopped", err)
		}
		c.promote(key)
		maps.DeleteFunc(c.totals, func(key string, _ int64) bool { return c.partitionOf(key).Index == partition })
		c.addToAll(50)
		c.check()
	})
}

func TestSnapshot_ThatOmitsItsIndexIsNeverTrusted(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		forget := func(_ string, state *counterState) error {
			state.Last = 0
			return nil
		}
		c.beforeSave.Store(&forget)
		key := keyName(0)
		partition := c.partitionOf(key).Index
		c.await("the mistake shows", func() bool {
			c.add(0, key, 1)
			if status := c.status(0, partition); status.Floor != 0 {
				t.Fatalf("the log was trimmed: %+v", status)
			}
			return strings.Contains(fmt.Sprint(c.Node(0).Health().Problems), "it must include what Applied returns")
		})
	}, smallLog)
}

func TestSnapshot_DoesNotDelayCommands(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		var saves atomic.Int64
		slow := func(string, *counterState) error {
			saves.Add(1)
			time.Sleep(20 * time.Second)
			return nil
		}
		c.beforeSave.Store(&slow)
		started := time.Now()
		c.addToAll(100)
		if took := time.Since(started); took > 2*time.Second || saves.Load() == 0 {
			t.Errorf("the commands took %v, with %d snapshots", took, saves.Load())
		}
		c.beforeSave.Store(nil)
		c.await("the log is trimmed", func() bool { return c.status(0, 0).Floor != 0 })
		time.Sleep(time.Minute) // The slow snapshots end.
		c.check()
	}, smallLog)
}

func TestSavedSnapshot_WithAChangedByteIsReplaced(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.awaitTrims()
		c.Kill(2)
		snapshots := filepath.Join(machine.Dir(c.DataDir(2)), "*", "*", "state-*", stateFile)
		for _, path := range must(filepath.Glob(snapshots)) {
			changed := bytes.Replace(must(os.ReadFile(path)), []byte("key-"), []byte("kez-"), 1)
			if err := os.WriteFile(path, changed, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c.Restart(2)
		c.check()
		if copies := c.copies(2); copies != 4 {
			t.Errorf("the node has copied %d snapshots, want 4", copies)
		}
	}, smallLog)
}
