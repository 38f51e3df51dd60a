package replica

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

func TestWatermarks_LargePartitionLeavesASmallNodeBeforeItIsFull(t *testing.T) {
	t.Parallel()
	const small = "node-4"
	setup := func(node *clusterkit.ClusterKit) *Table[[]byte] {
		table := New[[]byte](node, "blobs", Options{})
		options := NodeOptions{MemoryBytes: 64 << 20}
		if node.GetMyNodeID() == small {
			options.MemoryBytes = inputSize[int64](32<<20, 24<<20)
		}
		_ = Configure(node, options) // Start returns the error too.
		return table
	}
	runLab(t, 4, true, setup, func(l *lab[*Table[[]byte]]) {
		node := l.Running()[1]
		isSettled := func() bool {
			topo := raftState(node.Kit)
			return topo.Rebalance.Done && topo.HasReplicas(small) &&
				!slices.ContainsFunc(topo.Partitions, topo.LacksReplica)
		}
		isOnSmallNode := func(tag string) bool {
			index, err := node.App.Partition(tag)
			must(l.T, err)
			return node.Kit.Snapshot().Partitions[index].Replica(small) != nil
		}
		l.Await(time.Minute, "the cluster is balanced", isSettled)
		tags := []string{"{a}", "{b}", "{c}", "{d}", "{e}", "{f}"}
		tag := tags[slices.IndexFunc(tags, isOnSmallNode)]
		value := make([]byte, 32<<10)
		for i := range raftState(node.Kit).Node(small).CapacityBytes / int64(len(value)) {
			_, _ = rand.Read(value) // It never fails.
			must(l.T, node.App.Set(l.T.Context(), fmt.Sprint(tag, i), value))
			time.Sleep(100 * time.Millisecond) // the write rate
		}
		l.Await(time.Minute, "the partition has moved", func() bool { return !isOnSmallNode(tag) && isSettled() })
		if lines := l.Logged("storage is full"); len(lines) > 0 {
			l.T.Errorf("the node became full: %q", lines)
		}
	})
}

func TestVolatile_LostPartitionStartsEmptyWithHigherRevisions(t *testing.T) {
	adjust := func(o *clusterkit.Options) { o.Config.ReplicationFactor = 1 }
	runAPI(t, apiConfig{volatile: true, adjust: adjust}, func(l *apiLab) {
		index, err := l.on(1).numbers.Partition("key")
		must(l.T, err)
		owner := nodeNumber(l.kit(1).Snapshot().Partitions[index].Primary)
		table := l.on(owner%3 + 1).numbers
		write := func() Entry[int] {
			must(l.T, table.Set(l.ctx, "key", 1))
			entry, err := table.GetEntry(l.ctx, "key")
			must(l.T, err)
			return entry
		}
		before := write()
		l.Crash(owner) // A node that stops would hand the partition over.
		l.Await(10*time.Second, "the loss is logged", func() bool { return len(l.Logged("event=data_loss")) > 0 })
		_, err = table.GetEntry(l.ctx, "key")
		wantError(l.T, err, ErrNotFound)
		if after := write(); after.Revision <= before.Revision {
			l.T.Errorf("the revision went from %d to %d", before.Revision, after.Revision)
		}
	})
}
