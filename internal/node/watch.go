package node

import (
	"context"
	"errors"
	"iter"

	"github.com/skshohagmiah/clusterkit/internal/history"
	"github.com/skshohagmiah/clusterkit/topology"
)

// remembered is how many topologies are kept for who watches.
const remembered = 1024

// Topology returns the topology that this node has applied last.
func (b *base) Topology() *topology.Topology {
	if v := b.view.Load(); v != nil {
		return v.topology
	}
	return &topology.Topology{}
}

// History has the topologies that are remembered.
func (n *Node) History() *history.History { return &n.history }

// Subscribe returns a channel that is woken after each change of the topology or of this
// node's lease, and the function that ends the subscription.
func (b *base) Subscribe() (<-chan struct{}, func()) { return b.published.Subscribe() }

// until returns nil when done, which is asked again after each change of the topology or of
// this node's lease; otherwise done's error, that of ctx, or ErrStopped.
func (b *base) until(ctx context.Context, done func() (bool, error)) error {
	published, cancel := b.published.Subscribe()
	defer cancel()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-published:
		case <-ctx.Done():
			return ctx.Err()
		case <-b.ctx.Done():
			return ErrStopped
		}
	}
}

// WaitVersion returns nil once this node has applied the given version of the topology.
func (b *base) WaitVersion(ctx context.Context, version uint64) error {
	return b.until(ctx, func() (bool, error) {
		t := b.Topology()
		return t.Founded() && t.Version >= version, nil
	})
}

// Watch returns the updates after a version.
func (n *Node) Watch(ctx context.Context, from uint64) iter.Seq2[topology.Update, error] {
	return func(yield func(topology.Update, error) bool) {
		var seen, now *topology.Topology
		news := func() (bool, error) {
			now = n.Topology()
			if seen == nil && now.Founded() {
				if seen = n.history.Recall(from); from == 0 {
					seen = &topology.Topology{} // what was before all
				}
				if seen == nil && from < now.Version {
					return false, ErrCompacted
				}
			}
			return seen != nil && now.Version > seen.Version, nil
		}
		for {
			err := n.until(ctx, news)
			if errors.Is(err, ErrCompacted) {
				yield(topology.Update{}, err)
			}
			if err != nil ||
				!yield(topology.Update{Before: seen, After: now, Changes: topology.Diff(seen, now)}, nil) {
				return
			}
			seen = now
		}
	}
}
