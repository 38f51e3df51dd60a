package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Slow replicas that a zone keeps in sync
//
// Suppose that the store of node-3 becomes slow. Its primaries continue without it, except where it has the last
// replica outside their zone, so those writes stay slow. Once node-3 has been unfit for HealAfter, sound nodes of its
// zone take these replicas, and it gets no others until its suspension ends. Its unfit periods add up until the end of
// its probation, because the evidence ends whenever it has caught up.

func unfitFact(n *topology.Node) fact { return fact{Kind: factUnfit, Incarnation: n.Process()} }

func recoveredFact(n *topology.Node) fact { return fact{Kind: factRecovered, Incarnation: n.Process()} }

// unfitTime returns for how long in all n has been unfit.
func (m Memory) unfitTime(n *topology.Node, now time.Duration) time.Duration {
	since, ok := m[unfitFact(n)]
	if !ok {
		return 0
	}
	if recoveredAt, ok := m[recoveredFact(n)]; ok {
		return recoveredAt - since
	}
	return now - since
}

// replaceUnfitReplicas takes the replicas that only a zone needs from the node with index k, if it has been unfit for
// HealAfter. The model must have all other bars and pins.
func (m *placementModel) replaceUnfitReplicas(in *Input, k int32) {
	n, problem, limit := m.nodes[k], &m.problem, in.Settings.HealAfter
	if n.Zone == "" || !n.Suspension.InForce() || limit <= 0 || in.Memory.unfitTime(n, in.Now) < limit {
		return
	}
	var peers []int32
	for _, peer := range m.nodes {
		j := m.index[peer.ID]
		if peer.Zone == n.Zone && !problem.Nodes[j].Cordoned && !peer.Suspension.InForce() {
			peers = append(peers, j)
			problem.Nodes[k].Cordoned = true
		}
	}
	if problem.Pinned == nil {
		problem.Pinned = make([][]int32, len(problem.Replicas))
	}
	for i, p := range m.topo.Partitions {
		holders, pinned := problem.Replicas[i], problem.Pinned[i]
		at := slices.Index(holders, k)
		if at < 0 || slices.Contains(pinned, k) {
			continue
		}
		holding := slices.IndexFunc(peers, func(j int32) bool { return slices.Contains(holders, j) })
		isAllowed := func(j int32) bool { return !slices.Contains(m.barred(p), j) }
		switch {
		case holding < 0 && m.topo.IsLastOutsideZone(p, n.ID, nil) && slices.ContainsFunc(peers, isAllowed):
			problem.Replicas[i] = slices.Delete(holders, at, at+1)
			m.bar(p, k)
		case holding >= 0 && len(pinned) < problem.ReplicationFactor && !slices.Contains(pinned, peers[holding]):
			// Balancing could otherwise leave n with the last replica in the zone.
			problem.Pinned[i] = append(slices.Clip(pinned), peers[holding])
		}
	}
}
