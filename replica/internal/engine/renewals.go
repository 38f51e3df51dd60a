package engine

import (
	"hash/crc32"
	"time"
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
// Such a key must not expire, because it may be a lock that its holder still uses. The primary therefore pauses the
// partition's clock, which protects the key on a later primary too. But expiry is also how a full cache frees its
// space. Sweeps therefore add the length of the pause to the clock, for all keys that no client tries to renew.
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
func (l *primary) recordRefusedRenewal(key []byte, ttl time.Duration) {
	if l.pause == nil {
		l.pause = &clockPause{renewedUntil: make(map[uint32]time.Duration)}
	}
	slot := renewalSlot(key)
	until := l.pause.elapsed + ttl
	l.pause.renewedUntil[slot] = max(l.pause.renewedUntil[slot], until)
	l.pause.end = max(l.pause.end, until)
}

// sweepHorizon returns the latest deadline that a sweep may expire.
func (l *primary) sweepHorizon() time.Duration {
	if l.pause == nil {
		return l.clock
	}
	return l.clock + l.pause.elapsed
}

// isSweepDue reports whether a new sweep should start.
func (l *primary) isSweepDue() bool {
	if l.pause != nil && l.pause.elapsed-l.pause.sweptAt < pausedSweepInterval {
		return false
	}
	return l.expiry.next <= l.sweepHorizon()
}

// maySweep reports whether a sweep may expire the record with the given storage key and deadline.
func (l *primary) maySweep(key []byte, deadline time.Duration) bool {
	if l.pause != nil && l.pause.elapsed < l.pause.renewedUntil[renewalSlot(key)] {
		return deadline <= l.clock
	}
	return deadline <= l.sweepHorizon()
}
