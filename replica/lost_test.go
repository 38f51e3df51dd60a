package replica

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

func (l rotLab) wantDamaged(node, key int) {
	l.T.Helper()
	_, err := l.on(node).blobs.Get(l.timeout(5*time.Second), rotKey(key))
	wantError(l.T, err, ErrDamaged)
}

func (l rotLab) setReplicationFactor(factor int) {
	l.T.Helper()
	must(l.T, l.kit(1).Admin().Configure(l.ctx, clusterkit.Settings{ReplicationFactor: factor}))
	l.Await(time.Minute, "the partition has its replicas", func() bool {
		p := l.partition()
		return p.InSync() == factor && len(p.Replicas) == factor && p.Move == nil
	})
}

func (l rotLab) evictBlobsFromLog() {
	for range 8 {
		must(l.T, l.on(1).texts.Set(l.ctx, "{rot}", strings.Repeat("x", 256<<10)))
	}
}

// acceptLoss promotes the primary. It checks that the key is gone, that few others are, and that the replicas agree.
func (l rotLab) acceptLoss(key, replicas int) {
	l.T.Helper()
	must(l.T, l.kit(1).Admin().PromoteReplica(l.ctx, l.partition().Primary, l.partition().ID))
	l.Await(time.Minute, "the damage is gone", func() bool {
		p := l.partition()
		return !p.HasDamage() && p.InSync() == replicas && p.Losses == 1
	})
	_, err := l.on(1).blobs.Get(l.ctx, rotKey(key))
	wantError(l.T, err, ErrNotFound)
	count := 0
	for _, err := range l.on(1).blobs.Scan(l.ctx, "") {
		must(l.T, err)
		count++
	}
	if count < rotKeys-10 {
		l.T.Errorf("only %d keys are left", count)
	}
	for node := range l.Running() {
		if got := l.storedBlobs(node); got != count {
			l.T.Errorf("node %d has %d keys, want %d", node, got, count)
		}
	}
}

func (l rotLab) storedBlobs(node int) int {
	tables := l.on(node).blobs.service.Server()
	index := l.partition().Index
	var span kv.Span
	tables.Inspect(func(e *engine.Engine) { span, _ = e.Replication.Span(index) })
	count, err := tablestate.CountKeys(tables.Storage(), span, "blobs", l.ctx.Err)
	must(l.T, err)
	return count
}

func TestLostRange_IsCopiedAroundAndThenAccepted(t *testing.T) {
	// The first blob shares its block with the position of the partition.
	for _, key := range []int{0, 50} {
		t.Run(fmt.Sprint(key), func(t *testing.T) {
			runRot(t, func(l rotLab) {
				l.evictBlobsFromLog()
				for node := 1; node <= 3; node++ {
					l.flipBit(node, key)
				}
				l.wantDamaged(1, key)
				l.Start(4)
				l.setReplicationFactor(4)
				l.Stop(4)
				l.Start(4)
				wantError(l.T, l.findDamage(4), kv.ErrDamaged)
				l.wantDamaged(4, key)
				l.acceptLoss(key, 4)
			})
		})
	}
}

func TestAcceptedLoss_KeepsLaterWritesAndReachesAReplicaThatWasDown(t *testing.T) {
	runRot(t, func(l rotLab) {
		l.Stop(3)
		for _, key := range []int{30, 50} {
			l.flipBit(1, key)
			l.flipBit(2, key)
		}
		l.wantDamaged(1, 30)
		must(l.T, l.on(1).blobs.Set(l.ctx, rotKey(30), l.values[rotKey(30)]))
		l.Await(time.Minute, "both replicas are damaged", func() bool { return l.partition().NoIntactReplica() })
		wantError(l.T, l.kit(1).Admin().PromoteReplica(l.ctx, l.partition().Primary), clusterkit.ErrConflict)
		l.acceptLoss(50, 2)
		l.wantBlob(l.on(1), 30)
		l.Start(3)
		l.Healthy()
		if got, want := l.storedBlobs(3), l.storedBlobs(1); got != want {
			l.T.Errorf("the returned replica has %d keys, want %d", got, want)
		}
	})
}

func TestLostRangeOfTheOnlyReplica_DelaysADrainUntilItIsAccepted(t *testing.T) {
	runRot(t, func(l rotLab) {
		l.setReplicationFactor(1)
		l.evictBlobsFromLog()
		drained := l.partition().Primary
		l.flipBit(nodeNumber(drained), 50)
		l.wantDamaged(1, 50)
		must(l.T, l.on(1).blobs.Set(l.ctx, rotKey(50), l.values[rotKey(50)]))
		if err := l.kit(1).Admin().Drain(l.timeout(20*time.Second), drained, nil); err == nil {
			l.T.Fatal("the drain has deleted the damaged replica")
		}
		if p := l.partition(); len(p.Replicas) > 2 || p.Replica(drained) == nil {
			l.T.Fatalf("the replicas are %+v, want the drained one and at most one copy", p.Replicas)
		}
		must(l.T, l.kit(1).Admin().PromoteReplica(l.ctx, l.partition().Primary, l.partition().ID))
		must(l.T, l.kit(1).Admin().Drain(l.timeout(time.Minute), drained, nil))
		l.wantBlob(l.on(1), 10)
		l.wantBlob(l.on(1), 50)
	})
}

// The unreadable files also cover keys that belong to no replica of the node.
func TestTemporaryReadErrorOfTheOnlyReplica_LosesNothing(t *testing.T) {
	runRot(t, func(l rotLab) {
		l.setReplicationFactor(1)
		l.Await(time.Minute, "every partition has one replica", func() bool {
			hasMore := func(p *topology.Partition) bool { return len(p.Replicas) > 1 }
			return !slices.ContainsFunc(raftState(l.kit(1)).Partitions, hasMore)
		})
		node := nodeNumber(l.partition().Primary)
		for i := range 100 {
			must(l.T, l.on(1).texts.Set(l.ctx, fmt.Sprint(i), "in all partitions"))
		}
		must(l.T, l.on(1).blobs.SetMany(l.ctx, l.values))
		must(l.T, l.on(node).blobs.service.Server().Storage().Flush(l.ctx))
		synctest.Wait()
		paths, err := filepath.Glob(filepath.Join(server.Dir(l.Dir(node)), "data", "[0-9]*.sst"))
		must(l.T, err)
		for _, path := range paths {
			must(l.T, os.Rename(path, path+".away"))
		}
		wantError(l.T, l.findDamage(node), kv.ErrDamaged)
		time.Sleep(5 * time.Second) // the length of the outage
		for _, path := range paths {
			must(l.T, os.Rename(path+".away", path))
		}
		l.Await(2*time.Minute, "the damage ends", func() bool { return !l.partition().HasDamage() })
		must(l.T, l.findDamage(node))
		for key := range rotKeys {
			l.wantBlob(l.on(1), key)
		}
	})
}
