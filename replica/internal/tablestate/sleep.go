package tablestate

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

// Sleeping primaries
//
// Ticks do not visit a partition that sleeps; see package replication. Suppose a primary has only a key with 50 s left,
// and a watch that ends in 30 s:
//
//  1. trySleep finds nothing to do until the next checkpoint of the clock, in 1 s. It sets an alarm for that time.
//  2. Each tick asks one sleeping primary whether its clock would run. That depends only on the node, so the answer
//     holds for all of them. If it is no, all wake up, and advanceClock decides for each.
//  3. The alarm or an input wakes the primary. Its clock has run until the last tick, and finishSleep adds that time.
//
// Invariant: a primary that wakes up has the state that a visit in every tick would have given it.

// sleepers is the state of the node's sleeping primaries.
type sleepers struct {
	primaries worklist.Set
	// tickedAt is the last tick at which their clocks were running.
	tickedAt uptime.Time
	// next is no later than any of their alarms.
	next alarm
}

// alarm has a time on each of the node's clocks. It is due when one of them is reached.
type alarm struct {
	uptime          uptime.Time
	monotonic, wall time.Duration
}

var noAlarm = alarm{uptime: format.Never, monotonic: format.Never, wall: format.Never}

func (a alarm) earliest(b alarm) alarm {
	return alarm{uptime: min(a.uptime, b.uptime), monotonic: min(a.monotonic, b.monotonic), wall: min(a.wall, b.wall)}
}

func (e *Evaluator) isDue(a alarm) bool {
	return a.uptime <= e.clock.Now() || a.monotonic <= e.clock.Monotonic() || a.wall <= e.wallTime
}

// trySleep reports whether the primary starts to sleep. It does so only right after expireOperations, which has
// tidied its lists. A primary with frequent requests is thus examined only twice a second.
func (p *partition) trySleep() bool {
	e := p.evaluator
	if e.lastTimeoutScan != e.clock.Monotonic() || p.primary.clockAt != e.clock.Now() {
		return false
	}
	next, isIdle := p.nextWork()
	if !isIdle || e.isDue(next) || !p.isClockUnhindered() {
		return false
	}
	p.primary.alarm = next
	e.sleepers.primaries.Add(p.Index())
	e.sleepers.next = e.sleepers.next.earliest(next)
	return true
}

// nextWork reports whether visit has nothing to do until an alarm, for as long as the partition's clock runs.
func (p *partition) nextWork() (next alarm, isIdle bool) {
	e, primary, applied := p.evaluator, p.primary, p.Applied()
	used, size := e.usedRevisions(primary)
	hasDrop := applied.ClearedDrop < e.drops.newest || applied.PurgedDrop < applied.ClearedDrop
	isSweeping := primary.expiry[format.PartitionClock].sweep != nil || primary.expiry[format.WallClock].sweep != nil
	if used >= size/2 || hasDrop || isSweeping || primary.pause != nil || primary.locks.NeedsTick() {
		return alarm{}, false
	}
	next = noAlarm
	next.wall = primary.expiry[format.WallClock].next
	if deadline := primary.expiry[format.PartitionClock].next; deadline != format.Never {
		next.uptime = primary.clockAt + min(deadline, primary.nextCheckpoint()) - primary.clock
	}
	for element := primary.operations.Front(); element != nil; element = element.Next() {
		op := element.Value.(*Operation)
		if op.state != operationParked {
			return alarm{}, false
		}
		next.monotonic = min(next.monotonic, op.timesOutAt())
	}
	return next, true
}

// isClockUnhindered reports whether advanceClock adds all time to the clock of an idle primary. The result is the same
// for all that sleep, because a new topology wakes them.
func (p *partition) isClockUnhindered() bool {
	node := p.evaluator.node
	if version := node.Config().LeaseVersion; version != nil && version() != node.TopologyVersion() {
		return false // The lease of each partition may have ended.
	}
	return p.primary.HasLease() && p.primary.HasRoomFor(0) && !p.primary.IsStuck()
}

// wakeSleepers wakes the primaries that have work in this tick.
func (e *Evaluator) wakeSleepers() {
	s := &e.sleepers
	if index, ok := s.primaries.First(); ok && !e.partitions[index].isClockUnhindered() {
		e.node.WakeAll()
	}
	if e.isDue(s.next) {
		s.next = noAlarm
		for index := range s.primaries.All {
			if p := e.partitions[index]; e.isDue(p.primary.alarm) {
				p.Wake()
			} else {
				s.next = s.next.earliest(p.primary.alarm)
			}
		}
	}
	s.tickedAt = e.clock.Now()
}

// finishSleep does what advanceClock would have done in the ticks during a sleep.
func (p *partition) finishSleep() {
	s, primary := &p.evaluator.sleepers, p.primary
	s.primaries.Remove(p.Index())
	primary.clock += s.tickedAt - primary.clockAt
	primary.clockAt = s.tickedAt
	primary.lastRoomAt = s.tickedAt
}

// CheckSleep returns an error if a primary sleeps although it has work. It is for tests, and follows a Tick.
func (e *Evaluator) CheckSleep() error {
	for index := range e.sleepers.primaries.All {
		p := e.partitions[index]
		if next, isIdle := p.nextWork(); !isIdle || e.isDue(next) || !p.isClockUnhindered() {
			return fmt.Errorf("partition %d sleeps, although its tables have work", index)
		}
	}
	return nil
}
