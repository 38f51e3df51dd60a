package membership

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Peers is what a stopping node knows about the other nodes.
//
// Suppose that five voters stop in turn. The third one takes the quorum with it, so the topology never shows that the
// fourth has stopped, and may not show it for the third. Only their leave messages in gossip do. Those tell the fourth
// node that no commit can hand its roles over, and the fifth that it is the last.
type Peers struct {
	// Running lists the other nodes that are active in the topology, and have not left gossip.
	Running []*topology.Node
	// QuorumIsGone is true if so many voters have left or are recorded as down that the others cannot commit. It is
	// false after a crash or a network fault has cost the quorum, because the cluster could not record that.
	QuorumIsGone bool
}

// ObservePeers returns the Peers of the node with the ID selfID. voters lists the UUIDs of the Raft voters.
func ObservePeers(t *topology.Topology, gossiped []fsm.Member, voters []string, selfID string) Peers {
	members := make(map[string]fsm.Member, len(gossiped))
	for _, m := range gossiped {
		members[m.UUID] = m
	}
	var peers Peers
	goneVoters := 0
	for _, n := range t.Nodes {
		member := members[n.UUID]
		hasLeft := member.State == fsm.MemberLeft && member.Incarnation >= n.Incarnation
		switch {
		case n.ID == selfID:
		case n.State == topology.NodeActive && !hasLeft:
			peers.Running = append(peers.Running, n)
		case member.State != fsm.MemberAlive && slices.Contains(voters, n.UUID):
			goneVoters++ // A voter that has restarted can vote before it is active again.
		}
	}
	peers.QuorumIsGone = goneVoters > 0 && 2*goneVoters >= len(voters)
	return peers
}

// Successors returns the running nodes that have not announced a stop, and could be given the data of stopping.
func (p Peers) Successors(stopping *topology.Node) (nodes []*topology.Node) {
	for _, n := range p.Running {
		if fsm.CanTakeOverFrom(n, stopping) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}
