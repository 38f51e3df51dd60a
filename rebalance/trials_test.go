package rebalance

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestTrial_RisksOnePartition(t *testing.T) {
	t.Parallel()
	faults := map[string]func(sim *simCluster, shows bool){
		"job": func(sim *simCluster, shows bool) {
			sim.reportFailures(func(node, _ int) bool { return shows && node == 1 })
		},
		"forwards": func(sim *simCluster, shows bool) {
			var accused []int
			if shows {
				accused = []int{1}
			}
			sim.accuse(0, topology.ProblemForwardsFailing, accused...)
			sim.accuse(2, topology.ProblemForwardsFailing, accused...)
		},
	}
	for name, report := range faults {
		for replicas := 1; replicas <= 3; replicas++ {
			t.Run(fmt.Sprint(name, replicas), func(t *testing.T) {
				sim := newWorkCluster(t, 12, replicas, 3, importJob)
				run := func(duration time.Duration, isBroken bool) (mostRoles int) {
					for end := sim.now + duration; sim.now < end; sim.advance(3 * time.Second) {
						report(sim, isBroken && sim.primariesOn(1)[0] > 0)
						sim.converge()
						mostRoles = max(mostRoles, sim.primariesOn(1)[0])
					}
					return mostRoles
				}
				run(time.Minute, true)
				roles := run(10*time.Minute, true)
				if s := sim.topo.Node(nodeID(1)).Suspension; roles != 1 || s.Relapses == 0 {
					t.Fatalf("the node has had %d roles and has %+v, want one role and a relapse", roles, s)
				}
				run(20*time.Minute, false)
				sim.wantPrimaries([]int{1}, 4)
			})
		}
	}
}
