package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
)

const (
	// watchWithin is how long a primary keeps a watcher whose key does not change: it
	// may be gone.
	watchWithin = 30 * time.Second
)

// Watch yields the value of a key, and again after changes: it may skip some, but never
// the last, and yields a value again that was another one meanwhile. It ends with ctx, and
// with an error that waiting does not mend, which it yields. ErrLarge does not end it.
func (t *Table[S]) Watch(ctx context.Context, key string) iter.Seq2[S, error] {
	return func(yield func(S, error) bool) {
		for since := uint64(0); ; {
			request := binary.AppendUvarint(fields.Append([]byte{askWatch}, rowOf(t.name, key)), since)
			b, err := t.asker.ask(ctx, key, request)
			if ctx.Err() != nil {
				return
			}
			if errors.Is(err, ErrNoTable) && errors.Is(err, ErrUnavailable) { // not all nodes have tables yet
				t.asker.rest(ctx, t.asker.way.version(), time.Second)
				continue
			}
			r := fields.Reader{B: b}
			now := r.Uvarint()
			if now == since && err == nil {
				continue // the primary has kept this long enough
			}
			var s S
			if err == nil {
				s, err = t.read(&r)
			}
			if since = now; !yield(s, err) || err != nil && !errors.Is(err, ErrLarge) {
				return
			}
		}
	}
}

// watchers wait for changes of rows, on the node that leads their partitions.
type watchers struct {
	mu  sync.Mutex
	all map[string][]watcher
}

type watcher struct {
	since  uint64
	epoch  uint64
	came   time.Time
	answer func([]byte)
}

// watch answers when the row has changed since then: at once, or later.
func (c *core) watch(p *clusterkit.Partition, key string, since uint64, answer func([]byte)) {
	clock, waits := uint64(0), false
	var reply []byte
	err := c.host.Read(p, func(s host.State) {
		r := s.(*rows)
		clock = c.clocks.now(p, r.clock)
		first := uint64(1)
		if p.Losses > 0 {
			first = p.Epoch << epochBits
		}
		last := max(first, r.last)
		if waits = !r.changed(key, since) && first <= since && since <= last; !waits { // or what it has seen is lost
			reply = r.get(key).appendTo(binary.AppendUvarint(say(tellDone, clock), last), alongAll)
			return
		}
		c.watchers.mu.Lock() // beside which nothing is applied: no change is missed
		defer c.watchers.mu.Unlock()
		if c.watchers.all == nil {
			c.watchers.all = make(map[string][]watcher)
		}
		c.watchers.all[key] = append(c.watchers.all[key], watcher{since, p.Epoch, time.Now(), answer})
	})
	switch {
	case waits && err != nil: // the version by which it has lost the partition may have passed
		c.watchers.release(func(row string, w watcher) bool { return row == key })
	case waits:
	case err != nil:
		answer(unable(err))
	default:
		answer(reply)
	}
}

// tell answers those who wait for a row, and have not seen the change: after a split the other half
// may apply old ones again, from its log.
func (w *watchers) tell(key string, last uint64, now row) {
	w.mu.Lock()
	var all, rest []watcher
	for _, one := range w.all[key] {
		if one.since < last {
			all = append(all, one)
		} else {
			rest = append(rest, one)
		}
	}
	if delete(w.all, key); len(rest) > 0 {
		w.all[key] = rest
	}
	w.mu.Unlock()
	for _, one := range all {
		one.answer(now.appendTo(binary.AppendUvarint(say(tellDone, 0), last), alongAll))
	}
}

// followWatchers has those ask again whose key has another primary, or epoch, until ctx ends: this
// node's own callers would not notice.
func (c *core) followWatchers(ctx context.Context) {
	for version := uint64(0); c.ck.WaitVersion(ctx, version+1) == nil; wakeup.Sleep(ctx, leadAgain) {
		version = c.ck.Snapshot().Version
		c.watchers.release(func(row string, w watcher) bool {
			_, key := split([]byte(row))
			p, err := c.ck.GetPartition(key)
			return err != nil || p.Epoch != w.epoch || p.Primary == ""
		})
	}
}

// release has some ask again, after a pause: a node without a lease releases them at once.
func (w *watchers) release(which func(row string, w watcher) bool) {
	var over []watcher
	w.mu.Lock()
	for key, all := range w.all {
		rest := all[:0]
		for _, one := range all {
			if which(key, one) {
				over = append(over, one)
			} else {
				rest = append(rest, one)
			}
		}
		if w.all[key] = rest; len(rest) == 0 {
			delete(w.all, key)
		}
	}
	w.mu.Unlock()
	for _, one := range over {
		one.answer(say(tellElse, 0))
	}
}
