package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// FormationTimeout is how long a new node waits for a candidate or a cluster that has stopped responding.
// A longer timeout tolerates longer network partitions, and delays the replacement of a dead candidate.
const FormationTimeout = 15 * time.Second

// Candidacy identifies one attempt of a process to become the bootstrap node.
type Candidacy struct {
	// Process is the Ballot.Process of the candidate.
	Process string `json:"process"`
	// Term counts the earlier candidacies of that process.
	Term int `json:"term"`
}

// Ballot is what a node publishes while it takes part in a [Formation].
type Ballot struct {
	// Process is a random ID. It identifies the process at all its addresses, even if NodeIDs are not unique.
	Process string `json:"process"`
	// ClusterName is the name of the cluster that the node wants to form.
	ClusterName string `json:"cluster_name"`
	// Expect is the node's BootstrapExpect.
	Expect int `json:"expect"`
	// NonVoter is the node's option of that name. Such a node bootstraps only if it reaches no other kind.
	NonVoter bool `json:"non_voter,omitempty"`
	// Vote is the candidacy that the node supports. A candidate votes for itself.
	Vote Candidacy `json:"vote"`
	// Referral is the result of [LowestCandidateAddr] for the node's latest round. It lets candidates find each other
	// when DNS does not. It only adds a request to a round, so the rules of a Formation do not depend on it.
	Referral string `json:"referral,omitempty"`
}

// FreshNode is a node without a cluster, as it responded at one address.
type FreshNode struct {
	// ID is the NodeID, and Addr is the HTTP address that responded.
	ID, Addr string
	Ballot
}

// String names the node in a message. It truncates the ID, which may come from an unauthenticated response.
func (n FreshNode) String() string { return fmt.Sprintf("%.64q at %s", n.ID, n.Addr) }

func (n FreshNode) isCandidate() bool { return n.Vote.Process == n.Process }

// compareFreshNodes orders nodes by ID, but puts those that do not want to vote last. "Lowest ID" means this order.
func compareFreshNodes(a, b FreshNode) int {
	switch {
	case a.NonVoter && !b.NonVoter:
		return 1
	case b.NonVoter && !a.NonVoter:
		return -1
	}
	return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Process, b.Process))
}

// LowestCandidateAddr returns the address of the candidate with the lowest ID among nodes, or "" if there is none.
func LowestCandidateAddr(nodes []FreshNode) string {
	candidates := slices.DeleteFunc(slices.Clone(nodes), func(n FreshNode) bool { return !n.isCandidate() })
	if len(candidates) == 0 {
		return ""
	}
	return slices.MinFunc(candidates, compareFreshNodes).Addr
}

// FormationObservation holds the responses to one round of requests.
// The round must begin after the previous call of [Formation.Next].
type FormationObservation struct {
	Now time.Duration
	// ClusterExists is true if a responding node belongs to a cluster, with or without a leader.
	ClusterExists bool
	// Nodes are the responding nodes that want to form a cluster with this node's ClusterName.
	// Any node, including this one, may be missing or appear several times.
	Nodes []FreshNode
}

// Formation chooses the InitialMembers of a new cluster among nodes that know only how many they must be.
//
// Every node starts as a candidate, and moves its vote to the candidate with the lowest ID that it reaches.
// Suppose that Expect is 3, and that node-1 and node-2 each reach node-3 and node-4, but not each other. Both have the
// lowest ID that they know. But node-3 and node-4 have one vote each, so if they vote for node-1, node-2 cannot win.
// Two rules prevent a second cluster:
//
//  1. A candidate wins only if it reaches Expect nodes, including itself, and every node that it reaches votes for it.
//  2. A node keeps its vote for another node until that node has withdrawn the candidacy. A withdrawn candidacy
//     never returns, so a delayed response with a vote for it is harmless.
//
// A bootstrap node never withdraws. Two bootstrap nodes therefore cannot have reached the same process, and two
// clusters need two disjoint groups of Expect processes.
//
// Rule 2 has one exception, because a dead candidate cannot withdraw: a vote expires when its candidate has not
// responded for FormationTimeout. The guarantee assumes that such a candidate does not bootstrap a cluster.
// If it does, [CheckFirstMember] keeps that cluster from serving.
type Formation struct {
	self FreshNode
	term int // of this node's latest candidacy

	// candidate is the node that has this node's vote, as it last responded. It may be this node.
	candidate FreshNode
	// voteExpiry is when the vote expires, or 0 if the candidate responded in the latest round.
	voteExpiry time.Duration
	// clusterExpiry is when this node stops waiting for a cluster that it has seen.
	clusterExpiry time.Duration
}

// NewFormation returns the state of a process that has just started. It ignores self.Vote.
func NewFormation(self FreshNode) Formation {
	self.Vote = Candidacy{Process: self.Process}
	return Formation{self: self, candidate: self}
}

// Ballot returns the ballot that the node must publish before its next round of requests.
func (f *Formation) Ballot() Ballot { return f.self.Ballot }

// AwaitedAddr returns the address of the other node that has this node's vote, or "" if there is none.
// Every round must include that address, even if DNS no longer lists it.
func (f *Formation) AwaitedAddr() string {
	if f.self.isCandidate() {
		return ""
	}
	return f.candidate.Addr
}

// Next updates the vote. If this node may bootstrap the cluster, Next returns the initial members, with this
// node first. Otherwise the error says what the node waits for. The caller must not call Next after a bootstrap.
func (f *Formation) Next(o FormationObservation) ([]FreshNode, error) {
	if o.ClusterExists {
		f.clusterExpiry = o.Now + FormationTimeout
		f.voteExpiry = 0 // The candidate may be the member that responded.
	}
	if o.Now < f.clusterExpiry {
		return nil, fmt.Errorf("waiting for a cluster that responded within the last %v", FormationTimeout)
	}
	peers := slices.DeleteFunc(slices.Clone(o.Nodes), func(n FreshNode) bool { return n.Process == f.self.Process })
	slices.SortStableFunc(peers, compareFreshNodes)
	if !f.renewVote(peers, o.Now) {
		f.voteForLowestCandidate(peers)
	}
	members, err := f.expectedMembers(peers)
	switch {
	case err != nil:
		return nil, err
	case f.voteExpiry != 0:
		return nil, fmt.Errorf("waiting up to %v for %v, which has this node's vote and does not respond",
			FormationTimeout, f.candidate)
	case !f.self.isCandidate():
		return nil, fmt.Errorf("waiting for %v to bootstrap the cluster", f.candidate)
	}
	for _, peer := range peers {
		if peer.Vote != f.self.Vote {
			return nil, fmt.Errorf("waiting for the vote of %v: that node and its candidate must both reach "+
				"the candidate with the lowest ID", peer)
		}
	}
	return members, nil
}

// renewVote records whether the candidate has responded, and reports whether the vote still binds this node.
func (f *Formation) renewVote(peers []FreshNode, now time.Duration) bool {
	if f.self.isCandidate() {
		return false
	}
	for _, peer := range peers {
		if peer.Process == f.candidate.Process {
			f.candidate = peer
			f.voteExpiry = 0
			return peer.Vote == f.self.Vote
		}
	}
	if f.voteExpiry == 0 {
		f.voteExpiry = now + FormationTimeout
	}
	return now < f.voteExpiry
}

// voteForLowestCandidate votes for the first candidate among the sorted peers, or for this node if its ID is lower.
func (f *Formation) voteForLowestCandidate(peers []FreshNode) {
	f.voteExpiry = 0
	if i := slices.IndexFunc(peers, FreshNode.isCandidate); i >= 0 && compareFreshNodes(peers[i], f.self) < 0 {
		f.candidate = peers[i]
		f.self.Vote = peers[i].Vote
		return
	}
	if !f.self.isCandidate() {
		f.term++
		f.self.Vote = Candidacy{Process: f.self.Process, Term: f.term}
		f.candidate = f.self
	}
}

// expectedMembers returns this node and one peer for each other NodeID.
// It returns an error if they are too few, or if they disagree on the expected number.
func (f *Formation) expectedMembers(peers []FreshNode) ([]FreshNode, error) {
	members := []FreshNode{f.self}
	found := []string{"this node"}
	for _, peer := range peers {
		if peer.Expect != f.self.Expect {
			return nil, fmt.Errorf("BootstrapExpect is %d, but %v has %d: use the same value on all nodes",
				f.self.Expect, peer, peer.Expect)
		}
		i := slices.IndexFunc(members, func(member FreshNode) bool { return member.ID == peer.ID })
		if i < 0 {
			members = append(members, peer)
			found = append(found, peer.String())
		} else if members[i].Process != peer.Process {
			found = append(found, peer.String()+" with a duplicate NodeID, which does not count")
		}
	}
	if len(members) < f.self.Expect {
		return nil, fmt.Errorf("found %d of the %d nodes that BootstrapExpect requires (%s)",
			len(members), f.self.Expect, strings.Join(found, ", "))
	}
	return members, nil
}

// CheckFirstMember returns an error unless the node nodeID may become the first member of the cluster that the winner
// of a [Formation] has bootstrapped. gossiped is the winner's view of gossip, which includes the winner.
//
// The winner's votes may have expired, and its voters may have formed another cluster. In contrast, a process gossips
// in only one cluster during its life. Two clusters with members therefore need 2*expect processes, with any timing.
// A cluster without members has no primaries and no ready nodes.
//
// The winner registers first, because it is the only Raft voter and the choice of voters considers only members.
func CheckFirstMember(nodeID, winnerID string, expect int, gossiped []topology.Member) error {
	alive := make(map[string]bool)
	for _, member := range gossiped {
		if member.State == topology.MemberAlive {
			alive[member.NodeID] = true
		}
	}
	if len(alive) < expect {
		return fmt.Errorf("the new cluster has %d of the %d nodes that BootstrapExpect requires: "+
			"start the others, and let them reach the HTTPAddr and GossipAddr of %s", len(alive), expect, winnerID)
	}
	if nodeID != winnerID {
		return fmt.Errorf("waiting for the bootstrap node %s to register", winnerID)
	}
	return nil
}
