package raftstore

import (
	"math"

	"github.com/hashicorp/raft"
)

// Raft has a leader write an entry to its disk, and only then send it to its followers,
// who write it as well: two disks one after the other for each commit. Here both write at
// the same time (Ongaro, Consensus: Bridging Theory and Practice, 2014, section 10.2.1).
// StoreLogs returns while the entries are being written, and whatever would tell somebody
// that this node has them waits until it has:
//
//   - its answer to who sent them, see transport.ask;
//   - the commit index that it sends as a leader, see transport.AppendEntries;
//   - what it applies, and so answers to who had it committed, see fsm.Apply.
//
// A change of the servers counts for raft from the moment that it is stored, and is written first.

// everything is beyond any entry.
const everything uint64 = math.MaxUint64

// batch is the entries that are being written: one batch at a time.
type batch struct {
	logs []*raft.Log // one after the other, without gaps
	done chan struct{}
}

// writeBehind has entries written. The caller has seen to it that no others are.
func (d *disk) writeBehind(logs []*raft.Log, write func() error) {
	b := &batch{logs: logs, done: make(chan struct{})}
	d.behind.Store(b)
	d.writer.Go(func() {
		defer close(b.done)
		if err := contained(write); err != nil {
			d.g.fail(d.broken("write entries", err))
			return
		}
		d.behind.CompareAndSwap(b, nil)
	})
}

// awaitDurable waits until this node has all its entries up to that one on its disk, or the
// storage has failed.
func (d *disk) awaitDurable(index uint64) {
	if b := d.behind.Load(); b != nil && index >= b.logs[0].Index {
		<-b.done
	}
}

// durable returns the last entry up to that one before which none is being written.
func (d *disk) durable(index uint64) uint64 {
	if b := d.behind.Load(); b != nil {
		return min(index, b.logs[0].Index-1)
	}
	return index
}

// unwritten returns an entry that is being written.
func (d *disk) unwritten(index uint64) (*raft.Log, bool) {
	b := d.behind.Load()
	if b == nil || index < b.logs[0].Index || index > b.logs[len(b.logs)-1].Index {
		return nil, false
	}
	return b.logs[index-b.logs[0].Index], true
}
