package rounds

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Primary is the state of group commit in one partition, during one epoch in which this node is its primary.
type Primary struct {
	scheduler *Scheduler
	partition int
	replica   *replog.Replica

	// released is the last entry that the primary may send. last and commit are the indexes that the scheduler has
	// counted.
	released, last, commit uint64
	// sample is an entry whose commit is being timed, or 0. It was released at sampledAt. proposedBefore is the value
	// of Scheduler.proposed without the entries of its round.
	sample         uint64
	sampledAt      time.Duration
	proposedBefore int
}

// AddPrimary reports that this node has become the primary of a partition. The scheduler only reads the replica.
func (s *Scheduler) AddPrimary(partition int, replica *replog.Replica) *Primary {
	p := &Primary{scheduler: s, partition: partition, replica: replica}
	s.primaries[partition] = p
	return p
}

// Remove reports that the role has ended.
func (p *Primary) Remove() { delete(p.scheduler.primaries, p.partition) }

// Released returns the last entry that the primary may send and write to its log.
func (p *Primary) Released() uint64 { return p.released }

// Update decides whether the new entries wait for the next round. Call it after each change of the replica.
//
// Urgent entries do not wait, and neither does their log write. That is for a partition that opens or drains, and for
// the writes that only the primary acknowledges.
func (p *Primary) Update(isUrgent bool) {
	s, log := p.scheduler, p.replica.Log()
	last := log.Last().Index
	if isUrgent {
		if p.released < last {
			s.logDue = s.now()
		}
		p.released, p.last, p.commit = last, last, last
		p.sample = 0
		return
	}
	p.observeCommit()
	if p.last == last {
		return
	}
	entries := int(last - p.last) //#nosec G115 -- the entries are in memory
	bytes := log.Bytes(p.last, last)
	p.last = last
	s.proposed += entries
	if !s.isBusy() {
		p.release(entries)
		return
	}
	if s.held.Len() == 0 {
		s.heldAt = s.now()
	}
	s.held.Push(p.partition)
	s.heldEntries += entries
	s.heldBytes += bytes
}

// release lets the primary send and log all its entries. The node releases roundEntries entries together.
func (p *Primary) release(roundEntries int) {
	s := p.scheduler
	p.released = p.replica.Log().Last().Index
	if p.sample == 0 {
		p.sample = p.released
		p.sampledAt = s.now()
		p.proposedBefore = s.proposed - roundEntries
	}
	s.observeSource(&s.own)
}

// observeCommit measures the load if the primary has committed more entries.
func (p *Primary) observeCommit() {
	s := p.scheduler
	commit := p.replica.Commit()
	if commit <= p.commit {
		return
	}
	s.committed += int(commit - p.commit) //#nosec G115 -- the entries are in memory
	s.committedAt = s.now()
	s.inFlight = s.committed + s.heldEntries
	p.commit = commit
	if p.sample == 0 || commit < p.sample {
		return
	}
	p.sample = 0
	// A slow commit overlaps with many writes even if they have one caller.
	if s.now()-p.sampledAt <= maxRoundDelay {
		s.fastUntil = s.now() + loadMemory
		s.writers = movingAverage(s.writers, s.proposed-p.proposedBefore)
	}
}
