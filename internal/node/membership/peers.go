package membership

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Peers is what a stopping node knows about the other nodes.
//
// Suppose that five voters stop in turn. The third one takes the quorum with it, so the topology never shows that the
// fourth has stopped, and may not show it for the third. Only their leave messages in gossip do. Those tell the fourth
// node that no commit can hand its roles over, and the fifth that it is the last.
type Peers struct {
	// Running lists the other nodes that are active in the topology, and are not known to have exited.
	Running []*topology.Node
	// QuorumIsGone is true if so many voters have exited or are recorded as down that the others cannot commit.
	// It is false if voters are only silent, because they may form a quorum on the other side of a network partition.
	QuorumIsGone bool
}

// ObservePeers returns the Peers of the node with the ID selfID. voters lists the UUIDs of the Raft voters.
func ObservePeers(t *topology.Topology, gossiped []topology.Member, voters []string, selfID string) Peers {
	members := make(map[string]topology.Member, len(gossiped))
	for _, m := range gossiped {
		members[m.UUID] = m
	}
	var peers Peers
	goneVoters := 0
	for _, n := range t.Nodes {
		member := members[n.UUID]
		hasExited := (member.State == topology.MemberLeft || member.Evidence == topology.EvidenceCrash) &&
			member.Incarnation >= n.Incarnation
		switch {
		case n.ID == selfID:
		case n.State == topology.NodeActive && !hasExited:
			peers.Running = append(peers.Running, n)
		case member.State != topology.MemberAlive && slices.Contains(voters, n.UUID):
			goneVoters++ // A voter that has restarted can vote before it is active again.
		}
	}
	peers.QuorumIsGone = goneVoters > 0 && 2*goneVoters >= len(voters)
	return peers
}

// applyTo returns a copy of t in which every other node that is not in p.Running has announced a stop.
func (p Peers) applyTo(t *topology.Topology, selfID string) *topology.Topology {
	view := *t
	view.Nodes = slices.Clone(t.Nodes)
	for i, n := range t.Nodes {
		isRunning := slices.ContainsFunc(p.Running, func(running *topology.Node) bool { return running.ID == n.ID })
		if n.ID != selfID && n.State == topology.NodeActive && !isRunning {
			stopping := *n
			stopping.RestartTTL = HandoverStallTimeout // Only its presence matters.
			view.Nodes[i] = &stopping
		}
	}
	return &view
}
