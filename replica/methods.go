package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// together is how many calls of a key's methods make one change at most.
const together = 256

const (
	// waitAtMost is how long a call waits for its key: a caller who is still there asks again.
	waitAtMost = time.Second
	// waitingRoom is how many calls may wait for a key.
	waitingRoom = 16 * together
)

// methods are those of all tables, and the calls that wait for their key.
type methods struct {
	mu     sync.Mutex
	byName map[string]runs
	queues map[string][]called // by row; there while somebody runs them
	over   bool                // nobody begins any more
}

// runs is a method's function without its types.
type runs func(state string, from source, tx *Tx, args []byte) (change, []byte, error)

func (m *methods) declare(name string, f runs) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byName == nil {
		m.byName = make(map[string]runs)
	}
	m.byName[name] = f
}

// end has nobody begin once ctx has ended.
func (m *methods) end(ctx context.Context) {
	<-ctx.Done()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.over = true
}

// next returns the calls that wait for a row, or has the next one begin anew.
func (m *methods) next(row string) []called {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.queues[row]
	if len(all) == 0 {
		delete(m.queues, row)
		return nil
	}
	n := min(len(all), together)
	m.queues[row] = all[n:]
	return all[:n:n]
}

// method has a call run with those that wait for the same row.
func (c *core) method(row string, r *fields.Reader, answer func([]byte)) {
	m := called{call: readCall(r), named: r.Uvarint() == 1, reply: answer, came: time.Now()}
	m.patience = time.Duration(min(r.Uvarint(), uint64(waitAtMost))) //#nosec G115 -- bounded
	m.name = string(r.Bytes())
	m.args = append(m.args, r.B...)
	if r.Bad {
		answer(refuse(errMalformed))
		return
	}
	c.methods.mu.Lock()
	defer c.methods.mu.Unlock()
	if c.methods.over {
		answer(say(tellElse, 0))
		return
	}
	if c.methods.queues == nil {
		c.methods.queues = make(map[string][]called)
	}
	waiting, busy := c.methods.queues[row]
	if len(waiting) >= waitingRoom {
		answer(unable(BusyError{After: min(time.Since(waiting[0].came), waitAtMost) / 2}))
		return
	}
	c.methods.queues[row] = append(waiting, m)
	if busy {
		return
	}
	c.host.Go(func(ctx context.Context) {
		for all := c.methods.next(row); all != nil; all = c.methods.next(row) {
			for all != nil {
				all = c.together(ctx, row, all)
			}
		}
	})
}

// outcome is what has become of a call, once the change that it is part of is committed.
type outcome struct {
	called
	answer []byte
}

// together runs calls one after the other, and makes one change of them. It returns those
// that are to run again.
func (c *core) together(ctx context.Context, name string, all []called) (again []called) {
	_, key := split([]byte(name))
	p, err := c.ck.GetPartition(key) // the key may have another one by now
	if err != nil {
		for _, m := range all {
			m.reply(say(tellElse, 0))
		}
		return nil
	}
	var now read
	var found row
	var fresh, later []called
	var known []outcome
	seen := make(map[string]bool)
	if err := c.host.Read(p, func(s host.State) {
		r := s.(*rows)
		now.clock = c.clocks.now(p, r.clock)
		found = r.get(name)
		c.show(r, now.clock)
		now.seq, now.last = found.seq, max(r.last, c.floor(p))
		for _, m := range all {
			switch first, repeated, err := r.calls.look(m.call, m.named); {
			case err != nil:
				known = append(known, outcome{m, forgotten(err, now.clock)})
			case repeated:
				known = append(known, outcome{m, append(say(tellDone, now.clock), first...)})
			case time.Since(m.came) > m.patience:
				known = append(known, outcome{m, unable(BusyError{})})
			case seen[m.call.ID]: // its caller has tried again
				later = append(later, m)
			default:
				seen[m.call.ID] = true
				fresh = append(fresh, m)
			}
		}
	}); err != nil {
		for _, m := range all {
			m.reply(unable(err))
		}
		return nil
	}
	tell(known)
	made, outcomes := c.perform(name, found, now, fresh)
	if len(made.done) == 0 {
		tell(outcomes)
		return later
	}
	switch b := c.commit(ctx, p, now.clock, &made); {
	case b[0] == tellDone:
		tell(outcomes)
	case b[0] == tellConflict:
		return append(fresh, later...)
	case b[0] == tellFailed && len(fresh) > 1: // one of them makes the value too large
		for _, m := range fresh {
			for one := []called{m}; one != nil; {
				one = c.together(ctx, name, one)
			}
		}
	default:
		for _, m := range fresh {
			m.reply(b)
		}
	}
	return later
}

// commit has a change carried out, and returns the answer, which is unknown once the node ends.
func (c *core) commit(ctx context.Context, p *clusterkit.Partition, clock uint64, made *change) []byte {
	result := make(chan []byte, 1)
	c.propose(p, clock, made.appendTo(nil), made.frees(), func(b []byte) { result <- b })
	select {
	case b := <-result:
		return b
	case <-ctx.Done():
		return say(tellUnknown, clock)
	}
}

func tell(all []outcome) {
	for _, o := range all {
		o.reply(o.answer)
	}
}

// perform returns the change that calls make of a row, and what to tell their callers when it is
// committed.
func (c *core) perform(name string, now row, was read, all []called) (made change, outcomes []outcome) {
	table, key := split([]byte(name))
	made = change{key: name, state: now.state, anew: now.state == ""}
	made.follow(was)
	for _, m := range all {
		c.methods.mu.Lock()
		f := c.methods.byName[rowOf(table, m.name)]
		c.methods.mu.Unlock()
		if f == nil {
			outcomes = append(outcomes, outcome{
				m, append(say(tellElse, 0), fmt.Sprintf("the primary has no method %q of %s yet", m.name, table)...),
			})
			continue
		}
		//#nosec G115 -- milliseconds since the start
		tx := Tx{Key: key, Seq: was.last + 1, Clock: time.Duration(was.clock) * time.Millisecond}
		next, answer, err := f(made.state, sourceOf(now.parts), &tx, m.args)
		if errors.Is(err, errOlder) {
			outcomes = append(outcomes, outcome{m, append(say(tellElse, 0), err.Error()...)})
			continue
		}
		if err != nil {
			outcomes = append(outcomes, outcome{m, failed(err, was.clock)})
			continue
		}
		was.last = tx.Seq
		made.after, made.state, made.top = next.after, next.state, tx.Seq
		now.parts, made.parts = amend(now.parts, next.parts), append(made.parts, next.parts...)
		if made.state == "" { // the next one begins anew
			now.parts, made.parts, made.anew = nil, nil, true
		}
		made.done = append(made.done, done{m.call, m.named, string(answer)})
		outcomes = append(outcomes, outcome{m, append(say(tellDone, was.clock), answer...)})
	}
	return made, outcomes
}

// done is a call of a method that is part of a change, with its answer.
type done struct {
	call   once.Call
	named  bool
	answer string
}

// repeats reports whether a method of a change was called before: then the others have to run
// without it.
func (r *rows) repeats(c *change) bool {
	for _, d := range c.done {
		if _, found, err := r.calls.find(d.call, d.named, c.now); found || err != nil {
			return true
		}
	}
	return false
}
