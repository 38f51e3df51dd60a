package replica

import (
	"context"
	"errors"
	"strconv"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// Values hold seqs and times of their partitions, and others have seen them. So both go on in a
// cluster that a backup is put into, in all partitions, since keys have other ones there.

// restoredKey is where the cluster's metadata has the seq that is above all of a backup: partitions
// may lose their memory of it.
const restoredKey = "replica/restored"

// restored returns that seq, or 0, and the version of its key.
func (c *core) restored() (seq, version uint64) {
	d := c.ck.Snapshot().Datum(restoredKey)
	if d == nil {
		return 0, 0
	}
	seq, _ = strconv.ParseUint(string(d.Value), 10, 63) // what is no number says nothing
	return seq, d.Version
}

// floor returns a seq above all that a partition has lost.
func (c *core) floor(p *clusterkit.Partition) (seq uint64) {
	if p.Losses > 0 {
		seq, _ = c.restored()
	}
	return seq + p.Epoch<<epochBits
}

// lifts reports whether a partition has to be raised to its floor before it takes a change. Then it
// has that done, and the caller ask again.
func (c *core) lifts(p *clusterkit.Partition, answer func([]byte)) bool {
	floor, last := c.floor(p), uint64(0)
	c.host.Look(p.Index, 0, func(s host.State) { last = s.(*rows).last })
	if floor <= max(last, p.Epoch<<epochBits) {
		return false
	}
	up := change{was: raise, after: floor}
	c.host.Propose(p, c.stamp(0, up.appendTo(nil)), true, func(_ any, err error) { answer(unable(err)) })
	return true
}

// everywhere calls f with a key of each partition, until it fails.
func (c *core) everywhere(f func(key string) error) (err error) {
	for i := 0; err == nil && i < len(c.ck.Snapshot().Partitions); i++ {
		var key string
		if key, err = c.keyIn(i); err == nil {
			err = f(key)
		}
	}
	return err
}

// latest returns the highest clock of all partitions.
func (c *core) latest(ctx context.Context) (clock uint64, err error) {
	err = c.everywhere(func(key string) error {
		_, err := c.ask(ctx, key, fields.Append([]byte{askSure}, rowOf("", key)))
		clock = max(clock, c.clock(key))
		return err
	})
	return clock, err
}

// raise has all partitions give out higher seqs than one, and no earlier times than a clock.
func (c *core) raise(ctx context.Context, seq, clock uint64) error {
	seq = (seq>>epochBits + 1) << epochBits // the next pieces will hardly be above that
	for known, version := c.restored(); known < seq; known, version = c.restored() {
		err := c.ck.CompareAndSetCustomData(ctx, restoredKey, version, strconv.AppendUint(nil, seq, 10))
		if err != nil && !errors.Is(err, clusterkit.ErrConflict) {
			return err
		}
	}
	c.mu.Lock()
	done := c.raised >= seq
	c.mu.Unlock()
	if done && clock == 0 {
		return nil
	}
	if err := c.everywhere(func(key string) error {
		up := change{key: rowOf("", key), was: raise, after: seq, call: once.Call{ID: "raise", Made: clock}}
		_, err := c.asker.change(ctx, key, &up)
		return err
	}); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.raised = max(c.raised, seq)
	return nil
}

// advance sets the clock forward. What expires keeps the time that it has left.
func (r *rows) advance(clock uint64) {
	if clock <= r.clock {
		return
	}
	for _, d := range r.due.Keys() {
		old, _ := r.all.Get(d[8:])
		now := old
		now.until += clock - r.clock
		r.put(d[8:], old, now)
	}
	r.clock = clock
}
