package node

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
)

// preVoteTimeout limits one round of pre-vote requests.
const preVoteTimeout = time.Second

// runElector executes the decisions of a membership.Elector until ctx is canceled.
func (m *member) runElector(ctx context.Context) error {
	changed, unsubscribe := m.clusterChanged.Subscribe()
	defer unsubscribe()
	timer := time.NewTimer(0)
	defer timer.Stop()
	started := time.Now()
	elector := membership.Elector{Self: m.record.UUID}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-timer.C:
		}
		// Read the term before the leader, so that a decision about an old leader never applies
		// to a newer term.
		term := m.store.Term()
		action, recheckAfter := elector.Next(m.observeElection(term, started))

		var err error
		switch action {
		case membership.ElectionCampaign:
			_, err = m.store.CampaignInTerm(ctx, term)
		case membership.ElectionPreVote:
			preVoteCtx, cancel := context.WithTimeout(ctx, preVoteTimeout)
			_, err = m.store.PreVote(preVoteCtx)
			cancel()
		}
		if err != nil {
			m.logger.Debug("campaign failed", "error", err)
		}
		if recheckAfter > 0 {
			timer.Reset(recheckAfter)
		}
	}
}

// observeElection collects the input of the Elector. It runs on every node after every change,
// so it looks up only the voters and the leader in gossip.
func (m *member) observeElection(term uint64, started time.Time) membership.ElectionObservation {
	leader, _ := m.store.Leader()
	voters := m.store.Voters()
	var members []fsm.Member
	for _, uuid := range append(slices.Clip(voters), leader) {
		if peer, ok := m.gossip.Member(uuid); ok {
			members = append(members, peer)
		}
	}
	return membership.ElectionObservation{
		Now:          time.Since(started),
		Leader:       leader,
		LeaderSilent: m.leases.LeaderSilent(term),
		Voters:       voters,
		Members:      members,
	}
}
