package cache

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// copyWait is how long the misses of a new term wait for the copy. A large copy continues while they load.
	copyWait = 250 * time.Millisecond
	// copyTimeout limits a whole copy, on both nodes. It is half of the time that Stop has, which waits for the copies.
	copyTimeout = 5 * time.Second
	// offerTimeout is how long a node keeps the entries of an ended term while its successor does not ask for them.
	offerTimeout = 2 * time.Second
	// offerPollInterval is how often a stopping node checks whether its successors have all entries.
	offerPollInterval = 5 * time.Millisecond
)

// A handover moves the entries of a partition from one owner to the next, so that a deployment does not empty the
// cache. The inbox of the new owner copies them from the outbox of the old one. Any failure only causes more loads.
//
// Suppose that node-1 owns a key in epoch 7, and node-2 in epoch 8. No invalidated value survives the copy:
//
//   - Node-1 offers its entries only once its topology shows that epoch 7 has ended. An Invalidate checks its term
//     again after it has removed the key. If it succeeded in epoch 7, the offer therefore lacks the key.
//   - Node-2 notes each Invalidate of epoch 8 until the copy ends, and skips those keys.
//   - Nothing is copied unless the epochs are adjacent. A third node could have confirmed an Invalidate between them.
//
// If the partition moves on to node-3 during the copy, node-2 finishes its own copy before it offers epoch 8.
//
// A copy ends after copyTimeout, or when it has brought as many bytes as the new owner can cache. The old owner keeps
// at most its own Options.MaxBytes in offers, on top of its shard.

// inbox copies the entries of the terms that begin on this node. It is safe for concurrent use.
type inbox struct {
	host  attach.View
	shard *shard
	tasks *wakeup.TaskGroup
	// maxBytes limits the entries of one copy.
	maxBytes int64
	// fetch returns the next entries of a term from its owner. It returns none at the end, and after a failure.
	fetch func(ctx context.Context, from route) []item

	mu sync.Mutex
	// seen is the topology whose terms have been considered, or nil.
	seen   *topology.Topology
	copies map[term]*incomingCopy
}

type incomingCopy struct {
	// ready is closed when the copy has ended, or after copyWait.
	ready       chan struct{}
	invalidated map[string]bool
}

// review starts the copies for the latest topology. It may be called at any time.
func (in *inbox) review() { in.pending(term{}) }

// pending returns a channel that a miss in term t should wait for, or nil.
func (in *inbox) pending(t term) <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	if c := in.copyFor(t); c != nil {
		return c.ready
	}
	return nil
}

// invalidate keeps a key out of the copy for term t. The caller then removes the key from the shard.
func (in *inbox) invalidate(key string, t term) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if c := in.copyFor(t); c != nil {
		c.invalidated[key] = true
	}
}

// copyFor returns the copy in progress for a term that has begun, or nil. It first starts the copies that are due, so
// a term without a copy will never have one. The caller holds in.mu.
func (in *inbox) copyFor(t term) *incomingCopy {
	latest := in.host.Topology()
	if latest != in.seen && in.seen != nil {
		for i, before := range in.seen.Partitions[:min(len(in.seen.Partitions), len(latest.Partitions))] {
			p := latest.Partitions[i]
			// After a restart, the topology may show terms of the previous process, whose invalidations are unknown.
			isOwn := p.Primary == in.host.ID() && p.PrimaryIncarnation == in.host.Incarnation()
			if isOwn && inherits(before.Primary, before.Epoch, p) {
				in.start(route{term: term{i, before.Epoch}, owner: before.Primary}, term{i, p.Epoch})
			}
		}
	}
	in.seen = latest
	return in.copies[t]
}

// inherits reports whether the primary of p may copy the entries that a node had in an earlier epoch.
func inherits(owner string, epoch uint64, p *topology.Partition) bool {
	return p.Epoch == epoch+1 && owner != "" && p.Primary != "" && p.Primary != owner
}

// start copies a term in the background. The caller holds in.mu.
func (in *inbox) start(from route, into term) {
	c := &incomingCopy{ready: make(chan struct{}), invalidated: make(map[string]bool)}
	started := in.tasks.Go(func() {
		markReady := sync.OnceFunc(func() { close(c.ready) })
		defer markReady()
		defer time.AfterFunc(copyWait, markReady).Stop()
		in.copyEntries(c, from, into)
		in.mu.Lock()
		defer in.mu.Unlock()
		delete(in.copies, into)
	})
	if started {
		in.copies[into] = c
	}
}

// copyEntries adds the entries of another node's term to the shard, until there are no more or a limit is reached.
func (in *inbox) copyEntries(c *incomingCopy, from route, into term) {
	ctx, cancel := context.WithTimeout(in.tasks.Context(), copyTimeout)
	defer cancel()
	for room := in.maxBytes; room > 0; {
		items := in.fetch(ctx, from)
		if len(items) == 0 {
			return
		}
		in.mu.Lock()
		for _, it := range items {
			if room -= it.bytes(); room >= 0 && !c.invalidated[it.id.key] {
				in.shard.adopt(it, into)
			}
		}
		in.mu.Unlock()
	}
}

// outbox holds the entries of the terms that have ended on this node. It is safe for concurrent use.
type outbox struct {
	host  attach.View
	shard *shard
	// maxBytes limits the entries of all offers together.
	maxBytes int64

	// mu is held during a scan of the shard.
	mu     sync.Mutex
	offers exchange.Offers[term, item]
}

func newOutbox(host attach.View, maxBytes int64) *outbox {
	out := &outbox{host: host, maxBytes: maxBytes}
	out.offers.Size, out.offers.Idle, out.offers.Lifetime = item.bytes, offerTimeout, copyTimeout
	return out
}

// collect takes the entries of ended terms from the shard, and frees those that no node will copy. It returns the
// number of offers.
func (out *outbox) collect() int {
	out.mu.Lock()
	defer out.mu.Unlock()
	t, self := out.host.Topology(), out.host.ID()
	room := out.maxBytes - out.offers.Bytes()
	out.shard.release(func(held term) bool { return held.hasEnded(t) }, func(ended term, it item) {
		if mayHaveHeir(self, ended.epoch, t.Partitions[ended.partition]) && it.bytes() <= room {
			out.offers.Add(ended, it)
			room -= it.bytes()
		}
	})
	return out.offers.Expire()
}

// mayHaveHeir reports whether another node may ask for the entries that a node had in an ended epoch of p. If p has
// moved again since, the topology no longer shows who had the next epoch.
func mayHaveHeir(owner string, epoch uint64, p *topology.Partition) bool {
	return p.Epoch > epoch+1 || inherits(owner, epoch, p)
}

// take removes the next entries of a term that has ended, and returns them as a response. The last one has no entries.
func (out *outbox) take(ended term) response {
	out.collect()
	r := newResponse(statusOK, nil)
	out.offers.Take(ended, func(items []item) (used int) {
		r, used = encodeItems(items, time.Now())
		return used
	})
	return r
}

// flush waits until the successors have copied all ended terms or have stopped asking, or until ctx is done. It
// waits at most copyTimeout for each term.
func (out *outbox) flush(ctx context.Context) {
	for out.collect() > 0 && wakeup.Sleep(ctx, offerPollInterval) {
	}
}
