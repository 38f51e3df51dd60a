package host

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// beside are the hosts of one node. What the topology says of a copy it says of all of
// them. One sleeps until all nodes have it: see topology.Lacking.
type beside struct {
	mu  sync.Mutex
	all []*Host
}

// join returns the hosts of a node, of which h is one from now on.
func join(h *Host) *beside {
	b := h.c.Kit.Attach(new(beside)).(*beside)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all = append(b.all, h)
	return b
}

// Open is of clusterkit.Store.
func (b *beside) Open(o clusterkit.Options) error {
	if !o.Volatile {
		b.hosts()[0].c.Kit.OnPosition(b.position)
	}
	return nil
}

// Run is of clusterkit.Store.
func (*beside) Run(ctx context.Context) error { <-ctx.Done(); return nil }

// Stores is for the node's record.
func (b *beside) Stores() (names []string) {
	for _, h := range b.hosts() {
		names = append(names, h.c.Name)
	}
	return names
}

// Asleep returns ErrAsleep while a node of the cluster lacks this host. Until then it holds no
// partition, and has no say in any.
func (h *Host) Asleep() error { return h.asleep(h.c.Kit.Snapshot()) }

func (h *Host) asleep(t *clusterkit.Topology) error {
	if h.awake.Load() {
		return nil
	}
	if n := t.Lacking(h.c.Name); n != nil {
		return fmt.Errorf("the program of node %s lacks the store %q, %w", n.ID, h.c.Name, ErrAsleep)
	}
	return nil
}

// wakes reports whether the host takes part, as of a topology in which this node has one.
func (h *Host) wakes(t *clusterkit.Topology) bool {
	if h.asleep(t) != nil {
		return false
	}
	if err := h.mark(); err != nil {
		h.fail(err)
		return false
	}
	h.awake.Store(true)
	return true
}

func (b *beside) hosts() []*Host {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.all)
}

// position tells how far this node's copy of a partition reaches: see OnPosition.
func (b *beside) position(partition int) (epoch, sequence uint64) {
	for _, h := range b.hosts() {
		p := h.part(partition)
		var last replog.Place // of a copy that is damaged, or not there
		p.mu.Lock()
		if p.log != nil {
			last = p.log.Last()
		} else if p.unread != nil {
			last = p.unread.log.Last()
		}
		epoch, sequence = max(epoch, last.Epoch), sequence+last.Index
		p.mu.Unlock()
	}
	return epoch, sequence
}

// ready returns those learners that have caught up with every host: the primary makes a
// copy in-sync as a whole.
func (b *beside) ready(partition int, learners []replog.Member) []replog.Member {
	for _, h := range b.hosts() {
		if h.Asleep() != nil {
			continue // when it wakes, learners have other sessions
		}
		p := h.part(partition)
		p.mu.Lock()
		var all []replog.Member
		if p.log != nil {
			all = p.log.CaughtUp()
		}
		p.mu.Unlock()
		learners = slices.DeleteFunc(learners, func(m replog.Member) bool { return !slices.Contains(all, m) })
	}
	return learners
}
