package rebalance

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestAdmit(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 4, 2, 2)
	sim.join(0) // starts incarnation 2
	sim.join(1)
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	newNode := topology.Node{
		ID: "node-09", UUID: "u-9", Incarnation: 1, IP: "a:1", RaftAddr: "a:2", GossipAddr: "a:3", Weight: 1,
	}
	seen := []topology.Member{{NodeID: "node-09", UUID: "u-9", Incarnation: 1, State: topology.MemberAlive}}
	with := func(f func(*topology.Node)) topology.Node { n := newNode; f(&n); return n }
	restarted := func(i int, incarnation uint64) topology.Node {
		return with(func(n *topology.Node) { n.ID, n.UUID, n.Incarnation = nodeID(i), "u-"+nodeID(i), incarnation })
	}
	for _, tc := range []struct {
		name    string
		node    topology.Node
		members []topology.Member
		want    string // a substring of the error, or "" for success
	}{
		{"new node", newNode, seen, ""},
		{"not seen yet", newNode, nil, ErrNotSeen.Error()},
		{"seen in another incarnation", with(func(n *topology.Node) { n.Incarnation = 2 }), seen, ErrNotSeen.Error()},
		{
			"ID in use", with(func(n *topology.Node) { n.ID = nodeID(0) }), seen,
			"NodeID node-00 is in use by a node at node-00:2",
		},
		{
			"ID in use at the same address", with(func(n *topology.Node) { n.ID, n.RaftAddr = nodeID(0), "node-00:2" }),
			seen, ErrNotSeen.Error() + ": NodeID node-00 was at node-00:2",
		},
		{"ID of a down node", with(func(n *topology.Node) { n.ID = nodeID(1) }), seen, ""},
		{
			"address in use", with(func(n *topology.Node) { n.RaftAddr = "node-00:2" }), seen,
			"RaftAddr node-00:2 is in use by node node-00",
		},
		{
			"newer incarnation of an active node", restarted(0, 3), nil,
			"is still registered at node-00:2, with the identity of this one at a:2",
		},
		{
			"older incarnation of an active node", restarted(0, 1), nil,
			"is still registered at node-00:2, with the identity of this one at a:2",
		},
		{"stale DataDir", restarted(1, 1), nil, "DataDir of node node-01 is older"},
		{"no id", with(func(n *topology.Node) { n.ID = "" }), seen, "node ID"},
	} {
		member := func(uuid string) (topology.Member, bool) {
			m, ok := indexMembers(tc.members)[uuid]
			return m, ok
		}
		err := Admit(sim.topo, member, tc.node)
		if (err == nil) != (tc.want == "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got %v, want %q", tc.name, err, tc.want)
		}
		// Each refusal can end by itself: a lease expires, or further starts raise the incarnation.
		if err != nil && (strings.Contains(err.Error(), "wipe") || strings.Contains(err.Error(), "delete")) {
			t.Errorf("%s: got %v, want no advice to delete data", tc.name, err)
		}
	}
}
