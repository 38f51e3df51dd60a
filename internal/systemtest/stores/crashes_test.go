package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

var slowCopies = settings{nodes: 3, partitions: 16, applyTime: 2 * time.Millisecond, slowCopyTime: 30 * time.Second}

// writers writes new keys at a fixed rate.
type writers struct {
	keys atomic.Int64
	stop func()

	mu sync.Mutex
	// lastTrouble is the latest end of a write that has failed, or has taken more than a second.
	lastTrouble time.Time
}

func (w *world) startWriters(prefix string, interval time.Duration) *writers {
	ws := &writers{}
	ws.stop = repeat(func() time.Duration { return interval }, func() {
		began := time.Now()
		if err := w.route(fmt.Sprint(prefix, ws.keys.Add(1))); err != nil || time.Since(began) > time.Second {
			ws.mu.Lock()
			defer ws.mu.Unlock()
			ws.lastTrouble = time.Now()
		}
	})
	return ws
}

// route writes a key, and follows its primary for up to three seconds, as a route does.
func (w *world) route(key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	for {
		err := clusterkit.ErrNotPrimary
		if p := w.primaryOf(key); p != nil {
			err = p.put(ctx, key)
		}
		isRedirect := errors.Is(err, clusterkit.ErrNotPrimary) || errors.Is(err, clusterkit.ErrNotReady)
		if !isRedirect || errors.Is(err, clusterkit.ErrUnknown) || !wakeup.Sleep(ctx, 50*time.Millisecond) {
			return err
		}
	}
}

// awaitRepairs waits under load until the cluster has stayed in sync, and then stops the writers and checks the
// databases. It returns when the cluster came in sync permanently.
func (w *world) awaitRepairs(load *writers) time.Time {
	since, ok := w.awaitCalm(repairDelay+time.Second, 20*time.Minute)
	if load.stop(); !ok {
		w.t.Fatalf("the replicas do not stay in sync under load:%s", w.problems())
	}
	w.checkConvergence()
	return since
}

// restartAfterPowerFailure starts all nodes, and expects all partitions to take writes from 5 s later on.
func (w *world) restartAfterPowerFailure() {
	began := time.Now()
	w.Restart(0, 1, 2)
	load := w.startWriters("after-", 100*time.Millisecond)
	inSync := w.awaitRepairs(load)
	outage := max(0, load.lastTrouble.Sub(began))
	w.t.Logf("writes have resumed after %v; in sync after %v and %d copies", outage, inSync.Sub(began), w.takeCopies())
	if outage > 5*time.Second {
		w.failf("writes have failed or waited until %v after the start, want at most 5 s", outage)
	}
}

func TestPowerFailure_IdleClusterResumesWritesWithinSeconds(t *testing.T) {
	run(t, slowCopies, func(w *world) {
		load := w.startWriters("before-", 50*time.Millisecond)
		time.Sleep(5 * time.Second)
		load.stop()
		time.Sleep(time.Minute)
		w.kill(0, 1, 2)
		w.restartAfterPowerFailure()
	})
}

func TestPowerFailure_BusyClusterResumesWritesWithinSecondsAndConverges(t *testing.T) {
	run(t, slowCopies, func(w *world) {
		load := w.startWriters("before-", time.Second/2000)
		time.Sleep(150 * time.Millisecond)
		for began := time.Now(); !w.haveDatabasesDiverged(); time.Sleep(time.Millisecond) {
			if time.Since(began) > time.Second {
				w.failf("the databases never differ, so a power failure would leave nothing to repair")
				break
			}
		}
		w.kill(0, 1, 2)
		load.stop()
		w.restartAfterPowerFailure()
	})
}

// haveDatabasesDiverged reports whether node-0 and node-1 differ in the number of rows of at least two partitions.
func (w *world) haveDatabasesDiverged() bool {
	first, second, differing := w.databases[0].Dump(), w.databases[1].Dump(), 0
	for partition := range w.partitions {
		if len(first.Rows[partition]) != len(second.Rows[partition]) {
			differing++
		}
	}
	return differing >= 2
}

// Only a partition that the node has led can have a change there that the other replicas lack.
func TestCrash_NodeCopiesOnlyThePartitionsThatItLed(t *testing.T) {
	run(t, slowCopies, func(w *world) {
		const crashed = 1
		load := w.startWriters("key-", 50*time.Millisecond)
		time.Sleep(10 * time.Second)
		before := w.topology()
		w.kill(crashed)
		time.Sleep(time.Second)
		began := time.Now()
		w.Restart(crashed)
		took := w.awaitRepairs(load).Sub(began)

		copied := w.databases[crashed].takeLoaded()
		w.t.Logf("in sync after %v, with copies of the partitions %v", took, copied)
		wasFollower := func(index int) bool { return before.Partitions[index].Primary != nodeID(crashed) }
		if len(copied) > 6 || slices.ContainsFunc(copied, wasFollower) {
			w.failf("the node has copied the partitions %v, want only those that it led, and at most 6", copied)
		}
		if count := w.takeCopies(); count > 0 {
			w.failf("the other nodes have made %d copies, want none", count)
		}
		if took > 40*time.Second {
			w.failf("the node was in sync after %v, want at most 40 s", took)
		}
	})
}
