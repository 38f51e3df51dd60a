package topology

// minResilientNodes is the smallest number of nodes whose Raft quorum survives a failure.
const minResilientNodes = 3

// RetiredNodes returns the IDs of the nodes that the cluster does not miss. A retired node is down and holds no
// replicas, like a node that an autoscaler has stopped. It does not degrade the cluster's health or keep a store
// from being enabled, and the other nodes stop connecting to it. It can rejoin at any time.
//
// With fewer than three active nodes, the quorum misses every vote. A node is then retired only if it was stopped
// gracefully and is not cordoned, because a cordoned node may exist only to vote.
//
// The result is nil if no node is down. Otherwise RetiredNodes takes O(nodes + partitions) time.
func (t *Topology) RetiredNodes() map[string]bool {
	active := countFunc(t.Nodes, func(n *Node) bool { return n.State == NodeActive })
	if active == len(t.Nodes) {
		return nil
	}
	retired := make(map[string]bool)
	for _, n := range t.Nodes {
		stoppedOnPurpose := n.Reason == DownStopped && n.Intent != IntentCordon
		if n.State == NodeDown && (active >= minResilientNodes || stoppedOnPurpose) {
			retired[n.ID] = true
		}
	}
	for _, p := range t.Partitions {
		if len(retired) == 0 {
			break
		}
		for i := range p.Replicas {
			delete(retired, p.Replicas[i].Node)
		}
	}
	return retired
}
