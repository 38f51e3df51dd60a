package rebalance

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// wallClockJumps are the steps by which the leader's wall clock jumps between commits.
var wallClockJumps = []time.Duration{time.Hour, -time.Hour, 400 * 24 * time.Hour, -400 * 24 * time.Hour}

// A leader uses its monotonic clock for the failures that it observed itself.
func TestMassFailure_IgnoresWallClockJumps(t *testing.T) {
	t.Parallel()
	for _, jump := range wallClockJumps {
		for apart, want := range map[time.Duration]bool{2 * time.Second: true, 10 * time.Minute: false} {
			sim := newBalancedCluster(t, 16, 2, 6)
			for i := range 3 {
				sim.advance(apart)
				sim.wallOffset += jump
				if !want {
					sim.wallOffset = -sim.now // gives all failures the same timestamp
				}
				sim.setGossipState(1+i, topology.MemberDead, topology.EvidenceCrash)
				sim.converge()
			}
			if got := sim.topo.Pause != nil; got != want {
				t.Errorf("jumps of %v, %v apart: paused = %v, want %v", jump, apart, got, want)
			}
		}
	}
}

// With a single leader, wall clock jumps do not change the resulting topology.
func TestPlan_IgnoresWallClockJumps(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		var want string
		for run := range 3 {
			sim := newBalancedCluster(t, 16, 3, 6)
			eventRand, jumpRand := rand.New(rand.NewPCG(seed, 0)), rand.New(rand.NewPCG(seed, uint64(run)))
			for range 40 {
				if run > 0 {
					sim.wallOffset += wallClockJumps[jumpRand.IntN(len(wallClockJumps))]
				}
				i := 1 + eventRand.IntN(5)
				switch eventRand.IntN(6) {
				case 0:
					sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
				case 1:
					sim.setGossipState(i, topology.MemberLeft, topology.EvidenceNone)
				case 2, 3:
					if n := sim.topo.Node(nodeID(i)); n == nil || n.State == topology.NodeDown {
						sim.join(i)
					}
				case 4:
					if n := sim.topo.Node(nodeID(i)); n != nil {
						sim.apply(fsm.ExpectRestart{Node: n.ID, UUID: n.UUID, TTL: time.Minute})
					}
				case 5:
					sim.apply(fsm.PauseMoves{
						Pause: topology.Pause{Reason: topology.PauseOperator, TTL: time.Minute},
					})
				}
				sim.advance(time.Duration(eventRand.IntN(90)) * time.Second)
				sim.converge()
			}
			if got := formatWithoutTimestamps(sim.topo); run == 0 {
				want = got
			} else if got != want {
				t.Fatalf("seed %d: with wall clock jumps, got\n%s\nwant\n%s", seed, got, want)
			}
		}
	}
}

// formatWithoutTimestamps formats a topology without its wall-clock times.
func formatWithoutTimestamps(t *topology.Topology) string {
	text := fmt.Sprintf("version %d pause %+v\n", t.Version, t.Pause)
	for _, n := range t.Nodes {
		record := *n
		record.Since = 0
		text += fmt.Sprintf("%+v\n", record)
	}
	for _, p := range t.Partitions {
		text += fmt.Sprintf("%+v %+v\n", p.Replicas, p.Move)
	}
	return text
}
