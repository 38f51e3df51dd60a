package raftstore

import (
	"cmp"
	"maps"
	"slices"
)

// VoterState is what PlanVoters decides on.
type VoterState struct {
	// Self is the leader that plans; it is never demoted or removed.
	Self string
	// MaxVoters is odd and at least 1.
	MaxVoters int
	// Servers is the Raft configuration.
	Servers []Server
	// Nodes are the nodes of the topology. A server that is not among them,
	// but for Self, has departed for good.
	Nodes []VoterNode
}

// VoterNode is a node of the topology as a candidate for a vote.
type VoterNode struct {
	UUID    string
	Address string // host:port
	Zone    string // "" is a zone like any other
	// Live: gossip and the topology agree that it runs.
	Live bool
	// CaughtUp: it is live and its log is as long as the leader's.
	CaughtUp bool
	// Flapping: it went and came too often lately.
	Flapping bool
	// Gone: it has not been Live for a while.
	Gone bool
	// Going: it has announced that it will go, for a moment or for good.
	Going bool
	// Idle: it goes for good and holds nothing any more, so that it may end at
	// any moment.
	Idle bool
}

// VoterAction is a kind of change of the Raft configuration.
type VoterAction string

const (
	// AddServer adds a server that does not vote.
	AddServer VoterAction = "add"
	// Promote gives a server its vote.
	Promote VoterAction = "promote"
	// Demote takes it away; the server stays.
	Demote VoterAction = "demote"
	// RemoveServer removes a server.
	RemoveServer VoterAction = "remove"
)

// VoterChange is one change of the Raft configuration.
type VoterChange struct {
	Action  VoterAction
	UUID    string
	Address string // for all but Demote and RemoveServer
}

// fewVoters is the size below which flapping nodes vote, too: with one voter
// nothing survives its death, and two are only the way to three.
const fewVoters = 3

// PlanVoters returns the next single change of the Raft configuration, and
// whether there is one. It is pure, and applying its changes one after the
// other comes to an end. No change leaves fewer live voters than the new
// configuration's quorum. In order:
//
//  1. remove servers that departed from the topology (a wiped node comes back
//     under another UUID, often at the same address, which is free only then)
//  2. add live nodes, without a vote
//  3. promote who has caught up, at once, since nodes that start together may
//     die together: the number of voters is the largest odd one, up to
//     MaxVoters, that the servers fit for it allow, or two when there are just
//     two; the zone with the fewest voters first
//  4. demote voters that are gone, once replaced, or when two are gone:
//     otherwise their vote costs nothing, and they may return
//  5. demote voters that are going, once replaced, or before they end for good
//  6. demote voters in excess
//  7. swap a voter of a crowded zone for one of a zone with two fewer
//
// So any number of voters may go at a time: who gives its vote up before it ends
// takes nothing from the quorum of the others.
func PlanVoters(s VoterState) (VoterChange, bool) {
	p := newVoterPlan(s)
	change := cmp.Or(p.removeDeparted(), p.addServer(), p.promote(), p.demoteGone(), p.demoteGoing(), p.demoteExcess(),
		p.swapZones())
	return change, change != VoterChange{}
}

// voterPlan is the state, sorted and counted.
type voterPlan struct {
	s       VoterState
	servers []Server // by UUID
	nodes   map[string]VoterNode

	voters int
	live   int            // live voters
	gone   []string       // voters that are gone or departed, by UUID
	going  []string       // voters that live and are about to go, by UUID
	kept   []string       // the other voters, by UUID
	zones  map[string]int // kept voters per zone
	fit    []VoterNode    // servers that may be promoted, best first
}

func newVoterPlan(s VoterState) *voterPlan {
	p := &voterPlan{
		s: s, servers: slices.Clone(s.Servers), nodes: make(map[string]VoterNode), zones: make(map[string]int),
	}
	slices.SortFunc(p.servers, func(a, b Server) int { return cmp.Compare(a.UUID, b.UUID) })
	for _, n := range s.Nodes {
		p.nodes[n.UUID] = n
	}
	// The leader lives, whatever gossip says.
	self := p.nodes[s.Self]
	self.UUID, self.Live, self.CaughtUp, self.Gone = s.Self, true, true, false
	p.nodes[s.Self] = self

	for _, v := range p.servers {
		n, known := p.nodes[v.UUID]
		if !v.Voter {
			continue
		}
		p.voters++
		if n.Live {
			p.live++
		}
		switch {
		case !known || n.Gone:
			p.gone = append(p.gone, v.UUID)
		case n.Going:
			p.going = append(p.going, v.UUID)
		default:
			p.kept = append(p.kept, v.UUID)
			p.zones[n.Zone]++
		}
	}
	for _, v := range p.servers {
		n := p.nodes[v.UUID]
		if !v.Voter && n.Live && !n.Going && n.CaughtUp && (!n.Flapping || len(p.kept) < fewVoters) {
			p.fit = append(p.fit, n)
		}
	}
	slices.SortStableFunc(p.fit, func(a, b VoterNode) int { return cmp.Compare(p.zones[a.Zone], p.zones[b.Zone]) })
	return p
}

func quorum(voters int) int { return voters/2 + 1 }

// wanted returns the number of voters that the kept and the fit servers allow.
func (p *voterPlan) wanted() int {
	n := min(len(p.kept)+len(p.fit), p.s.MaxVoters)
	if n > 2 && n%2 == 0 {
		n--
	}
	return n
}

// canLose reports whether the other live voters remain a quorum without this one.
func (p *voterPlan) canLose(uuid string) bool {
	live := p.live
	if n := p.nodes[uuid]; n.Live {
		live--
	}
	return uuid != p.s.Self && p.voters > 1 && live >= quorum(p.voters-1)
}

func (p *voterPlan) removeDeparted() VoterChange {
	for _, v := range p.servers {
		if _, known := p.nodes[v.UUID]; !known && (!v.Voter || p.canLose(v.UUID)) {
			return VoterChange{Action: RemoveServer, UUID: v.UUID}
		}
	}
	return VoterChange{}
}

func (p *voterPlan) addServer() VoterChange {
	missing := slices.DeleteFunc(slices.Clone(p.s.Nodes), func(n VoterNode) bool {
		return n.UUID == p.s.Self || !n.Live || n.Address == "" ||
			slices.ContainsFunc(p.servers, func(v Server) bool { return v.UUID == n.UUID })
	})
	if len(missing) == 0 {
		return VoterChange{}
	}
	n := slices.MinFunc(missing, func(a, b VoterNode) int { return cmp.Compare(a.UUID, b.UUID) })
	return VoterChange{Action: AddServer, UUID: n.UUID, Address: n.Address}
}

func (p *voterPlan) promote() VoterChange {
	// One voter above the limit is room for a replacement before its demotion.
	if len(p.kept) >= p.wanted() || p.voters > p.s.MaxVoters {
		return VoterChange{}
	}
	return p.promoteBest()
}

// promoteBest gives its vote to the server that is fittest, if that leaves a quorum alive.
func (p *voterPlan) promoteBest() VoterChange {
	if len(p.fit) == 0 || p.live+1 < quorum(p.voters+1) {
		return VoterChange{}
	}
	i := slices.IndexFunc(p.servers, func(v Server) bool { return v.UUID == p.fit[0].UUID })
	return VoterChange{Action: Promote, UUID: p.servers[i].UUID, Address: p.servers[i].Address}
}

// demote takes the vote of the first that can be spared.
func (p *voterPlan) demote(due []string) VoterChange {
	if i := slices.IndexFunc(due, p.canLose); i >= 0 {
		return VoterChange{Action: Demote, UUID: due[i]}
	}
	return VoterChange{}
}

func (p *voterPlan) demoteGone() VoterChange {
	if len(p.kept) < fewVoters || p.voters%2 != 0 && len(p.gone) < 2 {
		return VoterChange{}
	}
	return p.demote(p.gone)
}

// demoteGoing takes the votes of those that are about to go. Of an even number of
// voters one is worth nothing, least that of a node that is gone. Of an odd number
// only those that end for good give theirs up: another may be back in a moment.
// Where they cannot be spared, those that are gone already come first.
func (p *voterPlan) demoteGoing() VoterChange {
	var idle, away []string
	for _, uuid := range p.going {
		if p.nodes[uuid].Idle {
			idle = append(idle, uuid)
		} else {
			away = append(away, uuid)
		}
	}
	switch {
	case len(p.going) != 0 && p.voters%2 == 0:
		return p.demote(slices.Concat(p.gone, idle, away))
	case len(idle) != 0:
		return p.demote(slices.Concat(idle, p.gone))
	}
	return VoterChange{}
}

// demoteExcess prefers voters that are away, then those of crowded zones.
func (p *voterPlan) demoteExcess() VoterChange {
	if len(p.gone)+len(p.going) != 0 && len(p.kept) <= p.s.MaxVoters || len(p.kept) <= p.wanted() {
		return VoterChange{}
	}
	crowd := func(uuid string) int {
		n := p.nodes[uuid]
		if !n.Live {
			return len(p.servers) + p.zones[n.Zone]
		}
		return p.zones[n.Zone]
	}
	return p.demote(slices.SortedStableFunc(slices.Values(p.kept), func(a, b string) int {
		return cmp.Compare(crowd(b), crowd(a))
	}))
}

// swapZones begins a swap with a promotion; demoteExcess ends it.
func (p *voterPlan) swapZones() VoterChange {
	if len(p.fit) == 0 || len(p.gone)+len(p.going) != 0 || len(p.kept) != p.wanted() || len(p.kept) < fewVoters {
		return VoterChange{}
	}
	if p.zones[p.fit[0].Zone]+2 > slices.Max(slices.Collect(maps.Values(p.zones))) {
		return VoterChange{}
	}
	return p.promoteBest()
}
