package statemachine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

func TestFailover_AppliesEachCommandOnce(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.Delay(1, 5*time.Millisecond) // Commands are in flight at each kill.
		c.Delay(2, 5*time.Millisecond)
		stop := c.startLoad(0)
		for _, victim := range []int{1, 2, 1} {
			time.Sleep(333 * time.Millisecond)
			c.Kill(victim)
			c.WaitHealthy()
			c.Restart(victim)
			c.WaitHealthy()
		}
		stop()
		c.check()
	})
}

func TestRestart_ReplaysTheLogAndCopiesNothing(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.awaitTrims()
		c.openTime.Store(int64(2 * time.Second))
		for node := range 3 {
			if node == 0 {
				c.Kill(node)
			} else if err := c.Stop(node); err != nil {
				t.Fatal(err)
			}
			c.addToAll(8)
			time.Sleep(5 * time.Second) // The primaries have many chances to trim.
			c.Restart(node)
			c.check()
			if copies := c.copies(node); copies != 0 {
				t.Errorf("node %d has copied %d snapshots", node, copies)
			}
		}
	})
}

func TestLongAbsence_BoundsTheLogAndCopiesASnapshot(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(10)
		c.Kill(2)
		c.addToAll(200)
		c.awaitTrims()
		for partition := range 4 {
			c.await("the log is trimmed", func() bool { return c.status(0, partition).LogBytes < 16<<10 })
		}
		c.openTime.Store(int64(2 * time.Second))
		c.Restart(2)
		c.check()
		if copies := c.copies(2); copies != 4 {
			t.Errorf("the node has copied %d snapshots, want 4", copies)
		}
	})
}

func TestPowerFailure_EachReplicaRebuildsFromItsOwnDisk(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.awaitTrims()
		for range 3 {
			c.addToAll(37)
			c.Kill(0, 1, 2)
			c.Restart(0, 1, 2)
			c.check()
			if copies := c.copies(0) + c.copies(1) + c.copies(2); copies != 0 {
				t.Errorf("the nodes have copied %d snapshots", copies)
			}
		}
	})
}

func TestReplacement_MovesTheStateAndDeletesTheDirectories(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.awaitTrims()
		if err := c.Start(3, 4, 5); err != nil {
			t.Fatal(err)
		}
		stop := c.startLoad(3)
		for node := range 3 {
			if err := c.Node(3).Admin().Drain(t.Context(), nodeID(node), nil); err != nil {
				t.Fatal(err)
			}
		}
		for node := range 3 {
			c.await("the old node has no directory", func() bool {
				return len(must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(node)), "*", "*")))) == 0
			})
		}
		stop()
		c.check()
	})
}

func TestLostDirectory_IsCopiedAgain(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.awaitTrims()
		c.Kill(0, 1, 2)
		for _, node := range []int{0, 1} { // One of them wins an election, because their logs are complete.
			if err := os.RemoveAll(machine.Dir(c.DataDir(node))); err != nil {
				t.Fatal(err)
			}
		}
		c.Restart(0, 1, 2)
		c.addToAll(1)
		c.check()
	})
}

// A result above 4 KiB is only in the replicas' memory, like one whose primary has died before it could store it.
func TestSplit_HandsTheRecentResultsToTheChildren(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const resultBytes = 5 << 10
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *statemachine.Set[*echo, int, []byte] {
			return statemachine.New(node, "echo", openEcho)
		})
		once := statemachine.WithIdempotencyKey("order-1")
		proposeToAll := func() {
			t.Helper()
			for i := range keyCount {
				result, err := c.App(0).Propose(t.Context(), keyName(i), resultBytes, once)
				if len(result) != resultBytes || err != nil {
					t.Errorf("%s: got %d bytes, %v; want %d", keyName(i), len(result), err, resultBytes)
				}
			}
		}
		proposeToAll()
		for range 2 {
			count := 2 * len(c.Node(0).Snapshot().Partitions)
			if err := c.Node(0).Admin().SplitPartitions(t.Context(), count); err != nil {
				t.Fatal(err)
			}
		}
		proposeToAll()
	})
}

// After a split, a parent and its child issue the same indexes. Node 2 divides its state only when both have gone on,
// and the child then needs a snapshot. It must not take the parent's later results for its own.
func TestSplit_ThatIsLateHandsOverNoLaterResult(t *testing.T) {
	const late, parents, repeated = 2, 4, 10
	runInMemory(t, func(t *testing.T, c *cluster) {
		failSaves := func(fails func(node string) bool) {
			c.beforeSave.Store(new(func(node string, _ *counterState) error {
				if fails(node) {
					return errors.New("the disk is full")
				}
				return nil
			}))
		}
		c.addToAll(2)
		failSaves(func(node string) bool { return node == nodeID(late) })
		c.succeed(c.Node(0).Admin().SplitPartitions(t.Context(), 2*parents))
		c.Kill(late)

		keys := make([]string, 2*parents)
		for i := 0; slices.Contains(keys, ""); i++ {
			key := fmt.Sprint("repeated-", i)
			keys[c.partitionOf(key).Index] = key
		}
		// The amounts differ, so that the results of two partitions are never equal.
		amountOf := func(partition int) int64 { return int64(1000 + partition) }
		propose := func(partition, number int) (int64, error) {
			once := statemachine.WithIdempotencyKey(fmt.Sprint("order-", number))
			return c.App(0).Propose(t.Context(), keys[partition], add{Amount: amountOf(partition)}, once)
		}
		for number := range repeated {
			for partition := range keys {
				must(propose(partition, number))
			}
		}
		for _, key := range keys[parents:] {
			c.await("the child has trimmed its log", func() bool {
				must(c.App(0).Propose(t.Context(), key, add{Note: strings.Repeat("x", 200)}))
				return c.status(0, c.partitionOf(key).Index).Floor != 0
			})
		}

		// The first copy fails, so the child takes the handoff before it gets a snapshot.
		until := time.Now().Add(3 * time.Second)
		failSaves(func(node string) bool { return node != nodeID(late) && time.Now().Before(until) })
		c.Restart(late)
		c.check()
		for partition := parents; partition < len(keys); partition++ {
			c.await("the late node is the primary", func() bool {
				p := c.partitionOf(keys[partition])
				if p.Primary != nodeID(late) && p.Move == nil {
					_ = c.Node(0).Admin().MovePartition(t.Context(), p.ID, p.Primary, nodeID(late)) // await repeats it.
				}
				return p.Primary == nodeID(late)
			})
			for number := range repeated {
				want := int64(number+1) * amountOf(partition)
				if got, err := propose(partition, number); got != want || err != nil {
					t.Errorf("partition %d, call %d: got %d, %v; want %d", partition, number, got, err, want)
				}
			}
		}
	}, smallLog)
}

func TestSplit_DividesTheStateWithoutCopies(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		stop := c.startLoad(0)
		for _, count := range []int{8, 16} {
			time.Sleep(time.Second)
			if err := c.Node(0).Admin().SplitPartitions(t.Context(), count); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		stop()
		c.check()
		c.Kill(0, 1, 2)
		c.Restart(0, 1, 2)
		c.check()
		if copies := c.copies(0) + c.copies(1) + c.copies(2); copies != 0 {
			t.Errorf("the nodes have copied %d snapshots", copies)
		}
	})
}
