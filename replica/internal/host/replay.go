package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/checkpoint"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A node that restarts reads its log, verifies its files, and joins. Then each partition has its file
// read into a state, and applies what the log has beyond that: a few at a time, the most needed first.
// Each takes part as soon as it has been read.

// unread is a copy whose file is yet to be read.
type unread struct {
	log   replog.Log // what follows the file
	state State      // empty
}

// recover takes note of what the node's log has of a partition, and whether there is a file.
func (p *partition) recover(log replog.Log, filed bool) error {
	state, err := p.h.c.Open(p.index)
	if err != nil {
		return fmt.Errorf("open %s: %w", topology.Name(p.index), err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch d, durable := state.(Durable); {
	case durable && d.Place().Index < log.Base().Index:
		p.damage(log.Base(),
			fmt.Errorf("its state ends at entry %d, and %d were in it", d.Place().Index, log.Base().Index))
	case durable:
		if err := d.Sync(); err != nil { // what a process has left, a power cut may still take
			return fmt.Errorf("sync %s: %w", topology.Name(p.index), err)
		}
		p.resume(log, d.Place(), d)
		p.h.store.goesOn(p.index, d.Place(), p.log.Last()) // it may have copied when the process ended
	case filed:
		at, err := p.verifyFile(log.Base())
		if err == nil {
			log.Restart(at)
			p.h.store.goesOn(p.index, at, log.Last())
			p.unread = &unread{log, state}
		} else if log.Base().Index == 0 { // the log has everything
			p.resume(log, replog.Place{}, state)
		} else {
			p.damage(log.Base(), err)
		}
	case log.Base().Index > 0:
		p.damage(log.Base(), errors.New("its file is gone"))
	default:
		p.resume(log, replog.Place{}, state)
	}
	return nil
}

// verifyFile returns where the partition's file ends, which must be at a place or later.
func (p *partition) verifyFile(reach replog.Place) (replog.Place, error) {
	file, err := checkpoint.Read(p.h.store.disk, topology.Name(p.index),
		func(replog.Place, io.Reader) error { return nil }, func([]replog.Entry) {})
	if err != nil {
		return replog.Place{}, err
	}
	if file.Place().Index < reach.Index {
		err = fmt.Errorf("its file ends at entry %d, and %d were in it", file.Place().Index, reach.Index)
	} else if file.Place().Index > reach.Index {
		err = file.Sync() // what a process has left, a power cut may still take
	}
	return file.Place(), errors.Join(err, file.Close())
}

// resume makes this node's copy of a log, and of a state that has it up to a place. The caller holds
// the lock.
func (p *partition) resume(log replog.Log, at replog.Place, s State) {
	r := replog.New(p.h.self, log)
	r.Restore(at)
	p.begin(r, s)
	p.replayTo, p.restarted = r.Last().Index, true
	p.trim(p.h.keep())
	p.remember()
}

// damage takes note that this node's copy, which reached the base of its log once, is not
// to be used. The caller holds the lock.
func (p *partition) damage(base replog.Place, err error) {
	p.lost = base
	p.out = fmt.Errorf("%w: %s on node %s: %w: "+
		"stop this node, and PromoteReplica makes another copy the one that counts",
		ErrDamaged, topology.Name(p.index), p.h.self, err)
	p.h.logger.Error("this node's copy of a partition is damaged, and not used", "partition", p.index, "error", err)
}

// readFiles has the files of all partitions read.
func (h *Host) readFiles() {
	for _, p := range h.all() {
		if p.unread == nil {
			continue
		}
		h.tasks.Go(func() {
			defer h.reading.enter(p)()
			if p.read(); h.begun.Load() != 0 {
				t := h.c.Kit.Snapshot()
				h.turn(t, t.Partitions[p.index]) // what was said meanwhile
			}
		})
	}
}

// read makes this node's copy of what its file and the node's log have, unless it was dropped.
func (p *partition) read() {
	p.files.Lock()
	defer p.files.Unlock()
	if p.unread == nil || p.h.ctx.Err() != nil {
		return
	}
	log, state := p.unread.log, p.unread.state
	var from replog.Place // that the entries follow
	var entries []replog.Entry
	var spent time.Duration
	var wrong error
	file, err := checkpoint.Read(p.h.store.disk, topology.Name(p.index),
		func(at replog.Place, r io.Reader) error {
			from = at
			return state.Restore(r)
		}, func(es []replog.Entry) {
			began := p.h.clock()
			_, err := state.Apply(es)
			spent += p.h.clock() - began
			entries, wrong = append(entries, es...), errors.Join(wrong, err)
		})
	if err == nil && wrong == nil && file.Place() != log.Base() {
		wrong = errors.New("its file has changed since the node started")
	}
	if err == nil && wrong != nil {
		err = file.Close()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.notify()
	p.unread = nil
	if err := errors.Join(err, wrong); err != nil {
		p.damage(log.Base(), err)
		return
	}
	p.file = file
	p.spend(spent)
	p.resume(replog.NewLog(from, append(entries, log.Entries()...)), log.Base(), state)
}

// awaitRead returns when the partition's file has been read, with ctx, or with the node.
func (p *partition) awaitRead(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.h.ctx, cancel)()
	return p.await(ctx, func() bool { return p.unread == nil })
}

// replay waits for the turn of a worker that has entries from before the restart to apply, and returns
// what ends it. One that takes long loses it: an Apply that hangs holds up no other partition.
func (p *partition) replay() (done func()) {
	p.mu.Lock()
	behind := p.applied < p.replayTo
	p.mu.Unlock()
	if !behind {
		return func() {}
	}
	leave := p.h.replaying.enter(p)
	long := time.AfterFunc(patience, leave)
	return func() { long.Stop(); leave() }
}

// expedite takes note that somebody waits for this copy. The caller holds the lock.
func (p *partition) expedite() {
	if p.unread != nil || p.applied < p.replayTo {
		p.asked.Add(1)
	}
}

// rank orders the copies of a node by how much they are needed, the lowest first.
func rank(t *clusterkit.Topology, partition int, node string) int {
	if partition >= len(t.Partitions) {
		return math.MaxInt
	}
	p := t.Partitions[partition]
	switch r := p.Replica(node); {
	case r == nil: // it is about to be dropped
		return math.MaxInt
	case r.State == clusterkit.ReplicaInSync: // the partition takes no change without it
		return 0
	}
	return 1 + t.Live(p) // others serve: the fewer they are, the sooner
}

// turns lets a few partitions of a host do something at a time: by rank, and of equals the one that
// callers have asked for most often.
type turns struct {
	h *Host

	mu      sync.Mutex
	free    int
	waiting map[*partition]chan struct{}
}

// newTurns leaves half of the processors to the partitions that serve already.
func newTurns(h *Host) *turns {
	return &turns{h: h, free: max(2, runtime.GOMAXPROCS(0)/2), waiting: make(map[*partition]chan struct{})}
}

// enter waits for a partition's turn, or for the end of the node. Leave may be called more than once.
func (q *turns) enter(p *partition) (leave func()) {
	turn := make(chan struct{})
	q.mu.Lock()
	q.waiting[p] = turn
	q.admit()
	q.mu.Unlock()
	select {
	case <-turn:
	case <-q.h.ctx.Done():
	}
	return sync.OnceFunc(func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.free++
		q.admit()
	})
}

// admit gives a free turn to the partition that is needed most. The caller holds the lock.
func (q *turns) admit() {
	if q.free == 0 || len(q.waiting) == 0 {
		return
	}
	t := q.h.c.Kit.Snapshot()
	next := slices.MinFunc(slices.Collect(maps.Keys(q.waiting)), func(a, b *partition) int {
		return cmp.Or(cmp.Compare(rank(t, a.index, q.h.self), rank(t, b.index, q.h.self)),
			cmp.Compare(b.asked.Load(), a.asked.Load()), cmp.Compare(a.index, b.index))
	})
	q.free--
	close(q.waiting[next])
	delete(q.waiting, next)
}
