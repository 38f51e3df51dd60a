package lease

import (
	"context"
	"time"
)

// confirmed returns what the newest answers confirm. A leader that no quorum has
// confirmed for long may have been the one that was cut off: it hears the others out
// before it says of any lease that it has ended. The caller holds the lock.
func (l *Leases) confirmed(e electorate) []grant {
	g, now := l.lead.granter, l.c.Clock.Now()
	before := g.confirmed
	grants := g.Confirm(e, now)
	if g.confirmed > before {
		if before > 0 && l.lead.phase(now) == doubting {
			g.extendAll(now + gracePeriod)
		}
		l.lead.confirmedAt = now
	}
	return grants
}

// phase is the state of the granting side.
//
//	following ──elected──▶ opening ──a quorum confirms a round──▶ granting ◀──▶ doubting
//	    ▲                                                                          │
//	    └───────────────────── from each, when the leadership ends ────────────────┘
type phase int

const (
	// following: another node leads, or none. Nothing is known of others' leases.
	following phase = iota
	// opening: no round is confirmed yet. Leases end all the same: after a power cut nobody can
	// confirm one before he has registered anew.
	opening
	// granting: a quorum has confirmed a round within the time of a lease.
	granting
	// doubting: none has. This node may be the one that is cut off, and ends no lease.
	doubting
)

// phase returns the state as of now. The caller holds the lock.
func (l *leader) phase(now time.Duration) phase {
	switch {
	case l.granter == nil:
		return following
	case l.granter.confirmed == 0:
		return opening
	case now-l.confirmedAt > l.granter.d:
		return doubting
	}
	return granting
}

// Unsure returns for how long no quorum has confirmed that this node leads, 0 while
// it does not lead. Its heartbeats may arrive all the same, and nothing larger.
func (l *Leases) Unsure() time.Duration {
	now := l.c.Clock.Now()
	l.lead.mu.Lock()
	defer l.lead.mu.Unlock()
	if l.lead.phase(now) == following {
		return 0
	}
	return now - l.lead.confirmedAt
}

// choked reports, also to the log, whether a node that does not answer does so when
// it is asked in a small packet.
func (l *Leases) choked(ctx context.Context, n Node, within time.Duration) bool {
	conn, err := l.open(ctx, n, within, false)
	if err != nil {
		return false
	}
	_ = conn.Close()
	l.c.Logger.Warn("a node gets small packets and no full ones, and has no lease: "+
		"does a tunnel on the way have less room (MTU) than its ends believe?", "raft_addr", n.Addr)
	return true
}
