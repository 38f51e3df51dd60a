package raftstore

import (
	"cmp"
	"slices"
)

// VoterState is the input of PlanVoters.
type VoterState struct {
	// Self is the UUID of the leader. PlanVoters never demotes or removes it.
	Self string
	// MaxVoters is odd and at least 1.
	MaxVoters int
	// Servers is the Raft configuration, which lists the voters.
	Servers []Server
	// Nodes lists the nodes in the topology. A voter other than Self that is not listed has left the cluster.
	Nodes []VoterNode
}

// VoterNode describes a node in the topology for voter selection.
type VoterNode struct {
	UUID    string
	Address string // host:port
	Zone    string // nodes without a zone form one zone
	// Live is true if both gossip and the topology consider the node to be running.
	Live bool
	// CaughtUp is true if the node is live and its log is close to the leader's.
	CaughtUp bool
	// Suspended is true while the evidence for the node's suspension lasts. A vote does not wait for its trial.
	Suspended bool
	// Failed is true if the node has been down for long enough to be replaced.
	Failed bool
	// Stopping is true if the node should stop voting, because it has announced a restart or Resigns.
	Stopping bool
	// Resigns is true if the node gives up its vote without a replacement. It has asked not to vote, or it is drained
	// and so may exit at any moment, or it stops and has no storage to return for.
	Resigns bool
	// ForwardOnly is true if the node owns no partitions. Such nodes tend to come and go with the traffic.
	ForwardOnly bool
	// JoinIndex is lower for nodes that have been members for longer.
	JoinIndex uint64
}

// compareStanding orders nodes by their claim to a vote, the strongest first: those that own partitions, and among
// equals the longest-standing members. A restart changes neither, so a rollout ends with the voters that it began with.
func compareStanding(a, b VoterNode) int {
	switch {
	case a.ForwardOnly == b.ForwardOnly:
		return cmp.Compare(a.JoinIndex, b.JoinIndex)
	case a.ForwardOnly:
		return 1
	}
	return -1
}

// VoterAction is a kind of change to the Raft configuration.
type VoterAction string

const (
	// Promote adds a node to the configuration. The feed has already sent it the log.
	Promote VoterAction = "promote"
	// Demote removes a voter from the configuration. The feed takes over if the node is still in the topology.
	Demote VoterAction = "demote"
)

// VoterChange is one change to the Raft configuration.
type VoterChange struct {
	Action  VoterAction
	UUID    string
	Address string // empty for Demote
}

// minResilientVoters is the smallest number of voters that tolerates a failure. Below it, even suspended nodes
// are promoted.
const minResilientVoters = 3

// PlanVoters returns the next change to the Raft configuration, or false if none is needed. It is a pure
// function, and applying its changes one by one always converges. Every change leaves a quorum of live voters
// in the new configuration.
//
// Suppose that three of four nodes vote, and that one of those voters fails. The first call promotes the fourth node
// (rule 2), and the second demotes the failed one (rule 3). The cluster can then survive another failure.
// The first rule that applies wins:
//
//  1. Demote a voter that is no longer in the topology. A wiped node returns with a new UUID, often at the
//     same address.
//  2. Promote a node that has caught up, preferring the zone with the fewest voters, and then the best standing;
//     see compareStanding. There is no waiting period, because nodes that start together may also fail together.
//     The target is the largest odd number of voters that the eligible nodes and MaxVoters allow, or two if there
//     are only two.
//  3. Demote a failed voter once it has been replaced, or if two have failed. Otherwise it keeps its vote,
//     because it may return and demoting it would not improve fault tolerance.
//  4. Demote a stopping voter once it has been replaced, or immediately if it resigns.
//  5. Demote a surplus voter.
//  6. Move a vote from a crowded zone to a zone with at least two fewer voters, or to a node of better standing
//     if that leaves the zones as even. A voter that has restarted gets its vote back in this way.
//
// Any number of voters can therefore leave at the same time. Each is demoted before it exits, so the remaining
// voters keep their quorum.
func PlanVoters(s VoterState) (VoterChange, bool) {
	p := newVoterPlan(s)
	change := cmp.Or(
		p.demoteDeparted(),
		p.promote(),
		p.demoteFailed(),
		p.demoteStopping(),
		p.demoteExcess(),
		p.swap(),
	)
	return change, change != VoterChange{}
}

// voterPlan classifies the nodes in a VoterState. Each of its rule methods returns the zero VoterChange if
// the rule does not apply.
type voterPlan struct {
	state   VoterState
	servers []Server // sorted by UUID
	nodes   map[string]VoterNode

	voters   int
	live     int            // live voters
	failed   []string       // UUIDs of voters that have failed or left the topology
	stopping []string       // UUIDs of voters that should stop voting
	staying  []string       // UUIDs of all other voters
	zones    map[string]int // number of staying voters in each zone
	eligible []VoterNode    // non-voters that may be promoted, best first
}

func newVoterPlan(s VoterState) *voterPlan {
	p := &voterPlan{
		state: s, servers: slices.Clone(s.Servers), nodes: make(map[string]VoterNode), zones: make(map[string]int),
	}
	slices.SortFunc(p.servers, func(a, b Server) int { return cmp.Compare(a.UUID, b.UUID) })
	for _, n := range s.Nodes {
		p.nodes[n.UUID] = n
	}
	// The leader is running this code, so it is alive even if gossip disagrees.
	self := p.nodes[s.Self]
	self.UUID = s.Self
	self.Live = true
	self.CaughtUp = true
	self.Failed = false
	p.nodes[s.Self] = self

	for _, server := range p.servers {
		n, known := p.nodes[server.UUID]
		p.voters++
		if n.Live {
			p.live++
		}
		switch {
		case !known || n.Failed:
			p.failed = append(p.failed, server.UUID)
		case n.Stopping:
			p.stopping = append(p.stopping, server.UUID)
		default:
			p.staying = append(p.staying, server.UUID)
			p.zones[n.Zone]++
		}
	}
	for _, n := range s.Nodes {
		votes := slices.ContainsFunc(p.servers, func(server Server) bool { return server.UUID == n.UUID })
		if !votes && n.Live && !n.Stopping && n.CaughtUp && (!n.Suspended || len(p.staying) < minResilientVoters) {
			p.eligible = append(p.eligible, n)
		}
	}
	slices.SortFunc(p.eligible, func(a, b VoterNode) int {
		return cmp.Or(cmp.Compare(p.zones[a.Zone], p.zones[b.Zone]), compareStanding(a, b), cmp.Compare(a.UUID, b.UUID))
	})
	return p
}

// quorum returns the size of a majority of the given number of voters.
func quorum(voters int) int { return voters/2 + 1 }

// targetVoters returns how many voters the configuration should have, given the staying and eligible nodes.
func (p *voterPlan) targetVoters() int {
	n := min(len(p.staying)+len(p.eligible), p.state.MaxVoters)
	if n > 2 && n%2 == 0 {
		n--
	}
	return n
}

// canLose reports whether the live voters still form a quorum after this voter is demoted. It returns false
// for the leader.
func (p *voterPlan) canLose(uuid string) bool {
	live := p.live
	if n := p.nodes[uuid]; n.Live {
		live--
	}
	return uuid != p.state.Self && p.voters > 1 && live >= quorum(p.voters-1)
}

// demoteDeparted demotes a voter that is no longer in the topology, unless the quorum needs it.
func (p *voterPlan) demoteDeparted() VoterChange {
	return p.demoteFirst(slices.DeleteFunc(slices.Clone(p.failed), func(uuid string) bool {
		_, known := p.nodes[uuid]
		return known
	}))
}

// promote promotes a node if fewer voters are staying than targetVoters asks for.
func (p *voterPlan) promote() VoterChange {
	// Allow one voter above MaxVoters, so that a replacement is promoted before its predecessor is demoted.
	if len(p.staying) >= p.targetVoters() || p.voters > p.state.MaxVoters {
		return VoterChange{}
	}
	return p.promoteFirst(p.eligible)
}

// promoteFirst promotes the first of the candidates, if the live voters form a quorum afterwards.
func (p *voterPlan) promoteFirst(candidates []VoterNode) VoterChange {
	if len(candidates) == 0 || p.live+1 < quorum(p.voters+1) {
		return VoterChange{}
	}
	return VoterChange{Action: Promote, UUID: candidates[0].UUID, Address: candidates[0].Address}
}

// demoteFirst demotes the first of the candidates that the quorum does not need.
func (p *voterPlan) demoteFirst(candidates []string) VoterChange {
	if i := slices.IndexFunc(candidates, p.canLose); i >= 0 {
		return VoterChange{Action: Demote, UUID: candidates[i]}
	}
	return VoterChange{}
}

// demoteFailed demotes a failed voter if the number of voters is even, or if at least two have failed. It does
// nothing while fewer than minResilientVoters are staying.
func (p *voterPlan) demoteFailed() VoterChange {
	if len(p.staying) < minResilientVoters || (p.voters%2 != 0 && len(p.failed) < 2) {
		return VoterChange{}
	}
	return p.demoteFirst(p.failed)
}

// demoteStopping demotes a voter when some voter should stop voting.
//
// With an even number of voters, one vote adds no fault tolerance. It then demotes a failed voter, or else a
// resigning one, or else a restarting one.
//
// With an odd number, a restarting voter keeps its vote, because it will be back soon. A resigning voter is
// demoted. If the quorum still needs that voter, a failed voter is demoted first, which shrinks the quorum.
func (p *voterPlan) demoteStopping() VoterChange {
	var resigning, restarting []string
	for _, uuid := range p.stopping {
		if p.nodes[uuid].Resigns {
			resigning = append(resigning, uuid)
		} else {
			restarting = append(restarting, uuid)
		}
	}
	switch {
	case len(p.stopping) != 0 && p.voters%2 == 0:
		return p.demoteFirst(slices.Concat(p.failed, resigning, restarting))
	case len(resigning) != 0:
		return p.demoteFirst(slices.Concat(resigning, p.failed))
	}
	return VoterChange{}
}

// demoteExcess demotes a surplus voter. It prefers voters that are down, then those in crowded zones, and then those
// of the lowest standing.
func (p *voterPlan) demoteExcess() VoterChange {
	replacing := len(p.failed)+len(p.stopping) != 0
	if (replacing && len(p.staying) <= p.state.MaxVoters) || len(p.staying) <= p.targetVoters() {
		return VoterChange{}
	}
	priority := func(uuid string) int {
		n := p.nodes[uuid]
		if !n.Live {
			return len(p.servers) + p.zones[n.Zone] // higher than that of any live voter
		}
		return p.zones[n.Zone]
	}
	return p.demoteFirst(slices.SortedStableFunc(slices.Values(p.staying), func(a, b string) int {
		return cmp.Or(cmp.Compare(priority(b), priority(a)), compareStanding(p.nodes[b], p.nodes[a]))
	}))
}

// swap starts moving a vote by promoting a node that deserves it more than a voter does. A later demoteExcess
// completes the move.
func (p *voterPlan) swap() VoterChange {
	settled := len(p.failed)+len(p.stopping) == 0 && len(p.staying) == p.targetVoters()
	if !settled || len(p.staying) < minResilientVoters {
		return VoterChange{}
	}
	return p.promoteFirst(slices.DeleteFunc(slices.Clone(p.eligible), func(candidate VoterNode) bool {
		return !slices.ContainsFunc(p.staying, func(uuid string) bool { return p.displaces(candidate, p.nodes[uuid]) })
	}))
}

// displaces reports whether demoteExcess would rather demote the voter than the candidate, if both voted. Each swap
// therefore evens out the zones, or keeps them and improves the standing of the voters, and swaps come to an end.
func (p *voterPlan) displaces(candidate, voter VoterNode) bool {
	crowding := 0
	if candidate.Zone != voter.Zone {
		crowding = cmp.Compare(p.zones[candidate.Zone]+1, p.zones[voter.Zone])
	}
	return voter.UUID != p.state.Self && cmp.Or(crowding, compareStanding(candidate, voter)) < 0
}
