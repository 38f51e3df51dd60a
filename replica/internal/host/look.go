package host

import (
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// Read calls read, beside which nothing is applied, with the state of a partition that
// this node leads in that epoch, and returns nil if it had every change that was answered before.
// Errors: ErrNotPrimary, ErrDamaged, ErrFatal; with Config.Blocks ErrApplying.
func (h *Host) Read(of *clusterkit.Partition, read func(State)) error {
	return h.leading(of, func(p *partition) error {
		switch {
		case !p.log.Opened(p.applied):
			return ErrNotPrimary
		case p.worker.state == applying:
			return ErrApplying
		}
		read(p.state)
		return nil
	})
}

// Lead is Read for who will propose a change: the state may lack some that were answered
// before, in the first moments of an epoch, which the log has. With Config.Blocks an Apply may
// run beside look.
func (h *Host) Lead(of *clusterkit.Partition, look func(State)) error {
	return h.leading(of, func(p *partition) error { look(p.state); return nil })
}

// leading calls f under the lock of a partition that this node leads, and returns its error if the
// node still does afterwards.
func (h *Host) leading(of *clusterkit.Partition, f func(*partition) error) error {
	if err := h.Asleep(); err != nil {
		return err
	}
	p := h.part(of.Index)
	p.mu.Lock()
	p.expedite()
	err := ErrNotPrimary
	if p.state != nil && !p.stuck && p.log.Leads() == of.Epoch {
		err = f(p)
	}
	if p.out != nil {
		err = p.out
	}
	p.mu.Unlock()
	if !h.leads(of.Index, of.Epoch) {
		return ErrNotPrimary
	}
	return err
}

// Look calls look, beside which nothing is applied, with the state that this node has of a
// partition, whoever leads it: committed changes alone, and perhaps not the newest. It is
// false if there is none, or if a Snapshot is under way, or an Apply that lasts longer than within;
// or if a Durable one has become two, and the topology does not say so yet.
func (h *Host) Look(partition int, within time.Duration, look func(State)) bool {
	p := h.part(partition)
	if within > 0 {
		if p.frozen() || !p.use(within) {
			return false
		}
		defer p.using.Unlock()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == nil || p.worker.state == applying || p.half > 0 && p.half >= len(h.c.Kit.Snapshot().Partitions) {
		return false
	}
	look(p.state)
	return true
}
