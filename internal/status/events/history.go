package events

import (
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// History retains the most recent topologies in version order, so that a node can send a client only the changes since
// the version that the client has. The zero value is empty. It is safe for concurrent use.
//
// Suppose that a client has seen version 70, and reconnects when the cluster has version 72. The node rebuilds versions
// 70 and 71 from the newest one, and can report each change. That takes little memory, because the older versions are
// reverse deltas: if a failover has changed 5 of 1,000 partitions, the older version keeps only those 5.
type History struct {
	mu     sync.Mutex
	newest HistoryEntry
	deltas []delta // oldest first
}

// minPartitionBudget is how many replaced partitions the deltas of a small cluster may hold. They take about 15 MB.
const minPartitionBudget = 1 << 15

// HistoryEntry is a topology and the time at which this process received it.
type HistoryEntry struct {
	Topology   *topology.Topology
	ReceivedAt time.Time
}

// delta is an older topology, stored without the partitions that it shares with its successor.
type delta struct {
	HistoryEntry                       // Topology.Partitions is nil
	partitions   []*topology.Partition // the partitions that differ from the successor's
	complete     bool                  // partitions holds all partitions, because the partition count changed
}

// restore rebuilds the full topology from the delta and its successor.
func (d delta) restore(next HistoryEntry) HistoryEntry {
	t := *d.Topology
	if d.complete {
		t.Partitions = d.partitions
	} else {
		t.Partitions = slices.Clone(next.Topology.Partitions)
		for _, old := range d.partitions {
			t.Partitions[old.Index] = old
		}
	}
	return HistoryEntry{&t, d.ReceivedAt}
}

// Add adds t as the newest topology, and drops the oldest ones beyond limit, which must be at least 2.
// It drops more of them if they have changed many partitions; see dropLargeDeltas.
// It ignores t unless its version is the highest so far. A topology of another cluster resets the history.
func (h *History) Add(t *topology.Topology, limit int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch last := h.newest; {
	case last.Topology == nil || last.Topology.ClusterID != t.ClusterID:
		h.deltas = nil
	case last.Topology.Version >= t.Version:
		return
	default:
		// Keep at most limit-2 deltas, which leaves room for the new delta and for t.
		if n := len(h.deltas); n+1 >= limit {
			h.deltas = slices.Delete(h.deltas, 0, n+2-limit)
		}
		h.deltas = append(h.deltas, newDelta(last, t))
		h.dropLargeDeltas(max(minPartitionBudget, 2*len(t.Partitions)))
	}
	h.newest = HistoryEntry{fsm.WithoutReceipts(t), time.Now()}
}

// dropLargeDeltas drops the oldest deltas until the others hold at most budget partitions. The caller holds h.mu.
//
// Suppose that four nodes spread 16,384 partitions in 130 versions. Those versions replace each partition many times,
// and a cluster at rest commits nothing that would push them out. A limit on the versions alone would keep 50 MB.
func (h *History) dropLargeDeltas(budget int) {
	for i, d := range slices.Backward(h.deltas) {
		if budget -= len(d.partitions); budget < 0 {
			h.deltas = slices.Delete(h.deltas, 0, i+1)
			return
		}
	}
}

// newDelta returns last as a delta against its successor.
func newDelta(last HistoryEntry, next *topology.Topology) delta {
	stripped := *last.Topology
	stripped.Partitions = nil
	d := delta{HistoryEntry: HistoryEntry{&stripped, last.ReceivedAt}}
	if len(last.Topology.Partitions) != len(next.Partitions) {
		d.partitions = last.Topology.Partitions
		d.complete = true
		return d
	}
	for i, old := range last.Topology.Partitions {
		if next.Partitions[i] != old {
			d.partitions = append(d.partitions, old)
		}
	}
	return d
}

// Entries yields the topologies that were retained at the time of the call, newest first.
func (h *History) Entries() iter.Seq[HistoryEntry] {
	h.mu.Lock()
	defer h.mu.Unlock()
	current := h.newest
	deltas := slices.Clone(h.deltas)
	return func(yield func(HistoryEntry) bool) {
		if current.Topology == nil || !yield(current) {
			return
		}
		for _, d := range slices.Backward(deltas) {
			current = d.restore(current)
			if !yield(current) {
				return
			}
		}
	}
}

// Get returns the topology with the given version, or nil if it is not retained.
func (h *History) Get(version uint64) *topology.Topology {
	for entry := range h.Entries() {
		if entry.Topology.Version == version {
			return entry.Topology
		}
		if entry.Topology.Version < version {
			break
		}
	}
	return nil
}
