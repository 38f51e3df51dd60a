package lease

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// confirmRounds returns the grants that the latest pongs allow. A leader that regains its quorum may
// itself have been partitioned, so it gives every node gracePeriod to respond. The caller holds
// l.leader.mu.
func (l *Leases) confirmRounds(voters voterState) []grant {
	g, now := l.leader.granter, l.config.Clock.Now()
	previouslyConfirmed := g.confirmed
	grants := g.Confirm(voters, now)
	if g.confirmed > previouslyConfirmed {
		if previouslyConfirmed > 0 && l.leader.phase(now) == quorumLost {
			g.extendAll(now + fsm.ScaleToLease(gracePeriod, max(g.announced, now-l.leader.confirmedAt)))
		}
		l.leader.confirmedAt = now
	}
	return grants
}

// phase is the state of the granting side. Every phase returns to following when the node loses its
// leadership.
//
//	following ──elected──▶ starting ──first round confirmed──▶ granting ◀──▶ quorumLost
type phase int

const (
	// following means that this node is not the leader and has no state for other nodes' leases.
	following phase = iota
	// starting means that no round of this term is confirmed yet. Leases can still end. After a
	// cluster-wide power failure, restarted voters cannot confirm a round until they register again,
	// which requires their old leases to end.
	starting
	// granting means that a quorum confirmed a round within the last lease duration.
	granting
	// quorumLost means that no quorum confirmed a round within the last lease duration. This node may be
	// the partitioned one, so it ends only the leases of nodes that have been silent since the election.
	quorumLost
)

// phase returns the phase at time now. The caller holds l.mu.
func (l *leader) phase(now time.Duration) phase {
	switch {
	case l.granter == nil:
		return following
	case l.granter.confirmed == 0:
		return starting
	case now-l.confirmedAt > l.granter.duration:
		return quorumLost
	}
	return granting
}

// detectMTUBlackHole retries a handshake without padding after a padded one timed out. If that
// succeeds, and another padded one fails, it logs a warning and returns true.
func (l *Leases) detectMTUBlackHole(ctx context.Context, n Node, timeout time.Duration) bool {
	succeeds := func(padded bool, timeout time.Duration) bool {
		conn, err := l.dialNode(ctx, n, timeout, padded)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	}
	began := l.config.Clock.Now()
	if !succeeds(false, timeout) {
		return false
	}
	// The first handshake may have timed out only because the node was busy, so repeat it with ample time.
	const slack = 4
	if succeeds(true, max(redialInterval, slack*(l.config.Clock.Now()-began))) || ctx.Err() != nil {
		return false
	}
	l.config.Logger.Warn("node responded only to a handshake without full-size packets; "+
		"if it keeps losing its lease, check the MTU of any tunnel on the path", "raft_addr", n.Addr)
	return true
}
