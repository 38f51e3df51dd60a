package topology

import "slices"

// MinResilientNodes is the smallest number of nodes whose Raft quorum survives a failure.
const MinResilientNodes = 3

// RetiredNodes returns the IDs of the nodes that the cluster does not miss. A retired node is down and holds no
// replicas, like a node that an autoscaler has stopped. It does not degrade the cluster's health or keep a store
// from being enabled, and the other nodes stop connecting to it. It can rejoin at any time.
//
// With fewer than three active nodes that may vote, the quorum misses every vote. A node that may vote is then retired
// only if it was stopped gracefully and is not cordoned, because a cordoned node may exist only to vote.
//
// The result is nil if no node is down. Otherwise RetiredNodes takes O(nodes + partitions) time.
func (t *Topology) RetiredNodes() map[string]bool {
	if !slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.State != NodeActive }) {
		return nil
	}
	mayVote := CountFunc(t.Nodes, func(n *Node) bool { return n.State == NodeActive && !n.NonVoter })
	retired := make(map[string]bool)
	for _, n := range t.Nodes {
		stoppedOnPurpose := n.Reason == DownStopped && n.Intent != IntentCordon
		if n.State == NodeDown && (mayVote >= MinResilientNodes || n.NonVoter || stoppedOnPurpose) {
			retired[n.ID] = true
		}
	}
	t.deleteReplicaHolders(retired)
	return retired
}

// deleteReplicaHolders deletes the nodes that hold a replica from a set of node IDs.
func (t *Topology) deleteReplicaHolders(ids map[string]bool) {
	for _, p := range t.Partitions {
		if len(ids) == 0 {
			break
		}
		for i := range p.Replicas {
			delete(ids, p.Replicas[i].Node)
		}
	}
}
