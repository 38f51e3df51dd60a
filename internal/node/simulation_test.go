package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// simulate runs a cluster test in virtual time on a simulated network. In real time, a busy machine
// can delay lease renewals, which causes failovers and flap damping that last minutes. Virtual time
// makes the test independent of CPU load.
//
// Use it only if the test needs the private state of a node, or chooses its addresses, DataDir or way to find the
// cluster. Package clustertest imports this one, and makes those choices itself. Other tests of clusters belong in
// internal/systemtest/node.
func simulate(t *testing.T, test func(*testing.T, *simulation)) {
	bubble.Test(t, func(t *testing.T) {
		// This cleanup runs after the nodes have stopped, and lets library timers expire.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, &simulation{network: simnet.New(1), clock: virtualClock{time.Now()}})
	})
}

// simulation assigns simulated hosts to nodes.
type simulation struct {
	network *simnet.Network
	clock   config.Clock
	hosts   int
}

// virtualClock reads the virtual time of the synctest bubble.
type virtualClock struct{ began time.Time }

func (c virtualClock) Now() time.Duration { return time.Since(c.began) }

// place returns o with the addresses, network and clock of a new host.
func (sim *simulation) place(o config.Options) config.Options {
	sim.hosts++
	ip := fmt.Sprintf("10.0.0.%d", sim.hosts)
	o.HTTPAddr, o.RaftAddr, o.GossipAddr = ip+":8080", ip+":9001", ip+":10001"
	o.Network = sim.network.Host(ip)
	o.Clock = sim.clock
	o.Insecure = true // only the test's nodes use this network
	return o
}

// start starts a node on a new host.
func (sim *simulation) start(t *testing.T, o config.Options) *Node {
	t.Helper()
	return start(t, sim.place(o))
}

// cluster forms a cluster of n nodes, each on its own host.
func (sim *simulation) cluster(t *testing.T, n int) []*Node {
	t.Helper()
	return formCluster(t, n, sim.place)
}
