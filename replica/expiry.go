package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// A key expires by a change like any other, which its primary proposes: so what somebody has seen
// absent stays so, whoever leads next. That one's clock goes on from the last change in the log, for
// which a partition without changes has ticks while something waits for its clock.

const (
	// sweepEvery is how often expired keys are removed that nobody asks for, and sweepAtMost how many
	// of a partition at a time.
	sweepEvery  = time.Second
	sweepAtMost = 1000
	// A failover sets the clock back by a tickShare of the time that the next key has left, and by
	// tickEvery milliseconds at most.
	tickShare, tickEvery = 16, 60_000
)

// millis returns in how many milliseconds something expires; 0 for never.
func millis(d time.Duration) uint64 {
	if d == 0 {
		return 0
	}
	return uint64(max(1, d.Milliseconds())) //#nosec G115 -- positive
}

// over reports whether a row's time has come by a clock.
func (r row) over(clock uint64) bool { return r.until > 0 && r.until <= clock }

// removal is the change by which a row expires.
func (r *rows) removal(key string, clock uint64) change {
	seq, made := r.get(key).seq, max(clock, r.calls.others.Horizon())
	return change{key: key, was: seq, call: once.Call{ID: fmt.Sprint("expired ", seq), Made: made}}
}

// expires reports whether the time of a row has come. Then it has that removed, and the caller ask again.
func (c *core) expires(p *clusterkit.Partition, key string, answer func([]byte)) bool {
	var gone change
	clock := uint64(0)
	if c.host.Lead(p, func(s host.State) {
		if r := s.(*rows); r.due.Len() > 0 {
			if clock = c.clocks.now(p, r.clock); r.get(key).over(clock) {
				gone = r.removal(key, clock)
			}
		}
	}) != nil || gone.was == 0 {
		return false
	}
	c.host.Propose(p, c.stamp(clock, gone.appendTo(nil)), true, func(_ any, err error) { answer(unable(err)) })
	return true
}

// sweep does what is due in the partitions that this node leads.
func (c *core) sweep(ctx context.Context) {
	for version := uint64(0); wakeup.Sleep(ctx, sweepEvery); {
		c.watchers.release(func(_ string, w watcher) bool { return time.Since(w.came) > watchWithin })
		t := c.ck.Snapshot()
		if !c.timed.Swap(false) && t.Version == version {
			continue // partitions at rest cost nothing
		}
		version = t.Version
		for _, p := range t.Partitions {
			if p.Serving() == c.ck.GetMyNodeID() && c.waits(p.Index) {
				c.timed.Store(true)
				c.sweepOne(p)
			}
		}
	}
}

// waits reports whether something of a partition is due some time. Most have nothing, and cost no
// look at the clock. One that is not read yet may have.
func (c *core) waits(partition int) bool {
	found := true
	c.host.Look(partition, 0, func(s host.State) {
		r := s.(*rows)
		found = r.due.Len() > 0 || len(r.half) > 0 || r.shown > r.clock || r.calls.named.Len() > 0
	})
	return found || c.duties.wait(partition)
}

func (c *core) sweepOne(p *clusterkit.Partition) {
	var all []change
	clock := uint64(0)
	if c.host.Read(p, func(s host.State) {
		r := s.(*rows)
		clock = c.clocks.now(p, r.clock)
		maps.DeleteFunc(r.half, func(_ uint64, h halfRead) bool { return h.till < clock })
		all = r.expired(clock)
		if len(all) == 0 && r.ticks(clock, c.duties.wait(p.Index)) {
			all = append(all, change{was: nobody, call: once.Call{ID: "tick", Made: clock}})
		}
		if oldest, ok := r.calls.named.Oldest(); ok {
			if now := c.calendar.now(); now > oldest+millis(remember)+tickEvery {
				all = append(all, change{was: nobody, named: true, call: once.Call{ID: "forget", Made: now}})
			}
		}
	}) != nil {
		return
	}
	for _, ch := range all {
		c.host.Propose(p, c.stamp(clock, ch.appendTo(nil)), true, func(any, error) {}) // what fails is found again
	}
}

// until returns the time of an element of due.
func until(due string) uint64 { return binary.BigEndian.Uint64([]byte(due[:8])) }

// expired returns the removals of some keys whose time has come.
func (r *rows) expired(clock uint64) (all []change) {
	r.due.Scan(func(d string) bool {
		if until(d) > clock || len(all) == sweepAtMost {
			return false
		}
		all = append(all, r.removal(d[8:], clock))
		return true
	})
	return all
}

// ticks reports whether the log is to have the clock, at which no key has expired. Awaited means that
// a function of Reconcile waits.
func (r *rows) ticks(clock uint64, awaited bool) bool {
	ahead := clock - r.clock
	if next, ok := r.due.Min(); ok && ahead > min(tickEvery, (until(next)-clock)/tickShare) {
		return true
	}
	return r.shown > r.clock || awaited && ahead > tickEvery
}

// show takes note that a function of the program is given the clock.
func (c *core) show(r *rows, clock uint64) {
	if r.shown = clock; !c.timed.Load() {
		c.timed.Store(true)
	}
}
