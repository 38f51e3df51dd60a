package tablestate

import (
	"hash/crc32"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
)

const (
	// renewalSlots limits the memory of a clockPause.
	renewalSlots = 1 << 14
	// pausedSweepInterval is the time between sweeps while the clock is paused. Each of them reads the overdue
	// records that clients try to renew.
	pausedSweepInterval = time.Second
)

// clockPause is the state of a primary whose full disk refuses to renew keys.
//
// Suppose a lock and a cached page each have 10 s left when the disk fills up. The holder of the lock renews it every
// 3 s, and is refused. The lock must not expire for that, so the primary pauses the partition's clock, which protects
// the key on a later primary too. But expiry is also how a full cache frees its space. Sweeps therefore add the length
// of the pause to the clock, for all keys that no client tries to renew. The page is gone after 10 s, and the lock
// stays.
//
// Invariant: the partition stores no value during a pause. Every record has thus existed for all of elapsed, and
// none expires before its TTL has passed. A failover forgets the pause, which only delays expiry.
type clockPause struct {
	// elapsed is how far the clock would have advanced. sweptAt is its value at the start of the last sweep.
	elapsed, sweptAt time.Duration
	// renewedUntil is the value of elapsed at which the refused renewals of a renewalSlot would have expired.
	// A key that shares its slot with a renewed one expires late. end is the maximum of all slots.
	renewedUntil map[uint32]time.Duration
	end          time.Duration
}

func renewalSlot(key []byte) uint32 { return crc32.ChecksumIEEE(key) % renewalSlots }

// recordRefusedRenewal pauses the clock for the TTL that a storage key would have received.
func (pr *primary) recordRefusedRenewal(key []byte, ttl time.Duration) {
	if pr.pause == nil {
		pr.pause = &clockPause{renewedUntil: make(map[uint32]time.Duration)}
	}
	slot := renewalSlot(key)
	until := pr.pause.elapsed + ttl
	pr.pause.renewedUntil[slot] = max(pr.pause.renewedUntil[slot], until)
	pr.pause.end = max(pr.pause.end, until)
}

// isPaused reports whether a clockPause has stopped the clock. Nothing stops the wall clock.
func (pr *primary) isPaused(clock format.ClockKind) bool {
	return clock == format.PartitionClock && pr.pause != nil
}

// sweepHorizon returns the time of the latest deadline on a clock that a sweep may expire.
func (e *Evaluator) sweepHorizon(pr *primary, clock format.ClockKind) time.Duration {
	if pr.isPaused(clock) {
		return pr.clock + pr.pause.elapsed
	}
	return e.clocks(pr.clock)[clock]
}

// isSweepDue reports whether a new sweep of a clock's deadlines should start.
func (e *Evaluator) isSweepDue(pr *primary, clock format.ClockKind) bool {
	if pr.isPaused(clock) && pr.pause.elapsed-pr.pause.sweptAt < pausedSweepInterval {
		return false
	}
	return pr.expiry[clock].next <= e.sweepHorizon(pr, clock)
}

// maySweep reports whether a sweep may expire the record with the given storage key and deadline.
func (e *Evaluator) maySweep(pr *primary, key []byte, d format.Deadline) bool {
	if pr.isPaused(d.Clock()) && pr.pause.elapsed < pr.pause.renewedUntil[renewalSlot(key)] {
		return d.Time() <= pr.clock
	}
	return d.Time() <= e.sweepHorizon(pr, d.Clock())
}
