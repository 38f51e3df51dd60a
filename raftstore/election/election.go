// Package election starts a Raft election early when the leader is known to be lost. It is not public API.
// It is pure: package leadership collects the observations, reads the clock and executes the actions.
//
// Suppose that the leader of three voters crashes. Both survivors notice that within milliseconds. If
// both campaigned, each would vote for itself, and neither would win. So each passes what it sees to
// [Elector.Next]. The one with the lower UUID is told to campaign now. The other is told to wait, and
// to ask again after 75 ms. By then it normally has a new leader, and does nothing.
package election

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// campaignStagger is the delay between the campaigns of consecutive voters. It covers one
	// election round trip on disks that sync in milliseconds, and so avoids split votes.
	campaignStagger = 75 * time.Millisecond
	// minStagger limits how far the stagger shrinks with the lease while the leader is silent. A candidate
	// still syncs its disk before the other voters learn of its campaign. If the disks are slower and the
	// vote splits, no leader is known, and the next attempt has the full stagger.
	minStagger = 15 * time.Millisecond
	// leaderlessDelay is how long a voter without a leader waits before its first pre-vote.
	// An election that is already in progress finishes within that time.
	leaderlessDelay = 200 * time.Millisecond
	// leaderlessRetryInterval is the delay between further pre-votes while there is no leader.
	leaderlessRetryInterval = time.Second
	// silentLeaderRetryInterval is the delay between pre-votes while the leader is silent.
	// It is short because the other voters may notice the silence a moment later. It shrinks with the lease.
	silentLeaderRetryInterval = 25 * time.Millisecond
)

// Action is the result of Elector.Next.
type Action uint8

const (
	// Wait means that the node does nothing now.
	Wait Action = iota
	// PreVote means that the node polls the voters, and campaigns only if a majority agrees.
	PreVote
	// Campaign means that the node starts an election without a pre-vote.
	Campaign
)

// Observation is the input of Elector.Next. All nodes are identified by UUID.
type Observation struct {
	Now time.Duration
	// Leader is the Raft leader, or "" if none is known.
	Leader string
	// LeaderSilent is true if the leader has stopped renewing this node's lease. The leader may be
	// hung, restarted or partitioned, or this node may be partitioned.
	LeaderSilent bool
	// Lease is the lease duration that the leader has last announced, or 0 if it is unknown.
	Lease time.Duration
	// Voters are the voters of the Raft configuration.
	Voters []string
	// Members holds the gossip state of the voters and the leader.
	Members []topology.Member
}

// electionState is an Elector's assessment of the leader. Any state can follow any other.
type electionState uint8

const (
	// stateFollowing means that the leader is responsive, or is this node.
	stateFollowing electionState = iota
	// stateLeaderLost means that the leader has crashed or is silent.
	stateLeaderLost
	// stateLeaderless means that no leader is known, and this node could win an election.
	stateLeaderless
	// stateIneligible means that no leader is known, and this node is not a voter or sees no majority.
	stateIneligible
)

// Elector decides when a node campaigns for Raft leadership.
//
// Raft alone waits several seconds for heartbeats to time out. When gossip reports that the leader's
// process has crashed, the live voters skip that wait and campaign in UUID order. Raft's safety
// does not depend on which node campaigns or when.
type Elector struct {
	// Self is this node's UUID.
	Self string

	state      electionState
	lostLeader string        // in stateLeaderLost, the leader that was lost
	roundStart time.Duration // in stateLeaderLost and stateLeaderless, when the first voter acts
}

// Next returns the action to take now, and the delay after which to call Next again.
// A zero delay means that only a new observation can change the decision.
func (e *Elector) Next(o Observation) (action Action, recheckAfter time.Duration) {
	if o.Leader == "" {
		return e.nextWithoutLeader(o.Now, campaignRank(o.Voters, o.Members, e.Self))
	}
	crashed := slices.ContainsFunc(o.Members, func(m topology.Member) bool {
		return m.UUID == o.Leader && m.State == topology.MemberDead && m.Evidence == topology.EvidenceCrash
	})
	if o.Leader == e.Self || (!crashed && !o.LeaderSilent) {
		e.state = stateFollowing
		return Wait, 0
	}
	if e.state != stateLeaderLost || e.lostLeader != o.Leader {
		e.state = stateLeaderLost
		e.lostLeader = o.Leader
		e.roundStart = o.Now
	}

	// Exclude the leader, because gossip still reports a hung leader as alive.
	others := slices.DeleteFunc(slices.Clone(o.Members), func(m topology.Member) bool { return m.UUID == o.Leader })
	rank := campaignRank(o.Voters, others, e.Self)
	if rank < 0 {
		return Wait, 0
	}
	if !crashed {
		return e.nextWithSilentLeader(o.Now, cmp.Or(o.Lease, fsm.DefaultLeaseDuration), rank)
	}
	offset := time.Duration(rank) * campaignStagger
	if wait := e.roundStart + offset - o.Now; wait > 0 {
		return Wait, wait
	}
	// The next round starts after every voter has had a chance to campaign.
	roundLength := time.Duration(len(o.Voters)) * campaignStagger
	e.roundStart = o.Now + roundLength
	return Campaign, roundLength + offset
}

// nextWithSilentLeader schedules pre-votes while the leader is silent. This node may be the partitioned one, and a
// pre-vote cannot disrupt a healthy leader.
func (e *Elector) nextWithSilentLeader(now, lease time.Duration, rank int) (Action, time.Duration) {
	stagger := max(fsm.ScaleToLease(campaignStagger, lease), minStagger)
	silentFor := now - e.roundStart
	if wait := time.Duration(rank)*stagger - silentFor; wait > 0 {
		return Wait, wait
	}
	return PreVote, fsm.ScaleToLease(silentLeaderRetryInterval, max(lease, silentFor))
}

// nextWithoutLeader schedules pre-votes while no leader is known. That is the case after a start,
// during an election, and after this node has lost its own leadership.
//
// The delay always follows the current rank. After a restart, gossip finds the voters one by one, so
// several voters can have the same rank at first. They would split the vote if they kept that rank.
func (e *Elector) nextWithoutLeader(now time.Duration, rank int) (Action, time.Duration) {
	if rank < 0 {
		e.state = stateIneligible
		return Wait, 0
	}
	offset := time.Duration(rank) * campaignStagger
	if e.state != stateLeaderless {
		e.state = stateLeaderless
		e.roundStart = now + leaderlessDelay
	}
	if wait := e.roundStart + offset - now; wait > 0 {
		return Wait, wait
	}
	e.roundStart = now + leaderlessRetryInterval
	return PreVote, leaderlessRetryInterval + offset
}

// campaignRank returns the position of self among the live voters in UUID order. It returns -1 if
// self is not a voter or sees no live majority. A hopeless campaign still raises the term, so a
// partitioned node would depose the leader when the network heals.
func campaignRank(voters []string, members []topology.Member, self string) int {
	alive := make(map[string]bool, len(members))
	for _, m := range members {
		if m.State == topology.MemberAlive {
			alive[m.UUID] = true
		}
	}
	rank, liveVoters := 0, 0
	for _, voter := range voters {
		if voter != self && !alive[voter] {
			continue
		}
		liveVoters++
		if voter < self {
			rank++
		}
	}
	if !slices.Contains(voters, self) || liveVoters <= len(voters)/2 {
		return -1
	}
	return rank
}
