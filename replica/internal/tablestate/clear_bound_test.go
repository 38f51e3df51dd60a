package tablestate

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
)

// rangeCounter counts the range deletes of one storage batch.
type rangeCounter struct {
	enginetest.Store
	count int
}

func (c *rangeCounter) DeleteRange(span kv.Span) {
	c.count++
	c.Store.DeleteRange(span)
}

// newWideNode returns the primary of many partitions with 16 buckets each, and names for tables.
func newWideNode(t *testing.T, partitions, tables int) (n *singleNode, names []string) {
	cluster := enginetest.Topology("a")
	cluster.Partitions = slices.Repeat(cluster.Partitions, partitions)
	cluster.InitialPartitions, cluster.Buckets = partitions, 16*partitions
	for i := range tables {
		names = append(names, fmt.Sprint("table-", i))
	}
	return newSingleNode(t, "a", cluster), names
}

// applyClears does the disk work until all partitions have applied the drops. It returns the number of range deletes
// in each storage batch, and the most partitions that one has cleared.
func (n *singleNode) applyClears() (rangeDeletes []int, mostPartitions int) {
	for {
		logBatch := n.NextLogBatch()
		if logBatch != nil {
			n.LogWritten(replicationtest.SegmentBytes)
		}
		batch := n.NextStorageBatch()
		if batch == nil && logBatch == nil {
			break
		} else if batch == nil {
			continue
		}
		w := &rangeCounter{Store: n.disk.Store}
		n.must(batch.WriteTo(w))
		n.StorageWritten()
		partitions := 0
		for range batch.Entries {
			partitions++
		}
		rangeDeletes, mostPartitions = append(rangeDeletes, w.count), max(mostPartitions, partitions)
	}
	for _, p := range n.partitions {
		if p.Applied().ClearedDrop != n.drops.newest {
			n.t.Fatalf("partition %d has applied only %+v", p.Index(), p.Applied())
		}
	}
	return rangeDeletes, mostPartitions
}

func TestDrop_OfAlmostEmptyTablesDeletesOneRangeForEachRow(t *testing.T) {
	for _, size := range []struct{ partitions, tables int }{{1024, 27}, {16, 1007}} {
		n, tables := newWideNode(t, size.partitions, size.tables)
		keys := len(n.disk.Store)
		for i, table := range tables {
			n.disk.Store.Set(format.DataKey(i*37%n.Layout().Buckets, table, "a"), nil)
		}
		n.drop(tables...)
		batches, _ := n.applyClears()
		total := 0
		for _, count := range batches {
			total += count
		}
		if total > len(tables) || len(n.disk.Store) != keys {
			t.Errorf("%+v: got %d range deletes, which leave %d rows", size, total, len(n.disk.Store)-keys)
		}
	}
}

// A batch may have to read every bucket of its partitions, and to delete every span of its tables there.
func TestDrop_LimitsEachBatchAcrossTablesAndPartitions(t *testing.T) {
	for tables, limit := range map[int]int{1: 16, 27: 8, 1007: 1} {
		n, names := newWideNode(t, 64, tables)
		n.drop(names...)
		if _, partitions := n.applyClears(); partitions > limit {
			t.Errorf("one batch clears %d tables in %d partitions, want at most %d", tables, partitions, limit)
		}
	}
}
