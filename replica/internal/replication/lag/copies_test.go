package lag

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// startCopy adds a partition on the three nodes, which a new node-4 copies.
func (c *cluster) startCopy(primary string) *topology.Partition {
	p := &topology.Partition{Index: 1, Epoch: 1, Primary: primary, ReachedThreeReplicas: true}
	p.Replicas = append(p.Replicas, c.topology.Partitions[0].Replicas...)
	p.Replicas = append(p.Replicas, topology.Replica{Node: "node-4", State: topology.ReplicaLearner})
	added := &topology.Node{}
	added.ID, added.State = "node-4", topology.NodeActive
	c.topology.Nodes = append(c.topology.Nodes, added)
	c.topology.Partitions = append(c.topology.Partitions, p)
	c.applyTopology()
	return p
}

func TestFollower_IsExcusedWhileItSendsACopy(t *testing.T) {
	for name, test := range map[string]struct {
		primary string
		latency time.Duration
		learner topology.NodeState
		want    State
	}{
		"it sends":              {"node-3", 100 * ms, topology.NodeActive, InSync},
		"it is too late":        {"node-3", 300 * ms, topology.NodeActive, Lagging},
		"the learner is down":   {"node-3", 100 * ms, topology.NodeDown, Lagging},
		"it is another replica": {"node-2", 100 * ms, topology.NodeActive, InSync},
	} {
		c := newCluster()
		c.startCopy(test.primary)
		c.topology.Node("node-4").State = test.learner
		c.applyTopology()
		c.latency["node-3"] = test.latency
		c.run(5 * time.Second)
		if got := c.followers["node-3"].State(); got != test.want || (got == InSync && c.story != nil) {
			t.Errorf("%s: node-3 is %v after %q, want %v", name, got, c.story, test.want)
		}
	}
}

func TestDisk_OfASenderIsSlowUnlessRestsHelp(t *testing.T) {
	for duringRests, want := range map[time.Duration]topology.Impairment{
		2 * ms: topology.ImpairmentNone, 20 * ms: topology.ImpairmentDiskSlow,
	} {
		c := newCluster()
		c.startCopy("node-1")
		disk := c.monitor.Disk()
		for c.clock.Now() < c.origin+5*time.Second {
			c.latency["node-1"] = 20 * ms
			if c.monitor.Rest(0).Pause(c.clock.Now()) > 0 {
				c.latency["node-1"] = duringRests
			}
			disk.LogWrites.Start()
			c.run(c.latency["node-1"])
			disk.Advance(c.latency["node-1"])
			disk.LogWriteFinished()
		}
		if got := disk.Impairment(); got != want {
			t.Errorf("with syncs of %v during rests, the impairment is %q, want %q", duringRests, got, want)
		}
	}
}

func TestDisk_OfAReceiverIsExcusedIfHooksCopy(t *testing.T) {
	for hasHooks, want := range map[bool]topology.Impairment{
		true: topology.ImpairmentNone, false: topology.ImpairmentDiskSlow,
	} {
		c := newCluster()
		c.startCopy("node-2").Replica("node-1").State = topology.ReplicaLearner
		if hasHooks {
			c.topology.Node("node-1").Hooks = topology.HookTransition
		}
		c.applyTopology()
		c.latency["node-1"] = 20 * ms
		disk := c.monitor.Disk()
		for range 250 {
			disk.LogWrites.Start()
			c.run(20 * ms)
			disk.Advance(20 * ms)
			disk.LogWriteFinished()
		}
		if got := disk.Impairment(); got != want {
			t.Errorf("hooks %t: the impairment is %q, want %q", hasHooks, got, want)
		}
	}
}

func TestMachine_OfASenderIsSlowIfItLosesHalfOfTheTime(t *testing.T) {
	for percent, want := range map[time.Duration]State{40: InSync, 80: Lagging} {
		c := newCluster()
		c.startCopy("node-3")
		for range 100 {
			c.monitor.Charge(map[string]time.Duration{"node-3": uptime.TickInterval * percent / 100})
			c.run(uptime.TickInterval)
		}
		if got := c.followers["node-3"].State(); got != want {
			t.Errorf("node-3 is %v after losing %d %% of the time, want %v", got, percent, want)
		}
	}
}

func TestPace(t *testing.T) {
	var p pace
	for _, step := range []struct {
		name      string
		ticks     int
		latency   time.Duration
		hasCopies bool
		want      Rest
	}{
		{"before the copy", 20, ms, false, 0},
		{"commits are at the limit", 20, 3 * ms, true, 0},
		{"they suffer", 5, 4 * ms, true, 5},
		{"they keep suffering", 1000, 4 * ms, true, MaxRest},
		{"they recover", 4, 2 * ms, true, 8},
		{"a gap between writes", 10, 0, true, 8},
		{"the writes have ended", 10, 0, true, 0},
		{"an overload without a copy", 100, 30 * ms, false, 0},
		{"its usual variation", 100, 16 * ms, true, 0},
		{"the copy that relieves it", 100, 40 * ms, true, 0},
		{"the overload has ended", 100, ms, true, 0},
		{"commits suffer again", 3, 10 * ms, true, 3},
	} {
		for range step.ticks {
			p = p.after(step.latency, step.hasCopies)
		}
		if p.rest != step.want {
			t.Fatalf("%s: got %+v, want the rest %d", step.name, p, step.want)
		}
	}
}

func TestRest_EndsIfACopyCannotWait(t *testing.T) {
	for name, change := range map[string]func(*topology.Topology, *topology.Partition){
		"a partition lacks its minimum": func(_ *topology.Topology, p *topology.Partition) {
			p.Replica("node-2").State, p.Replica("node-3").State = topology.ReplicaLearner, topology.ReplicaLearner
		},
		"its nodes are stopping": func(t *topology.Topology, _ *topology.Partition) {
			for _, n := range t.Nodes[:3] {
				n.RestartTTL = time.Minute
			}
		},
		"writes outrun the copy": func(_ *topology.Topology, p *topology.Partition) {
			p.Replica("node-4").FallingBehind = true
		},
		"the copy may time out": func(t *topology.Topology, _ *topology.Partition) {
			t.Settings.CopyTimeout = 3 * time.Minute
		},
	} {
		c := newCluster()
		p := c.startCopy("node-1")
		c.latency["node-1"] = 10 * ms
		c.run(time.Second)
		before := c.monitor.Rest(time.Minute)
		change(c.topology, p)
		c.applyTopology()
		if after := c.monitor.Rest(time.Minute); before != MaxRest || after != 0 {
			t.Errorf("%s: the rest goes from %d to %d, want from %d to 0", name, before, after, MaxRest)
		}
	}
}
