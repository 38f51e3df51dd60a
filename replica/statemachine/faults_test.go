package statemachine_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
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

// poison makes every replica panic at a command for key, and returns the key's partition once all have stopped.
func (c *cluster) poison(key string) int {
	c.t.Helper()
	c.onApply(func(_ string, command *command) error {
		if command.Value.Note == "poison" {
			panic("a bug")
		}
		return nil
	})
	_, err := c.App(0).Propose(c.t.Context(), key, add{Amount: 1000, Note: "poison"}, statemachine.WithIdempotencyKey("p"))
	if !errors.Is(err, replica.ErrUnknown) || !errors.Is(err, replica.ErrDamaged) {
		c.t.Fatalf("the command returned %v, want ErrUnknown and ErrDamaged", err)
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
		if _, err := c.total(key); !errors.Is(err, replica.ErrDamaged) {
			t.Errorf("a read returned %v, want ErrDamaged", err)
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

func TestPromote_DiscardsTheCommandThatNoReplicaCanApply(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		key := keyName(0)
		partition := c.poison(key)
		time.Sleep(time.Second)
		if err := c.Node(0).Admin().PromoteReplica(t.Context(), nodeID(c.ownerOf(key)), c.partitionOf(key).ID); err != nil {
			t.Fatal(err)
		}
		c.await("the primary has recovered", func() bool {
			return c.status(c.ownerOf(key), partition).Phase == machine.PhaseApplying
		})
		c.addToAll(1)
		c.check()
		_, err := c.App(0).Propose(t.Context(), key, add{Amount: 1000, Note: "poison"}, statemachine.WithIdempotencyKey("p"))
		if !errors.Is(err, statemachine.ErrDiscarded) {
			t.Errorf("a repetition returned %v, want ErrDiscarded", err)
		}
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
