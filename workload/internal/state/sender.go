package state

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// firstDelay is the time from a promotion to its first checkpoint.
	firstDelay = 50 * time.Millisecond
	// crowdedDelay is how often a round checks whether one of its followers has room in Transit.
	crowdedDelay = 10 * time.Millisecond
)

// follower identifies one copy of a partition. A restart or a new session may have emptied it.
type follower struct {
	node    string
	process topology.Incarnation
	session uint64
}

// sender sends the periodic checkpoints of one partition during one promotion.
type sender[T any] struct {
	store   *Store[T]
	shard   *shard[T]
	results *rounds // store.mu guards it

	mu sync.Mutex
	// delivered has the version that each follower has confirmed, and isBusy the followers that are receiving one.
	delivered map[follower]version
	isBusy    map[follower]bool
	// isFailing has the followers whose last checkpoint has failed.
	isFailing map[follower]bool
	// latency is the time from the start of the last delivered checkpoint to its confirmation.
	latency time.Duration
}

// sendCheckpoints keeps the followers of a shard current, until ctx is done.
func (s *Store[T]) sendCheckpoints(ctx context.Context, sh *shard[T]) {
	c := &sender[T]{
		store: s, shard: sh, results: new(rounds),
		delivered: make(map[follower]version), isBusy: make(map[follower]bool), isFailing: make(map[follower]bool),
	}
	s.mu.Lock()
	s.rounds[sh.index] = c.results
	s.mu.Unlock()
	// The calls that have waited for the promotion go first, because Save would keep them waiting.
	for isDue := wakeup.Sleep(ctx, min(firstDelay, s.options.Interval/4)); isDue; {
		began := time.Now()
		saving := c.startRound(ctx)
		// The shortest pause comes first, because it usually shows how long this round takes.
		isDue = wakeup.Sleep(ctx, time.Until(began.Add(period(s.options.Interval, s.options.Interval, saving)))) &&
			wakeup.Sleep(ctx, time.Until(began.Add(period(s.options.Interval, c.lastLatency(), saving))))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rounds[sh.index] == c.results {
		delete(s.rounds, sh.index)
	}
}

// period returns the time between the starts of two checkpoints. A change that just misses the first must arrive with
// the second within the interval, so that starts early. But Save keeps changes waiting, and gets at most half the time.
func period(interval, latency, saving time.Duration) time.Duration {
	return max(interval-interval/10-latency, interval/2, 2*saving)
}

func (c *sender[T]) lastLatency() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latency
}

// startRound saves the value, and starts to send it to the followers that lack it. It returns the duration of Save.
// A slow follower skips rounds, and delays no other.
func (c *sender[T]) startRound(ctx context.Context) (saving time.Duration) {
	s := c.store
	began, weight := time.Now(), c.shard.expectedBytes.Load()
	endWait := s.noteWait(c.results)
	current, _ := c.shard.describe()
	endWait()
	targets, isCrowded := c.chooseTargets(current.version, weight)
	for len(targets) == 0 && isCrowded && wakeup.Sleep(ctx, crowdedDelay) {
		targets, isCrowded = c.chooseTargets(current.version, weight)
	}
	if len(targets) == 0 {
		return 0
	}
	savingSince, endWait := time.Now(), s.noteWait(c.results)
	saved, saveErr := s.snapshot(ctx, c.shard) // It is nil if Save fails, or a later transition has emptied the shard.
	saving = time.Since(savingSince)
	endWait()
	if saved != nil {
		c.shard.expectedBytes.Store(saved.bytes())
	}
	for _, to := range targets {
		s.config.Go(func() {
			defer s.config.InTransit.remove(to.node, weight)
			if saveErr != nil { // If this node crashes now, the follower reports the loss. The next round repeats it.
				_, _ = s.ask(ctx, to.node, kindDescribe, c.shard.index, &checkpoint{unsaved: current.version})
			}
			if saved == nil {
				c.finish(ctx, to, version{}, began, saveErr)
				return
			}
			_, err := s.ask(ctx, to.node, kindStore, c.shard.index, saved)
			c.finish(ctx, to, saved.version, began, err)
		})
	}
	return saving
}

// chooseTargets returns the followers that need a checkpoint and have room for its size, and marks them as busy.
// isCrowded reports that one lacks the room. It forgets former followers.
func (c *sender[T]) chooseTargets(current version, size int64) (targets []follower, isCrowded bool) {
	t := c.store.config.Ownership.Topology()
	p := t.Partitions[c.shard.index]
	delivered, isFailing := make(map[follower]version), make(map[follower]bool)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.store.holders(t, p.Index, (*topology.Replica).TakesWrites) {
		f := follower{node: n.ID, process: n.Process(), session: p.Replica(n.ID).Session}
		if delivered[f] = c.delivered[f]; c.isFailing[f] {
			isFailing[f] = true
		}
		switch {
		case c.isBusy[f] || !current.isNewer(c.delivered[f]):
		case c.store.config.InTransit.tryAdd(n.ID, size):
			c.isBusy[f] = true
			targets = append(targets, f)
		default:
			isCrowded = true
		}
	}
	c.delivered, c.isFailing = delivered, isFailing
	if len(isFailing) == 0 {
		c.store.noteCheckpoint(c.results, nil)
	}
	return targets, isCrowded
}

// finish records the result of a checkpoint for one follower.
func (c *sender[T]) finish(ctx context.Context, to follower, sent version, began time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.isBusy, to)
	switch {
	case err == nil:
		c.delivered[to], c.latency = sent, time.Since(began)
		delete(c.isFailing, to)
	case ctx.Err() == nil:
		c.isFailing[to] = true
		c.store.noteCheckpoint(c.results, err)
	}
}
