package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/checkpoint"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// What is applied and in no checkpoint takes room in the node's log, of which it may have
// a quarter. These are parts of it: from the first on checkpoints are written, and from
// the second on no lender is waited for that has stalled; a primary takes changes up to the
// third, and up to the fourth such that free room; and its replicas follow up to the fifth.
const (
	saveAt, hurryAt, refuseAt, freeUpTo, followUpTo = 16, 12, 8, 6, 5
	// saveAgain is the pause after a disk had no room.
	saveAgain = time.Second
	// reserve is a file that goes when the disk is full: what frees room needs some.
	reserve = "reserve"
)

// store is what a host has on disk: the node's log, and a file for each partition.
type store struct {
	h    *Host
	disk disk.Disk
	log  *nodelog.Log
	wake chan struct{} // cap 1: a checkpoint is due
	// weight is that of all changes in no checkpoint.
	weight  atomic.Int64
	spent   atomic.Int64 // the sum of those of the partitions
	full    atomic.Bool  // there is no reserve
	shared  atomic.Bool  // states are Durable
	unsaved atomic.Bool  // a state has written no snapshot
	refused atomic.Bool  // replicas on this node did not follow
}

// openStore reads the node's log. The file of that path, if there is one, says that the host has
// woken: it lies outside its folder, so that a copy that is gone is not taken for an empty one.
func (h *Host) openStore(d disk.Disk, mark string) error {
	s, size := &store{h: h, disk: d, wake: make(chan struct{}, 1)}, int64(h.c.LogSize)
	if _, err := os.Stat(mark); err == nil {
		size = 0
		h.awake.Store(true)
	} else {
		h.mark = sync.OnceValue(func() error { return disk.Touch(mark) })
	}
	log, found, err := nodelog.OpenFile(s.disk, "log", size, h.held)
	if errors.Is(err, nodelog.ErrDamaged) {
		err = fmt.Errorf("folder %s in DataDir: %w: this node's copies are not to be used: put the folder back, or "+
			"delete DataDir whole, and it joins as a new node and copies from the others", h.c.Name, err)
	}
	if err != nil {
		return err
	}
	s.log, h.store = log, s
	names, err := s.disk.Names()
	if err != nil {
		return err
	}
	for _, name := range names { // of what was dropped, or half written, when the process ended
		i, err := strconv.Atoi(strings.TrimPrefix(name, "partition-"))
		if strings.HasSuffix(name, ".new") || err == nil && found[i] == nil {
			if err := s.disk.Remove(name); err != nil {
				return err
			}
		}
	}
	if !slices.Contains(names, reserve) {
		s.full.Store(s.fillReserve() != nil)
	}
	for i, log := range found {
		if err := h.part(i).recover(*log, slices.Contains(names, topology.Name(i))); err != nil {
			return err
		}
	}
	return nil
}

// held calls again with what the node's log must have of a partition.
func (h *Host) held(i int, again func(base replog.Place, entries []replog.Entry)) {
	p := h.part(i)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.log != nil:
		log := p.log.Log()
		again(p.log.PlaceOf(p.filed), log.Entries()[p.filed-log.Base().Index:])
	case p.unread != nil:
		again(p.unread.log.Base(), p.unread.log.Entries())
	case p.out != nil:
		again(p.lost, nil) // the next process is to know of it
	}
}

// runStore writes until the function that it returns is called, which says what has
// ended it before.
func (h *Host) runStore() (end func() error) {
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		err := h.store.log.Run(ctx)
		if err != nil {
			h.cancel() // nothing counts as stored any more
		}
		ended <- err
	})
	h.readFiles()
	h.tasks.Go(h.store.save)
	return func() error {
		stop()
		writing.Wait()
		err := <-ended
		if err == nil && h.whole() {
			h.tryAgain()
		}
		err = errors.Join(err, h.store.log.Close())
		for _, p := range h.all() {
			if p.file != nil {
				err = errors.Join(err, p.file.Close())
			}
		}
		return err
	}
}

// save writes checkpoints that are due, one after the other.
func (s *store) save() {
	for {
		var again <-chan time.Time
		if s.full.Load() || s.unsaved.Swap(false) {
			again = time.After(saveAgain)
		}
		select {
		case <-s.wake:
		case <-again:
		case <-s.h.ctx.Done():
			return
		}
		err := s.tight()
		for _, p := range s.h.all() {
			if s.h.ctx.Err() == nil {
				err = errors.Join(err, p.save())
			}
		}
		if s.failed(err); err == nil && s.full.Load() && s.fillReserve() == nil {
			s.full.Store(false)
			s.refused.Store(true)
		}
		if s.refused.Swap(false) && s.takes() {
			s.resume()
		}
	}
}

// tight returns an error if states with a disk of their own are about to find it full, which would end
// the node. They are taken to share the file system, and to need half of LogSize for what they have taken.
func (s *store) tight() error {
	need := int64(s.h.c.LogSize / 2)
	if s.full.Load() {
		need += int64(s.h.c.LogSize / saveAt) // the reserve
	}
	if free := s.disk.Free(); s.shared.Load() && free < need {
		return fmt.Errorf("%d bytes are free, and the machines need %d", free, need)
	}
	return nil
}

// failed takes note of what has come of checkpoints.
func (s *store) failed(err error) {
	if err != nil && !s.full.Swap(true) {
		s.h.logger.Error("the disk is full: changes are refused, but for those that free room",
			"error", errors.Join(err, s.disk.Remove(reserve)))
	}
}

func (s *store) fillReserve() error {
	f, err := s.disk.Open(reserve)
	if err != nil {
		return err
	}
	if err := errors.Join(disk.Fill(f, int64(s.h.c.LogSize/saveAt)), f.Close()); err != nil {
		return errors.Join(err, s.disk.Remove(reserve))
	}
	return nil
}

// due reports whether a partition has much that is in no checkpoint. The caller holds the
// partition's lock.
func (s *store) due(p *partition) bool {
	return p.unfiled > s.h.share(s.h.c.LogSize/saveAt) || s.full.Load() && p.unfiled > 0 ||
		p.unsaved != nil || s.slow(p)
}

// unfiled takes note that a partition has applied so much. The caller holds its lock.
func (s *store) unfiled(p *partition, weight int) {
	p.unfiled += weight
	s.weight.Add(int64(weight))
	if s.due(p) {
		wake(s.wake)
	}
}

// save has the partition's file take over what is applied, if that is due. If that has to wait for a
// long Apply it is done later: the other partitions go first.
func (p *partition) save() error {
	p.mu.Lock()
	due := p.due() && !p.saving
	p.mu.Unlock()
	if !due {
		return nil
	}
	if err := p.borrowFile(); !errors.Is(err, errNotLent) {
		return err
	}
	if p.use(look) {
		return p.checkpoint()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.saving = true
	p.h.tasks.Go(func() {
		p.using.Lock()
		p.h.store.failed(p.checkpoint())
		p.mu.Lock()
		defer p.mu.Unlock()
		p.saving = false
		wake(p.h.store.wake)
	})
	return nil
}

// due reports whether a checkpoint is. The caller holds the lock.
func (p *partition) due() bool { return p.log != nil && !p.stuck && !p.voiding && p.h.store.due(p) }

// outgrown reports whether the file is to begin anew: only a new one is smaller, or sooner read. The
// caller holds files and the lock.
func (p *partition) outgrown() bool {
	s := p.h.store
	return p.file == nil || p.file.Long(p.stretch) || s.full.Load() || s.slow(p) || p.filed == p.applied
}

// checkpoint writes one. The caller holds using, which it gives up before it writes.
func (p *partition) checkpoint() error {
	p.files.Lock()
	defer p.files.Unlock()
	p.mu.Lock()
	if !p.due() {
		p.mu.Unlock()
		p.using.Unlock()
		return nil
	}
	at, weight, spent := p.log.PlaceOf(p.applied), p.unfiled, p.spent
	var write func() error
	if d, ok := p.state.(Durable); ok {
		write = d.Sync
	} else if p.outgrown() {
		snapshot := blamed(p.freeze())
		write = func() error { return p.replaceFile(at, snapshot) }
	} else {
		entries := p.log.ToApply(p.filed, 16<<20)
		entries = entries[:min(uint64(len(entries)), p.applied-p.filed)]
		at, weight, spent = entries[len(entries)-1].Place, weigh(entries), 0
		write = func() error { return p.file.Append(entries) }
	}
	p.mu.Unlock()
	p.using.Unlock()
	err := write()
	p.mu.Lock()
	defer p.mu.Unlock()
	if errors.Is(err, ErrSnapshot) {
		p.suspend(err)
		return nil // the disk is well
	} else if err == nil {
		p.checkpointed(at, weight, spent)
	}
	return err
}

// checkpointed takes note of one that has taken over entries of that weight, which took so long to
// apply. The caller holds the lock.
func (p *partition) checkpointed(at replog.Place, weight int, spent time.Duration) {
	p.spend(-spent)
	if p.saved(at, weight); p.h.store.due(p) {
		wake(p.h.store.wake)
	}
}

// replaceFile writes a new file. The caller holds files.
func (p *partition) replaceFile(at replog.Place, snapshot func(io.Writer) error) error {
	file, err := checkpoint.Write(p.h.store.disk, topology.Name(p.index), at, snapshot)
	if err != nil {
		return err
	}
	if p.file != nil {
		err = p.file.Close()
	}
	p.file = file
	return err
}

// saved takes note of what the file has: the node's log will forget it. The caller holds
// the lock.
func (p *partition) saved(at replog.Place, weight int) {
	if p.unsaved != nil {
		p.unsaved = nil
		p.h.store.refused.Store(true)
	}
	p.filed = at.Index
	p.unfiled -= weight
	p.h.store.weight.Add(int64(-weight))
}

// goesOn has the node's log take entries from a place on, which it may not have.
func (s *store) goesOn(partition int, at, last replog.Place) {
	if at == last { // else it has it, and what follows
		s.log.Begin(partition, at, nil)
	}
}

// forget removes a partition from the disk. The caller holds both locks.
func (s *store) forget(p *partition) {
	var err error
	if d, ok := p.state.(Durable); ok {
		err = d.Drop()
	}
	if p.file != nil {
		err = errors.Join(err, p.file.Close())
		p.file = nil
	}
	if err := errors.Join(err, s.disk.Remove(topology.Name(p.index))); err != nil {
		s.h.logger.Warn("a partition that went elsewhere stays on disk until the next start",
			"partition", p.index, "error", err)
	}
	s.weight.Add(int64(-p.unfiled))
	p.spend(-p.spent)
	p.unfiled, p.unsaved = 0, nil
	s.log.Drop(p.index, nil)
}

// room says why a primary takes no change now.
func (s *store) room(frees bool) error {
	most := s.h.c.LogSize / refuseAt
	switch {
	case frees:
		most = s.h.c.LogSize / freeUpTo
	case s.full.Load():
		return ErrFull
	}
	if s.weight.Load() >= int64(most) || s.log.Behind() {
		return ErrBusy
	}
	return nil
}

// takes reports whether a replica can follow. Else resume is due once it can.
func (s *store) takes() bool {
	takes := s.weight.Load()+s.h.backlog.Load() < int64(s.h.c.LogSize/followUpTo) && !s.log.Behind()
	if !takes {
		s.refused.Store(true)
	}
	return takes
}

// resume has primaries send what this node did not take.
func (s *store) resume() {
	for _, p := range s.h.all() {
		p.mu.Lock()
		p.askAgain()
		p.mu.Unlock()
	}
}
