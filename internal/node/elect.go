package node

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Gossip-assisted election: when the Raft leader's process is known to be
// gone, waiting for its heartbeats to time out is a waste of a second. The
// live voters campaign at once, one after the other. Raft's safety does not
// depend on who campaigns when.

// electStagger is how long a voter gives those before it: one election round
// trip on disks that sync in milliseconds.
const electStagger = 75 * time.Millisecond

// vacancy is how long nobody may lead before the voters ask each other for a vote, in
// turn, and vacantAgain the pause before they ask again: an election is won within the
// first, or was lost. So it is for a node that starts, too: whoever leads is known to others.
// preVoteWithin bounds the asking.
const (
	vacancy       = 200 * time.Millisecond
	vacantAgain   = time.Second
	preVoteWithin = time.Second
)

// preVoteAgain is the pause before the others are asked again about a leader that this
// node does not hear: they may notice a moment later.
const preVoteAgain = 25 * time.Millisecond

// elect campaigns when the leader has crashed, or has fallen silent, and asks for votes
// when nobody leads, until ctx ends.
func (m *member) elect(ctx context.Context) error {
	news, unsubscribe := m.news.Subscribe()
	defer unsubscribe()
	timer := time.NewTimer(0)
	defer timer.Stop()
	e := elector{self: m.record.UUID}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-news:
		case <-timer.C:
		}
		term := m.store.Term() // before who leads in it
		leader, _ := m.store.Leader()
		voters := m.store.Voters()
		var members []topology.Member // of the voters alone: every node looks, at all news
		for _, uuid := range append(slices.Clip(voters), leader) {
			if known, ok := m.gossip.Member(uuid); ok {
				members = append(members, known)
			}
		}
		what, again := e.next(time.Now(), leader, m.leases.Silent(term), voters, members)
		var err error
		switch what {
		case electCampaign:
			_, err = m.store.CampaignIn(ctx, term)
		case electPreVote:
			asked, cancel := context.WithTimeout(ctx, preVoteWithin)
			_, err = m.store.PreVote(asked)
			cancel()
		}
		if err != nil {
			m.logger.Debug("campaign failed", "error", err)
		}
		if again > 0 {
			timer.Reset(again)
		}
	}
}

// electAct is what an elector has its node do.
type electAct int

const (
	electWait     electAct = iota
	electPreVote           // ask the voters, and campaign only if a majority would vote for it
	electCampaign          // campaign, whoever leads
)

// electState is what an elector makes of the leadership. It follows from each look, so that any
// state may follow any other.
type electState uint8

const (
	// stateFollowing: the leader is heard, or is this node.
	stateFollowing electState = iota
	// stateLeaderLost: the leader has crashed or is silent. The voters campaign in turn.
	stateLeaderLost
	// stateLeaderless: no leader is known. The voters ask for pre-votes in turn, after a pause in
	// which an election that is under way may be won.
	stateLeaderless
	// stateIneligible: no leader is known, and this node has no vote or sees no majority.
	stateIneligible
)

// elector decides when a node campaigns. It has no clock of its own.
type elector struct {
	self  string
	state electState
	lost  string    // stateLeaderLost: that leader
	round time.Time // stateLeaderLost: when the first voter's turn is
	due   time.Time // stateLeaderless: when to ask for pre-votes
}

// next says what to do now, and when to ask again without news; 0 means only with
// news. silent is that the leader does not ask for this node's lease any more: it hangs,
// is cut off or has started anew, or this node is cut off. So others are asked whether they
// hear it.
func (e *elector) next(now time.Time, leader string, silent bool, voters []string,
	members []topology.Member) (what electAct, again time.Duration) {
	if leader == "" {
		return e.leaderless(now, campaignTurn(voters, members, e.self))
	}
	crashed := slices.ContainsFunc(members, func(m topology.Member) bool {
		return m.UUID == leader && m.State == topology.MemberDead && m.Evidence == topology.EvidenceCrash
	})
	if leader == e.self || !crashed && !silent {
		e.state = stateFollowing
		return electWait, 0
	}
	if e.state != stateLeaderLost || e.lost != leader {
		e.state, e.lost, e.round = stateLeaderLost, leader, now
	}
	// Gossip still counts a leader that hangs as alive.
	members = slices.DeleteFunc(slices.Clone(members), func(m topology.Member) bool { return m.UUID == leader })
	turn := campaignTurn(voters, members, e.self)
	if turn < 0 {
		return electWait, 0
	}
	if wait := time.Duration(turn)*electStagger - now.Sub(e.round); wait > 0 {
		return electWait, wait
	}
	if !crashed {
		return electPreVote, preVoteAgain
	}
	// Everybody has had a turn after one round; then the next begins.
	e.round = now.Add(electStagger * time.Duration(len(voters)))
	return electCampaign, electStagger * time.Duration(turn+len(voters))
}

// leaderless asks for votes while nobody leads: since the start, or since an election that
// may still be won, or that this node has lost its own leadership by.
func (e *elector) leaderless(now time.Time, turn int) (what electAct, again time.Duration) {
	if turn < 0 {
		e.state = stateIneligible
		return electWait, 0
	}
	if e.state != stateLeaderless {
		e.state, e.due = stateLeaderless, now.Add(vacancy+time.Duration(turn)*electStagger)
	}
	if wait := e.due.Sub(now); wait > 0 {
		return electWait, wait
	}
	e.due = now.Add(vacantAgain + time.Duration(turn)*electStagger)
	return electPreVote, e.due.Sub(now)
}

// campaignTurn returns the place of self among the live voters in order of
// UUID, or -1 if it must not campaign: it does not vote, or no majority of the
// voters is alive to it. A campaign that cannot be won still raises the term,
// and a node that was cut off would depose the leader when it is back. Pure.
func campaignTurn(voters []string, members []topology.Member, self string) int {
	alive := make(map[string]bool, len(members))
	for _, m := range members {
		alive[m.UUID] = alive[m.UUID] || m.State == topology.MemberAlive
	}
	turn, live, votes := 0, 0, false
	for _, v := range voters {
		if v == self {
			votes = true
			live++
		} else if alive[v] {
			live++
			if v < self {
				turn++
			}
		}
	}
	if !votes || live <= len(voters)/2 {
		return -1
	}
	return turn
}
