package host

import (
	"context"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// beside are the hosts of one node. What the topology says of a copy it says of all of
// them. They are the same on every node.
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
