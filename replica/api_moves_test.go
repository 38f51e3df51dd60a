package replica

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func TestTable_SurvivesLogRotationAndFullRestarts(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{LogBytes: 32 << 20}}, func(l *apiLab) {
		must(l.T, l.on(1).numbers.Set(l.ctx, "before", 1))
		checkBlobs := l.writeBlobs(l.on(1), 10, 150)
		if rotations := l.disks[1].rotations.Load(); rotations < 2 {
			l.T.Fatalf("the log was rotated %d times", rotations)
		}
		stopAndCheck := l.startCounting(l.dial(), 300*time.Millisecond)
		l.Await(time.Second, "the counters run", func() bool {
			return errorOfCall(l.on(1).numbers.Get(l.ctx, "counter-0")) == nil
		})
		l.restartAll(0)
		stopAndCheck(l.on(2))
		checkBlobs(l.on(3))
		l.wantNumber(l.on(3), "before", 1)
	})
}

func TestTable_MovesToNewNodesBySnapshot(t *testing.T) {
	for _, volatile := range []bool{false, true} {
		t.Run(fmt.Sprint("volatile=", volatile), func(t *testing.T) {
			runAPI(t, apiConfig{volatile: volatile, options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
				a := l.dial()
				stopAndCheck := l.startCounting(a, 200*time.Millisecond)
				l.Crash(3)
				checkBlobs := l.writeBlobs(a, 12, 12)
				_, err := a.add(l.ctx, "once", 1, WithIdempotencyKey("once"))
				must(l.T, err)
				for i := 3; i <= 5; i++ {
					l.Start(i)
				}
				l.awaitBalance()
				for i := 1; i <= 2; i++ {
					must(l.T, l.kit(i).Leave(l.timeout(time.Minute)))
					l.Stop(i)
				}
				stopAndCheck(l.on(4))
				checkBlobs(l.on(5))
				_, err = a.add(l.ctx, "once", 1, WithIdempotencyKey("once"))
				must(l.T, err)
				l.wantNumber(a, "once", 1)
			})
		})
	}
}

// A replica that has started from a snapshot cannot tell whether an idle client's write has taken effect.
// The client must therefore get the response of the former primary.
func TestPlannedMove_FailsNoWriteOfAnIdleClient(t *testing.T) {
	runAPI(t, apiConfig{volatile: true, options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		l.writeBlobs(l.on(1), 48, 48)
		admin := l.kit(1).Admin()
		must(l.T, admin.PauseRebalancing(l.ctx, time.Hour, "the test moves the partitions"))
		l.Start(4)
		var idleClients [4]*Table[int]
		for i := range idleClients {
			idleClients[i] = l.dialWithPosition("numbers", replog.Position{})
		}
		for _, node := range []int{1, 2, 3, 1, 2, 3} {
			key := l.keyOn(node)
			partition, err := l.on(1).numbers.Partition(key)
			must(l.T, err)
			var writers sync.WaitGroup
			moving, stopWriters := context.WithCancel(l.ctx)
			for _, table := range idleClients {
				writers.Go(func() { l.writeUntilDone(moving, table, key) })
			}
			must(l.T, admin.MovePartition(l.ctx, topology.PartitionID(partition), "", "node-4"))
			l.Await(time.Minute, "node 4 is the primary", func() bool {
				return l.kit(1).Snapshot().Partitions[partition].Primary == "node-4"
			})
			stopWriters()
			writers.Wait()
		}
	})
}

// writeUntilDone writes a key until ctx ends.
func (l *apiLab) writeUntilDone(ctx context.Context, table *Table[int], key string) {
	for ctx.Err() == nil {
		if err := table.Set(l.ctx, key, 1); err != nil {
			l.T.Errorf("write during a planned move: %v", err)
			return
		}
	}
}

func TestPlannedMove_RedirectsAWriteThatCannotReachTheFormerPrimary(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		key := l.keyOn(3)
		numbers := l.dial().numbers
		must(l.T, numbers.Set(l.ctx, key, 1))
		partition, err := numbers.Partition(key)
		must(l.T, err)
		admin := l.kit(1).Admin()
		must(l.T, admin.PauseRebalancing(l.ctx, time.Hour, "the test moves the partition"))
		l.Net.Cut(clientIP, nodeIP(3))
		written := make(chan error, 1)
		go func() { written <- numbers.Set(l.timeout(5*time.Second), key, 2) }()
		synctest.Wait()
		must(l.T, admin.MovePartition(l.ctx, topology.PartitionID(partition), "", "node-1"))
		l.Await(3*time.Second, "the client knows the new primary", func() bool {
			primary, _ := numbers.raw.DB().Router().Cluster().Routes().Primary(partition)
			return primary == "node-1"
		})
		select {
		case err := <-written:
			must(l.T, err)
		case <-time.After(300 * time.Millisecond):
			l.T.Fatal("the write still waits for the former primary")
		}
		l.wantNumber(l.on(1), key, 2)
	})
}

func TestSplit_LosesNothingWhenANodeCrashes(t *testing.T) {
	for _, delay := range []time.Duration{time.Millisecond, 3 * time.Millisecond, 6 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			runAPI(t, apiConfig{}, func(l *apiLab) {
				stopAndCheck := l.startCounting(l.dial(), 2*time.Millisecond)
				time.Sleep(10 * time.Millisecond)
				admin := l.kit(2).Admin()
				var split sync.WaitGroup
				split.Go(func() { _ = admin.SplitPartitions(l.timeout(time.Second), 12) }) // The crash may abort it.
				time.Sleep(delay)
				l.Crash(3)
				time.Sleep(30 * time.Millisecond)
				stopAndCheck(l.on(1))
				split.Wait()
				l.Start(3)
				l.awaitBalance()
				must(l.T, admin.SplitPartitions(l.ctx, 12))
				l.restartAll(0)
				stopAndCheck(l.on(3))
			})
		})
	}
}
