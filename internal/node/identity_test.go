package node

import (
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// TestIdentity_ClonedDataDirIsRefused checks that a process started from a copy of a running node's
// DataDir is refused with an error that names the original. The original must be unaffected.
func TestIdentity_ClonedDataDirIsRefused(t *testing.T) {
	for _, tc := range []struct {
		name            string
		original, clone int // number of starts since the copy was made, including the last
	}{
		{"same number of starts", 1, 1},
		{"copy started more often", 1, 2},
		{"original started more often", 2, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) { testClonedDataDir(t, sim, tc.original, tc.clone) })
		})
	}
}

func testClonedDataDir(t *testing.T, sim *simulation, originalStarts, cloneStarts int) {
	nodes := sim.cluster(t, 3)
	o := restartOptions(nodes[2])
	o.JoinAddr, o.Logger = nodes[0].httpAddr, nil
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	clone := o
	clone.DataDir = t.TempDir()
	if err := os.CopyFS(clone.DataDir, os.DirFS(o.DataDir)); err != nil {
		t.Fatal(err)
	}
	for range originalStarts - 1 {
		if err := start(t, o).Stop(); err != nil {
			t.Fatal(err)
		}
	}
	for range cloneStarts - 1 { // isolated, so that the cluster does not see these starts
		isolated := sim.place(clone)
		sim.network.Isolate(hostIP(t, create(t, isolated)))
		if err := start(t, isolated).Stop(); err != nil {
			t.Fatal(err)
		}
	}
	nodes[2] = start(t, o)
	recovered := func(topo *topology.Topology) bool {
		return topo.Active("node-3") && healthy(topo, 3) && primariesBalanced(topo)
	}
	awaitTopology(t, nodes[0], "the node to be back", recovered)
	time.Sleep(time.Minute) // lets all moves finish
	before := nodes[0].Topology()

	node := create(t, sim.place(clone))
	began := time.Now()
	err := node.Start()
	if err == nil {
		<-node.Done()
		err = node.Err()
	}
	originalAddr := nodes[2].config.RaftAddr
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), originalAddr) ||
		time.Since(began) > 8*time.Second {
		t.Errorf("the clone stopped after %v with %v; want ErrRefused that names %s",
			time.Since(began), err, originalAddr)
	}
	time.Sleep(10 * time.Second)
	if after := nodes[0].Topology(); after.Version != before.Version || nodes[2].Err() != nil {
		t.Errorf("the original was affected: version %d, want %d; Err = %v",
			after.Version, before.Version, nodes[2].Err())
	}
}

// TestIdentity_NodesSwapAddresses checks that the cluster recovers when nodes restart at each other's
// addresses. Nodes are identified by UUID, not by address.
func TestIdentity_NodesSwapAddresses(t *testing.T) {
	for _, tc := range []struct {
		name    string
		indexes []int // each node restarts at the address of the next
	}{{"all", []int{0, 1, 2}}, {"two", []int{1, 2}}} {
		t.Run(tc.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) { testSwappedAddresses(t, sim, tc.indexes) })
		})
	}
}

func testSwappedAddresses(t *testing.T, sim *simulation, indexes []int) {
	nodes := sim.cluster(t, 3)
	var previous []config.Options
	for _, i := range indexes {
		previous = append(previous, restartOptions(nodes[i]))
		sim.network.Host(hostIP(t, nodes[i])).Crash()
		_ = nodes[i].Stop() // the host has crashed, so peers see no graceful stop
	}
	began := time.Now()
	startErrs := make(chan error, len(indexes))
	for k, i := range indexes {
		o, next := previous[k], previous[(k+1)%len(indexes)]
		o.HTTPAddr, o.RaftAddr, o.GossipAddr, o.Network = next.HTTPAddr, next.RaftAddr, next.GossipAddr, next.Network
		o.JoinAddr, o.Bootstrap, o.Logger = "", false, nil
		nodes[i] = create(t, o)
		go func() { startErrs <- nodes[i].Start() }()
	}
	for range indexes {
		if err := <-startErrs; err != nil {
			t.Fatal(err)
		}
	}
	sim.awaitRecovered(t, nodes)
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("recovery took %v, want at most 10s", took)
	}
	for _, node := range nodes {
		if n := node.Topology().Node(node.ID()); n.State != topology.NodeActive || node.Err() != nil {
			t.Errorf("%s: record = %+v, Err = %v; want an active node without an error",
				node.ID(), n, node.Err())
		}
	}
}

// TestInitialMembers_WipedBootstrapNodeRejoinsAfterCrash checks that no second cluster appears after a
// power failure in which the bootstrap node loses its disk.
func TestInitialMembers_WipedBootstrapNodeRejoinsAfterCrash(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
		nodes := make([]*Node, 3)
		var previous [3]config.Options
		for i := range nodes {
			previous[i] = sim.place(config.Options{
				NodeID: members[i][:6], InitialMembers: members, DataDir: t.TempDir(),
			})
		}
		startCluster := func() {
			var starting sync.WaitGroup
			for i, o := range previous {
				nodes[i] = create(t, o)
				starting.Go(func() {
					if err := nodes[i].Start(); err != nil {
						t.Error(err)
					}
				})
			}
			starting.Wait()
			sim.awaitRecovered(t, nodes)
		}
		startCluster()
		id := nodes[1].Topology().ClusterID
		for _, node := range nodes {
			sim.network.Host(hostIP(t, node)).Crash()
			_ = node.Stop() // the host has crashed, so peers see no graceful stop
		}
		previous[0].DataDir = t.TempDir()
		startCluster()
		for _, node := range nodes {
			if now := node.Topology().ClusterID; now != id {
				t.Errorf("%s is in cluster %s, want %s", node.ID(), now, id)
			}
		}
	})
}
