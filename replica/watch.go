package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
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
		if waits = !r.changed(key, since) && since <= max(1, r.last); !waits { // or what it has seen is lost
			reply = r.at(key, clock).appendTo(binary.AppendUvarint(say(tellDone, clock), max(1, r.last)), alongAll)
			return
		}
		c.watchers.mu.Lock() // beside which nothing is applied: no change is missed
		defer c.watchers.mu.Unlock()
		if c.watchers.all == nil {
			c.watchers.all = make(map[string][]watcher)
		}
		c.watchers.all[key] = append(c.watchers.all[key], watcher{since, time.Now(), answer})
	})
	switch {
	case waits: // if this node does not lead any more, the caller asks another one
	case err != nil:
		answer(unable(err))
	default:
		answer(reply)
	}
}

// tell answers those who wait for a row.
func (w *watchers) tell(key string, last uint64, now row) {
	w.mu.Lock()
	all := w.all[key]
	delete(w.all, key)
	w.mu.Unlock()
	for _, one := range all {
		one.answer(now.appendTo(binary.AppendUvarint(say(tellDone, 0), last), alongAll))
	}
}

// tire has those ask again who have waited for long.
func (w *watchers) tire() {
	var over []watcher
	w.mu.Lock()
	for key, all := range w.all {
		rest := all[:0]
		for _, one := range all {
			if time.Since(one.came) > watchWithin {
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
		one.answer(binary.AppendUvarint(say(tellDone, 0), one.since))
	}
}
