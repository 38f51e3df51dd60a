package replication

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Sleeping partitions
//
// Suppose a node has 4,096 partitions, and three of them get writes. A tick visits only the partitions that are awake:
//
//  1. At the end of a visit, a partition starts to sleep if it has no work left, and the Listener agrees.
//  2. Every input for the partition wakes it, because it ends in ScheduleWork. The Listener wakes it for a deadline.
//  3. What concerns the whole node wakes all partitions: a topology, a slow or impaired node, or the end of the lease.
//
// Invariant: a visit would do nothing in a partition that sleeps. Sleep thus delays no timeout and no message.

// Wake makes the ticks visit the partition until it has nothing to do.
func (p *Partition) Wake() {
	if n := p.node; !n.awake.Has(p.index) && n.partitions[p.index] == p {
		n.awake.Add(p.index)
		if p.primary != nil {
			n.listener.PrimaryWoke(p)
		}
	}
}

// WakeAll wakes all partitions.
func (n *Node) WakeAll() {
	for _, p := range n.partitions {
		if p != nil {
			p.Wake()
		}
	}
}

// Awake yields the partitions that do not sleep, by ascending index.
func (n *Node) Awake(yield func(*Partition) bool) {
	for index := range n.awake.All {
		if !yield(n.partitions[index]) {
			return
		}
	}
}

// visitPartitions does the work of a tick in the partitions that may have some.
func (n *Node) visitPartitions() {
	isCalm := n.lag.IsCalm()
	if !isCalm {
		n.WakeAll()
	}
	for p := range n.Awake {
		p.visit()
		if isCalm && p.isIdle() && (p.primary == nil || n.listener.TrySleep(p)) {
			n.awake.Remove(p.index)
		}
	}
}

func (p *Partition) visit() {
	if !p.tail.IsEmpty() {
		p.tail.Release(p.neededAfter())
	}
	p.scheduleApply()
	if p.primary != nil {
		p.primary.lag.Tick()
		if p.primary.lag.NeedsTestEntry() && p.primary.CanPropose() {
			p.primary.Propose(nil)
		}
		p.ScheduleWork()
	}
}

// isIdle reports whether visit has nothing to do while the lag monitor is calm, however much time passes.
func (p *Partition) isIdle() bool {
	if !p.tail.IsEmpty() || p.applied.Index < p.LastIndex() {
		return false
	}
	if p.primary == nil {
		return true
	}
	for _, f := range p.primary.followers {
		if f.progress.State != replog.Replicating || f.progress.Match < p.LastIndex() ||
			p.replica.HasEntriesFor(f.progress, p.LastIndex(), 0) || p.replica.HasCommitFor(f.progress) {
			return false
		}
	}
	isLogged := p.node.config.Volatile || p.loggedCommit == p.Commit()
	return isLogged && p.primary.CanCommit() && p.primary.lag.IsIdle() && !p.compare.IsRunning()
}

// CheckSleep returns an error if a partition sleeps although it has work. It is for tests, and follows a Tick.
func (n *Node) CheckSleep() error {
	for _, p := range n.partitions {
		if p != nil && !n.awake.Has(p.index) && (!p.isIdle() || !n.lag.IsCalm()) {
			return fmt.Errorf("partition %d sleeps, although its replication has work", p.index)
		}
	}
	return nil
}
