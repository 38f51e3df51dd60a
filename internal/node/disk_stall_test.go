package node_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Raft's main loop handles the heartbeats, and it waits for the disk. That must cost the other nodes nothing, even if
// a majority of the voters waits.
func TestDiskStall_OnFollowersSparesTheOtherNodes(t *testing.T) {
	for _, tt := range []struct {
		nodes, stalled int
		duration       time.Duration
	}{
		{3, 1, 2 * time.Second}, {5, 1, 2 * time.Second}, {5, 2, 2 * time.Second}, {3, 2, 2 * time.Second},
		// These stalls outlast the leases, and the time that a voter waits for a grant.
		{3, 1, 10 * time.Second}, {3, 2, 10 * time.Second}, {5, 4, 10 * time.Second},
	} {
		t.Run(fmt.Sprintf("%d of %d for %v", tt.stalled, tt.nodes, tt.duration), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				nodes := formWithLeaderFirst(t, c, tt.nodes)
				got := stallDisks(t, nodes, nodes[1:1+tt.stalled], tt.duration)
				if got.elections != 0 {
					t.Errorf("got %d elections, want none", got.elections)
				}
				if got.soundFailovers != 0 || got.soundWithoutLease != 0 {
					t.Errorf("got %+v, want no effect on the nodes with a sound disk", got)
				}
			})
		})
	}
}

func TestDiskStall_BrieflyOnAllVotersCausesNoElection(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := formWithLeaderFirst(t, c, 3)
		if got := stallDisks(t, nodes, nodes, 1500*time.Millisecond); got.elections != 0 {
			t.Errorf("got %d elections, want none", got.elections)
		}
	})
}

func TestDiskStall_OnTheLeaderReplacesIt(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := formWithLeaderFirst(t, c, 3)
		got := stallDisks(t, nodes, nodes[:1], 10*time.Second)
		if got.elections == 0 || got.soundFailovers != 0 || got.soundWithoutLease > time.Second {
			t.Errorf("got %+v, want an election that the other nodes hardly notice", got)
		}
	})
}

// formWithLeaderFirst returns a cluster in which all nodes vote, and that is too old for the shortcuts of a new one.
func formWithLeaderFirst(t *testing.T, c *cluster, count int) []*Node {
	t.Helper()
	nodes := c.form(count)
	time.Sleep(time.Minute)
	leader, _ := pickVictim(t, nodes, true)
	return append([]*Node{leader}, slices.DeleteFunc(nodes, func(n *Node) bool { return n == leader })...)
}

// stallEffects is what a stall has caused until the cluster was healthy again.
type stallEffects struct {
	elections uint64
	// These two concern the nodes whose disk has not stalled.
	soundFailovers    int
	soundWithoutLease time.Duration // how long any of them had no lease
}

// stallDisks blocks the Raft logs of some nodes during a write. The first of all nodes must be the leader.
func stallDisks(t *testing.T, nodes, stalled []*Node, duration time.Duration) (effects stallEffects) {
	t.Helper()
	leader := nodes[0]
	before, term := leader.Topology(), leader.Consensus().Term
	sound := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return slices.Contains(stalled, n) })
	stall, cancel := context.WithTimeout(t.Context(), duration)
	defer cancel()
	for _, n := range stalled {
		n.Store().StallWrites(stall.Done())
	}
	go func() { _, _ = leader.Propose(stall, fsm.PutData{Key: "k", Value: []byte("v")}) }() // It may time out.

	const step, aftermath = 10 * time.Millisecond, 10 * time.Second
	for range (duration + aftermath) / step {
		time.Sleep(step)
		if slices.ContainsFunc(sound, func(n *Node) bool { return !n.Ownership.HasRequiredLease() }) {
			effects.soundWithoutLease += step
		}
	}
	awaitTopology(t, leader, "a healthy cluster", func(topo *topology.Topology) bool { return healthy(topo, 3) })
	effects.elections = leader.Consensus().Term - term
	for _, n := range sound {
		if leader.Topology().Node(n.ID()).StateIndex != before.Node(n.ID()).StateIndex {
			effects.soundFailovers++
		}
	}
	return effects
}
