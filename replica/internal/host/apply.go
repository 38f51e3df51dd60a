package host

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Entries are applied where they become ripe, under the partition's lock: by the reader of a stream,
// or the writer of the node's log. All partitions share those. So with Config.Blocks a worker
// applies instead, without the lock, and the log goes on meanwhile.
//
//	idle ──ripe entries──▶ between ──▶ applying ──▶ between ──nothing ripe──▶ idle
//
// A replica confirms nothing unless it is idle. So its backlog is what was under way at one time,
// writers go at its pace, and one that holds them up for long leaves the in-sync set.

// workerState is what the worker of a partition does.
type workerState uint8

const (
	idle     workerState = iota // there is none: all that is ripe is applied
	between                     // it has work, and does not use the state just now
	applying                    // the state is its alone
)

// worker is what a partition keeps of it, under the partition's lock.
type worker struct {
	state workerState
	began time.Time // of the last Apply
	// freezes means that the state is busy with Snapshot, and not with Apply.
	freezes bool
	// backlog is the weight of the entries that a replica has taken since it was idle.
	backlog int
	// readers wait for the end of an Apply, with requests of so many bytes.
	readers []func()
	reading int
}

// spareWorkers is how many goroutines wait for work, so that their stacks need not grow again.
const spareWorkers = 16

// ErrApplying means that the state is in the middle of an Apply: see Host.AfterApply.
var ErrApplying = errors.New("the partition applies changes just now")

// applyRipe applies what may be applied, or has a worker do so. The caller holds the lock.
func (p *partition) applyRipe() {
	switch {
	case !p.h.c.Blocks:
		for p.ripe() {
			p.applyNext()
		}
	case p.worker.state == idle && p.ripe():
		p.worker.state = between
		p.h.employ(p)
	}
}

// ripe reports whether there is something to apply. The caller holds the lock.
func (p *partition) ripe() bool { return !p.stuck && p.state != nil && p.applied < p.reach() }

// reach returns the index up to which this copy may apply. Only one at a time tries a change that
// nobody has survived yet: the primary. The caller holds the lock.
func (p *partition) reach() uint64 {
	if p.log.Leads() != 0 && !p.yields {
		return p.log.Ripe().Index
	}
	return min(p.log.Ripe().Index, p.log.Proven())
}

// employ has a goroutine work for a partition, unless the host has ended.
func (h *Host) employ(p *partition) {
	select {
	case h.work <- p:
		return
	default:
	}
	h.mu.Lock() // see Run
	defer h.mu.Unlock()
	if h.ctx.Err() != nil {
		return
	}
	h.tasks.Go(func() {
		for p := p; p != nil; p = h.nextWork() {
			done := p.replay()
			for p.work() {
			}
			done()
		}
	})
}

// nextWork waits for a partition that needs a worker; nil if enough others do.
func (h *Host) nextWork() *partition {
	defer h.spare.Add(-1)
	if h.spare.Add(1) > spareWorkers {
		return nil
	}
	select {
	case p := <-h.work:
		return p
	case <-h.ctx.Done():
		return nil
	}
}

// work applies one batch, lets those read who have waited for it, and reports whether there is more.
func (p *partition) work() (more bool) {
	p.using.Lock()
	p.mu.Lock()
	if p.ripe() {
		p.applyNext()
		p.settle()
	}
	readers := p.worker.readers
	p.worker.readers, p.worker.reading = nil, 0
	if more = p.ripe() && p.h.ctx.Err() == nil; !more {
		p.rest()
	}
	p.mu.Unlock()
	p.using.Unlock()
	for _, read := range readers {
		read()
	}
	return more
}

// rest ends the worker's time, and tells what the copy has withheld. The caller holds the lock.
func (p *partition) rest() {
	p.h.backlog.Add(int64(-p.worker.backlog))
	p.worker = worker{}
	p.confirm()
	if p.overrun {
		p.askAgain()
	}
	p.overrun = false
	if s := p.h.store; s != nil && s.refused.Load() {
		wake(s.wake)
	}
	p.notify()
}

// frozen reports whether the state is busy with Snapshot.
func (p *partition) frozen() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.worker.freezes
}

// confirms reports whether this copy tells how far its log goes. The caller holds the lock.
func (p *partition) confirms() bool { return p.worker.state == idle || p.worker.freezes }

// confirm tells what the copy has withheld. The caller holds the lock.
func (p *partition) confirm() {
	for node := range p.owes {
		p.h.mesh.Tell(node, p.index, p.h.c.Gather)
	}
}

// freeze returns what writes the state as it is now. However long that takes, the log goes on, and
// the copy does not count as one that holds changes up. The caller holds using and the lock.
func (p *partition) freeze() (write func(io.Writer) error) {
	if !p.h.c.Blocks {
		return p.state.Snapshot()
	}
	rested := p.worker.state == idle
	p.worker.freezes = true
	p.confirm()
	_ = p.change(func(s State) error { write = s.Snapshot(); return nil })
	if p.worker.freezes = false; rested {
		p.h.employ(p) // for what has come meanwhile
	}
	p.notify()
	return write
}

// applyNext applies some of the ripe entries, and answers who waits for them. The caller holds the
// lock, which a worker gives up meanwhile.
func (p *partition) applyNext() {
	es := p.next()
	began := p.h.clock()
	answers, err := p.carryOut(es)
	p.spend(p.h.clock() - began)
	if err == nil {
		p.applied = es[len(es)-1].Index
		p.log.Applied(p.applied)
		p.answer(es, answers)
		if p.sortAt > 0 && es[len(es)-1].Epoch >= p.sortAt {
			err = p.sort()
		}
	}
	if err != nil {
		p.stuck = true
		p.h.fail(fmt.Errorf("apply changes to %s: %w", topology.Name(p.index), err))
	} else if p.h.store != nil {
		p.h.store.unfiled(p, weigh(es))
	}
}

// change calls f, which changes the state: without the lock, if that may take long. The caller
// holds it.
func (p *partition) change(f func(State) error) error {
	state := p.state
	if p.h.c.Blocks {
		p.worker.state, p.worker.began = applying, time.Now()
		p.mu.Unlock()
		defer func() {
			p.mu.Lock()
			p.worker.state = between
		}()
	}
	return f(state)
}

// answer tells those who have proposed entries what came of them. The caller holds the lock.
func (p *partition) answer(es []replog.Entry, answers []any) {
	if len(p.waiting) == 0 {
		return
	}
	p.wait(p.waits - weigh(es))
	// What others have, no other primary can lack. What this node alone has counts while
	// it leads.
	sure := p.log.Commit()
	leads := sure < p.applied && p.h.leads(p.index, p.log.Leads())
	for i, e := range es {
		w, ok := p.waiting[e.Index]
		if !ok {
			continue
		}
		delete(p.waiting, e.Index)
		switch {
		case w.place != e.Place:
			w.then(nil, ErrReplaced)
		case e.Index > sure && !leads:
			w.then(nil, ErrUnknown)
		default:
			w.then(answers[i], nil)
		}
	}
}

// use takes p.using, unless that has to wait for an Apply that lasts longer than within. A Snapshot is
// waited for.
func (p *partition) use(within time.Duration) bool {
	for !p.using.TryLock() {
		p.mu.Lock()
		left := within
		if p.worker.state == applying && !p.worker.freezes {
			left -= time.Since(p.worker.began)
		}
		p.mu.Unlock()
		if left <= 0 {
			return false
		}
		if p.using.LockWithin(left) {
			break
		}
	}
	return true
}

// AfterApply calls read when the Apply that has made a Read end with ErrApplying is over, and before
// the next one. Size is that of what read keeps until then. The error is a BusyError: too much waits.
func (h *Host) AfterApply(partition, size int, read func()) error {
	p := h.part(partition)
	p.mu.Lock()
	w := &p.worker
	if w.state != applying {
		p.mu.Unlock()
		read()
		return nil
	}
	defer p.mu.Unlock()
	if w.reading > h.share(h.c.LogSize/waitUpTo) {
		return busySince(w.began)
	}
	w.readers, w.reading = append(w.readers, read), w.reading+size+overhead
	return nil
}

// hindered reports whether this copy was made primary while it had not applied what its
// predecessor had, and has not yet. The caller holds the lock.
func (p *partition) hindered() bool { return p.log.Leads() != 0 && p.applied < p.inherited }

// drained reports whether a revoked primary may hand over: it has applied all that it has proposed,
// or leaves that to its successor, if it has one. The caller holds the lock.
func (p *partition) drained(succeeded bool) bool {
	if !p.log.Drained() {
		return false
	}
	p.yields = p.yields || succeeded && p.revoked && p.hindered()
	return p.worker.state == idle || p.yields
}

// stepAside has an in-sync replica take the role of a hindered primary. They have confirmed its
// epoch, so they have nothing to apply.
func (p *partition) stepAside() {
	t := p.h.c.Kit.Snapshot()
	now := t.Partitions[p.index]
	next := t.Candidate(now, t.Leads(), func(r *topology.Replica, n *topology.Node) bool {
		return r.Node != p.h.self && r.State == topology.ReplicaInSync && n.State == topology.NodeActive
	})
	if next == nil || now.Primary != p.h.self || now.Move != nil {
		return
	}
	err := p.h.c.Kit.Admin().MovePartition(p.h.ctx, now.ID, p.h.self, next.ID)
	p.h.logger.Warn("this node hands a partition over, since its machine has not applied earlier changes yet",
		"partition", p.index, "to", next.ID, "error", err)
}
