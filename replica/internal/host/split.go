package host

import (
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A partition that becomes two is copied, log and state, by each replica for itself: all have
// the same log when that happens, since its primary has drained. Each half goes on from there
// in an epoch of its own, with which it forgets the keys of the other one. What is read from the
// disk later may have them again.

// session names a replica's copy: one that was there when partitions were split is another one
// since. So no replica takes what is sent for a half before it has split its own copy.
func session(t *clusterkit.Topology, r *clusterkit.Replica) uint64 { return max(r.Session, t.SplitAt) }

// split is the hook by which partitions become two. It returns when the new one is on disk.
func (h *Host) split(ctx context.Context, s clusterkit.Split) error {
	h.mu.Lock()
	held := h.parts[s.From] != nil
	h.mu.Unlock()
	if !held {
		return nil
	}
	p, half := h.part(s.From), h.part(s.Into)
	if err := errors.Join(p.awaitRead(ctx), half.awaitRead(ctx)); err != nil {
		return err
	}
	p.copying.Lock()
	defer p.copying.Unlock()
	stored := make(chan struct{})
	if err := p.become(half, func() { close(stored) }); err != nil {
		return err
	}
	select {
	case <-stored:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// become has a partition become two, and calls stored when the new one is on disk.
func (p *partition) become(half *partition, stored func()) error {
	free := p.use(patience)
	if free {
		defer p.using.Unlock()
	}
	p.files.Lock()
	defer p.files.Unlock()
	half.files.Lock()
	defer half.files.Unlock()
	if !p.holds() || half.holds() {
		stored() // there is nothing, or an earlier process has done it
		return nil
	}
	if !free {
		p.miss(half, stored)
		return nil
	}
	if err := p.share(half); err != nil { // the split cannot be called off any more: the reserve is for this, too
		p.h.store.failed(err)
		_ = p.h.store.disk.Remove(reserve) // another partition may be about to
		wake(p.h.store.wake)
		if err := p.share(half); err != nil {
			return err
		}
	}
	if err := p.sync(); err != nil {
		return err
	}
	return p.divide(half, stored)
}

// share has the partition's file, if it has one, be that of its half as well. The caller holds the
// files of both.
func (p *partition) share(half *partition) error {
	if p.file == nil {
		return nil
	}
	file, err := p.file.Share(p.h.store.disk, topology.Name(p.index), topology.Name(half.index))
	if err == nil {
		half.file = file
	}
	return err
}

// miss has the new half of a partition whose Apply hangs be a copy that is lost: it confirms nothing,
// and so will be copied from its primary. The node's other partitions wait for the split.
func (p *partition) miss(half *partition, stored func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	half.mu.Lock()
	defer half.mu.Unlock()
	p.forgo(half, fmt.Errorf("the machine of %s was too slow to become two", topology.Name(p.index)), stored)
}

// forgo has the new half be a copy that is lost. The caller holds the locks of both.
func (p *partition) forgo(half *partition, why error, stored func()) {
	p.sorted = false
	half.damage(p.log.Last(), why)
	if p.h.store == nil {
		stored()
		return
	}
	p.h.store.log.Begin(half.index, half.lost, stored)
}

// sync has the disk of a Durable state take over what is applied: the rest of the log is written
// once more, for the half. The caller holds the files.
func (p *partition) sync() error {
	p.mu.Lock()
	d, ok := p.state.(Durable)
	if !ok {
		p.mu.Unlock()
		return nil
	}
	at, weight := p.log.PlaceOf(p.applied), p.unfiled
	p.mu.Unlock()
	if err := d.Sync(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.saved(at, weight)
	return nil
}

// holds reports whether there is a copy, be it that it is damaged.
func (p *partition) holds() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log != nil || p.out != nil
}

// divide has an empty partition begin as a copy of this one, whose file it has already, and calls
// stored when that is on disk. The caller holds the files of both.
func (p *partition) divide(half *partition, stored func()) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	half.mu.Lock()
	defer half.mu.Unlock()
	store := p.h.store
	if p.log == nil {
		half.out, half.lost = p.out, p.lost
		store.log.Begin(half.index, p.lost, stored)
		return nil
	}
	state, applied, err := p.clone(half)
	if errors.Is(err, errLeftBehind) {
		p.forgo(half, err, stored)
		return nil
	} else if err != nil {
		return err
	}
	if _, ok := state.(Durable); ok {
		p.half = half.index
	}
	half.begin(p.log.Half(), state)
	half.applied, half.filed, half.weight, half.sorted, p.sorted = applied, p.filed, p.weight, false, false
	if store == nil {
		stored()
		return nil
	}
	half.filed = min(half.filed, applied)
	half.spend(p.spent)
	store.unfiled(half, p.unfiled)
	log := p.log.Log()
	store.log.Begin(half.index, p.log.PlaceOf(half.filed), stored, log.Entries()[half.filed-log.Base().Index:]...)
	return nil
}

var errLeftBehind = errors.New("an earlier process has made it in a split, and the log has gone on without it")

// clone returns a state for the half, and up to where that has the log. One that an earlier process has
// made is kept: the two may share what they have, so that Drop would take its keys from both. The caller
// holds the locks of both.
func (p *partition) clone(half *partition) (s State, applied uint64, err error) {
	s, err = p.h.c.Open(half.index)
	if d, ok := s.(Durable); ok && err == nil && d.Place() != (replog.Place{}) {
		if !p.log.Has(d.Place()) {
			return nil, 0, errLeftBehind // nor need this state have had the half's keys applied since
		}
		return d, d.Place().Index, d.Sync()
	}
	if err != nil {
		return nil, 0, err
	}
	return s, p.applied, p.state.(Divisible).Divide(s)
}

// sort has the state forget the keys of other partitions. The caller holds the lock.
func (p *partition) sort() error {
	p.sortAt = 0
	if _, ok := p.state.(Divisible); !ok {
		return nil
	}
	return p.change(func(s State) error {
		return s.(Divisible).Keep(func(key string) bool {
			now, err := p.h.c.Kit.GetPartition(key)
			return err != nil || now.Index == p.index
		})
	})
}
