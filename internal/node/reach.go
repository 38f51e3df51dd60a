package node

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// offerPause is the pause before a write is offered again to a node that was taken
// out of the in-sync set.
const offerPause = 100 * time.Millisecond

// reach knows the nodes that do not take what this one sends. They are served no
// copy until they do: writes would wait for them again.
type reach struct {
	mu     sync.Mutex
	missed map[string]map[int]missedWrite // by node and partition, the last one each
	copies map[int]servedCopies           // by partition
}

// missedWrite is one that a replica has not taken, and without which it was acknowledged.
type missedWrite struct {
	partition *topology.Partition // as the write found it
	send      sender
}

// servedCopies are the versions of the topology at which copies of a partition were
// served and refused last, in one epoch.
type servedCopies struct{ epoch, served, refused uint64 }

// waits reports whether a learner has been refused its copy and none was served to it
// since it was told to copy: it will have every write by the one that it gets.
func (r *reach) waits(p *topology.Partition, learner *topology.Replica) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.copies[p.Index]
	return c.epoch == p.Epoch && c.served < learner.Session && learner.Session <= c.refused
}

// serve notes that a copy of the partition is served, or returns why not: all nodes
// that can have asked for it do not take this one's writes.
func (r *reach) serve(t *topology.Topology, p *topology.Partition) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var deaf []string
	learners := 0
	for _, l := range p.Replicas {
		if l.State != topology.ReplicaLearner || !t.Active(l.Node) {
			continue
		}
		if learners++; len(r.missed[l.Node]) > 0 {
			deaf = append(deaf, l.Node)
		}
	}
	if r.copies == nil {
		r.copies = make(map[int]servedCopies)
	}
	c := r.copies[p.Index]
	if c.epoch != p.Epoch {
		c = servedCopies{epoch: p.Epoch}
	}
	defer func() { r.copies[p.Index] = c }()
	if len(deaf) > 0 && len(deaf) == learners {
		c.refused = t.Version
		return fmt.Errorf("%w: %s does not take the writes of %s: open its services' ports",
			topology.ErrUnavailable, strings.Join(deaf, ", "), p.Primary)
	}
	c.served = t.Version
	return nil
}

// miss notes a write that a node has not taken, and reports whether it is the first.
func (r *reach) miss(id string, w missedWrite) (first bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.missed == nil {
		r.missed = make(map[string]map[int]missedWrite)
	}
	if first = r.missed[id] == nil; first {
		r.missed[id] = make(map[int]missedWrite)
	}
	r.missed[id][w.partition.Index] = w
	return first
}

// offer sends a node what it has missed until it takes any of it, which shows that it
// can be reached, or until nothing is left that it would take.
func (n *Node) offer(id string) {
	r := &n.reach
	for {
		t := n.Topology()
		w, ok := r.next(t, id)
		if !ok {
			return
		}
		due := func() bool { return w.due(n.Topology(), id) }
		err := n.deliver(n.ctx, *t.Node(id), w.send, due)
		if err == nil && due() || n.ctx.Err() != nil {
			r.mu.Lock()
			delete(r.missed, id)
			r.mu.Unlock()
			return
		}
		wakeup.Sleep(n.ctx, offerPause)
	}
}

// next returns a write that the node would take, and forgets the others. Without one
// the node counts as reached.
func (r *reach) next(t *topology.Topology, id string) (missedWrite, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, w := range r.missed[id] {
		if w.due(t, id) {
			return w, true
		}
		delete(r.missed[id], i)
	}
	delete(r.missed, id)
	return missedWrite{}, false
}

// due reports whether the node takes the write still: in the epoch of its owner, as a replica.
func (w missedWrite) due(t *topology.Topology, id string) bool {
	p := t.Partitions[w.partition.Index]
	return p.Epoch == w.partition.Epoch && t.Receives(p, id)
}
