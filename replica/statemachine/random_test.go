package statemachine_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/leasetest"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

var seedCount = flag.Int("seeds", 2, "the number of histories of TestRandomFaults")

// The lifecycle matrix waits for a healthy cluster between its events. This test does not, and its machines are slow,
// so that a crash meets a replay, a snapshot or a split in progress. A seed fixes the events, but not their timing.
func TestRandomFaults_ApplyEachCommandOnce(t *testing.T) {
	t.Parallel()
	leasetest.Each(t, testRandomFaultsApplyEachCommandOnce)
}

func testRandomFaultsApplyEachCommandOnce(t *testing.T, minLease time.Duration) {
	t.Parallel()
	for seed := range *seedCount {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newClusterWithLease(t, minLease, []kind{inMemory, onDisk}[seed%2], 4, smallLog)
				playRandomFaults(c, rand.New(rand.NewPCG(uint64(seed), 0)))
			})
		})
	}
}

func playRandomFaults(c *cluster, random *rand.Rand) {
	slowSave := func(string, *counterState) error {
		time.Sleep(300 * time.Millisecond)
		return nil
	}
	c.beforeSave.Store(&slowSave)
	c.openTime.Store(int64(200 * time.Millisecond))
	var failingNode atomic.Value
	c.onApply(func(node string, _ *command) error {
		if failingNode.Load() == node {
			return errors.New("the disk is broken")
		}
		return nil
	})
	stop := c.startPersistentLoad()

	// Only one node loses its directories, so some replica always has the state.
	forgetful := random.IntN(4)
	for range 12 {
		node := random.IntN(4)
		switch event := random.IntN(7); event {
		case 0:
			c.Restart(node)
		case 1:
			c.Restart(0, 1, 2, 3)
		case 2:
			c.Kill(node)
			time.Sleep(time.Duration(random.IntN(4000)) * time.Millisecond)
			c.Restart(node)
		case 3:
			failingNode.Store(nodeID(node))
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
			failingNode.Store("")
		case 4:
			c.awaitAllApplying() // The replica must not be the only one that is in-sync.
			c.Kill(forgetful)
			if err := os.RemoveAll(machine.Dir(c.DataDir(forgetful))); err != nil {
				c.t.Fatal(err)
			}
			c.Restart(forgetful)
		default:
			if count := len(c.Node(0).Snapshot().Partitions); count < 16 {
				c.WaitHealthy()
				_ = c.Node(0).Admin().SplitPartitions(c.t.Context(), 2*count) // A damaged replica refuses it.
			}
		}
		time.Sleep(time.Duration(random.IntN(600)) * time.Millisecond)
	}
	stop()
	c.awaitAllApplying()
	c.check()
}

// awaitAllApplying waits until the cluster is healthy, and every replica of the machine is in service.
func (c *cluster) awaitAllApplying() {
	c.t.Helper()
	c.await("every replica applies its log", func() bool {
		for _, node := range c.Running() {
			if c.manager(node) == nil {
				return false
			}
			for _, status := range c.manager(node).Statuses() {
				if status.Phase != machine.PhaseApplying {
					return false
				}
			}
		}
		return true
	})
	c.WaitHealthy()
}

// startPersistentLoad proposes commands from a client, and repeats each until its outcome is known.
func (c *cluster) startPersistentLoad() (stop func()) {
	counters := must(statemachine.Dial[add, int64](c.Client(), machineName))
	var stopped atomic.Bool
	var callers sync.WaitGroup
	for i := range keyCount {
		key := keyName(i)
		callers.Go(func() {
			for want := int64(1); !stopped.Load() && !c.t.Failed(); want++ {
				var total int64
				err := replica.ErrUnavailable
				for range 20 {
					if errors.Is(err, replica.ErrUnavailable) || errors.Is(err, replica.ErrUnknown) {
						time.Sleep(100 * time.Millisecond)
						once := statemachine.WithIdempotencyKey(fmt.Sprint(want))
						total, err = counters.Propose(c.t.Context(), key, add{Amount: 1}, once)
					}
				}
				if !errors.Is(err, replica.ErrAlreadyApplied) && (err != nil || total != want) {
					c.t.Errorf("Propose(%q) = %d, %v; want %d", key, total, err, want)
				}
				c.mu.Lock()
				c.totals[key] = want
				c.mu.Unlock()
			}
		})
	}
	stop = func() {
		stopped.Store(true)
		callers.Wait()
	}
	c.t.Cleanup(stop)
	return stop
}
