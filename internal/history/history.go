// Package history remembers the newest topologies of a cluster, so that whoever has one
// of them can be told what has changed since.
package history

import (
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// History holds topologies in the order of their versions: the newest one, and of each
// other what came to be different. The zero value is empty. It may be used concurrently.
type History struct {
	mu     sync.Mutex
	newest Step
	past   []past // the oldest first
}

// Step is a topology, and when this process learned of it.
type Step struct {
	Topology *topology.Topology
	Learned  time.Time
}

// past is a step without the partitions that are the same in the next one.
type past struct {
	Step
	partitions []*topology.Partition
	whole      bool // all are there: the next one has another number of them
}

// before returns the step with what it has in common with the next one.
func (p past) before(next Step) Step {
	t := *p.Topology
	if t.Partitions = p.partitions; !p.whole {
		t.Partitions = slices.Clone(next.Topology.Partitions)
		for _, old := range p.partitions {
			t.Partitions[old.Index] = old
		}
	}
	return Step{&t, p.Learned}
}

// Keep remembers a topology that is newer than all others, and forgets the oldest when there
// are more than most. One of another cluster replaces them all.
func (h *History) Keep(t *topology.Topology, most int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch last := h.newest; {
	case last.Topology == nil || last.Topology.ClusterID != t.ClusterID:
		h.past = nil
	case last.Topology.Version >= t.Version:
		return
	default:
		if n := len(h.past); n+1 >= most {
			h.past = slices.Delete(h.past, 0, n+2-most)
		}
		h.past = append(h.past, until(last, t))
	}
	h.newest = Step{t.WithoutReceipts(), time.Now()}
}

// until returns a step as it is remembered once another one follows.
func until(last Step, next *topology.Topology) past {
	bare := *last.Topology
	p := past{
		Step: Step{&bare, last.Learned}, partitions: bare.Partitions,
		whole: len(bare.Partitions) != len(next.Partitions),
	}
	if bare.Partitions = nil; p.whole {
		return p
	}
	p.partitions = nil
	for i, old := range last.Topology.Partitions {
		if next.Partitions[i] != old {
			p.partitions = append(p.partitions, old)
		}
	}
	return p
}

// Steps yields what is remembered, the newest first.
func (h *History) Steps() iter.Seq[Step] {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, all := h.newest, slices.Clone(h.past)
	return func(yield func(Step) bool) {
		if at.Topology == nil || !yield(at) {
			return
		}
		for _, p := range slices.Backward(all) {
			if at = p.before(at); !yield(at) {
				return
			}
		}
	}
}

// Recall returns the topology of a version, or nil when it is not remembered.
func (h *History) Recall(version uint64) *topology.Topology {
	for s := range h.Steps() {
		if s.Topology.Version == version {
			return s.Topology
		}
		if s.Topology.Version < version {
			break
		}
	}
	return nil
}
