package node

import (
	"cmp"
	"context"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/lease"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
)

// Propose implements peer.Handler.
func (m *member) Propose(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	return m.committer.submit(ctx, entry)
}

// Crash implements peer.Handler. It passes a crash report on to gossip. A remote caller must be
// the node that witnessed the crash.
func (m *member) Crash(ctx context.Context, crash fsm.CrashReport) error {
	if caller, isRemote := peer.CallerOf(ctx); isRemote {
		if err := m.peers.authenticateCaller(caller, crash.Witness); err != nil {
			return err
		}
	}
	m.gossip.Report(crash)
	return nil
}

// WaitVersion implements peer.Handler.
func (m *member) WaitVersion(ctx context.Context, version uint64) error {
	return m.ownership.WaitVersion(ctx, version)
}

// Identity implements peer.Handler.
func (m *member) Identity() peer.Identity {
	return peer.Identity{
		NodeID:      m.record.ID,
		UUID:        m.record.UUID,
		Incarnation: m.record.Incarnation,
		GossipAddr:  m.record.GossipAddr,
		Splits:      m.prepareForSplit(),
		MinLease:    cmp.Or(m.config.MinLease, lease.DefaultDuration),
	}
}
