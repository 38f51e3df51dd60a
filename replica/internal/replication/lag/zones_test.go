package lag

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// setZones gives the nodes their zones, starting with the primary.
func (c *cluster) setZones(zones ...string) {
	for i, zone := range zones {
		c.topology.Nodes[i].Zone = zone
	}
	c.applyTopology()
}

func TestLastOutsideZone_StaysAlthoughItIsSlow(t *testing.T) {
	for name, fault := range map[string]func(*cluster){
		"distant":   func(c *cluster) { c.latency["node-3"] = 17 * ms },
		"very slow": func(c *cluster) { c.latency["node-3"] = 800 * ms },
		"paused":    func(c *cluster) { c.pause("node-3", 900*ms) },
		"slow disk": func(c *cluster) { c.topology.Node("node-3").Impairment = topology.ImpairmentDiskSlow },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster()
			fault(c)
			c.setZones("a", "a", "b")
			c.run(5 * time.Second)
			c.wantStory(t)
		})
	}
}

func TestLastOutsideZone_LeavesIfItStops(t *testing.T) {
	c := newCluster()
	c.setZones("a", "a", "b")
	c.pause("node-3", time.Hour)
	c.run(5 * time.Second)
	c.wantStory(t, "1.02s node-3 leaving", "1.023s node-3 lagging")
}

func TestLastOutsideZone_JoinsAlthoughItIsSlow(t *testing.T) {
	for _, state := range []topology.ReplicaState{topology.ReplicaLagging, topology.ReplicaLearner} {
		c := newCluster()
		c.setZones("a", "b", "c")
		c.latency["node-3"] = 150 * ms
		c.run(3 * time.Second)
		c.wantStory(t, "52ms node-3 leaving", "55ms node-3 lagging") // The farthest of three zones may lag.
		c.topology.Partitions[0].Replica("node-3").State = state
		c.setZones("b", "b", "c")
		c.run(time.Second)
		if got := c.followers["node-3"].State(); got != InSync {
			t.Errorf("the %v replica is now %v, want in-sync", state, got)
		}
	}
}

func TestLastOutsideZone_OutlastsAnEarlierDeadline(t *testing.T) {
	c := newCluster()
	c.setZones("a", "b", "b")
	c.pause("node-3", 500*ms)
	c.run(20 * ms)
	c.setZones("a", "a", "b")
	c.run(time.Second)
	c.wantStory(t)
}

func TestFollower_StaysIfItIsNoSlowerThanTheOtherZone(t *testing.T) {
	c := newCluster()
	c.setZones("a", "b", "b")
	c.topology.Nodes = append(c.topology.Nodes, &topology.Node{ID: "node-4", Zone: "a"})
	c.applyTopology()
	c.latency["node-2"], c.latency["node-3"] = 17*ms, 17*ms
	for range 50 {
		neighbor := c.monitor.node("node-4") // It follows this node in another partition.
		neighbor.latency, neighbor.storedAt = 2*ms, c.clock.Now()
		c.run(100 * ms)
	}
	c.wantStory(t)
}
