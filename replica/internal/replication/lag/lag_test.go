package lag

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const ms = time.Millisecond

// cluster is one partition whose primary is node-1. It plays the log, the followers and the control plane, in steps of
// one millisecond. It implements Primary.
type cluster struct {
	clock     uptime.Clock
	monitor   *Monitor
	group     *Group
	log       *replog.Replica
	topology  *topology.Topology
	followers map[string]*Follower

	// latency is how long a node takes to store an entry. Until pausedUntil it stores nothing.
	latency, pausedUntil map[string]time.Duration
	// interval is the time between writes, or 0 without writes.
	interval time.Duration
	noLease  bool
	// proposedAt has the time of each entry, by index.
	proposedAt []time.Duration
	checkAt    time.Duration
	// changes wait for the control plane, which takes 3 ms.
	changes map[time.Duration][]fsm.Command
	// story has the changes of state, and origin is the time 0 of its lines.
	story  []string
	origin time.Duration
	states map[string]State
}

func (*cluster) IsOpen() bool                        { return true }
func (*cluster) IsRevoked() bool                     { return false }
func (*cluster) RevokedFor() time.Duration           { return 0 }
func (c *cluster) HasLease() bool                    { return !c.noLease }
func (c *cluster) SendLimit(*replog.Follower) uint64 { return c.log.Log().Last().Index }

// newCluster returns three in-sync replicas with MinInSyncReplicas 2, which have taken writes of 2 ms for a second.
func newCluster() *cluster {
	c := &cluster{
		log: replog.New(replog.Log{}, 0), interval: 10 * ms, proposedAt: []time.Duration{0, 0},
		latency: make(map[string]time.Duration), pausedUntil: make(map[string]time.Duration),
		changes: make(map[time.Duration][]fsm.Command), states: make(map[string]State),
	}
	partition := &topology.Partition{Epoch: 1, Primary: "node-1", ReachedThreeReplicas: true}
	c.topology = &topology.Topology{Partitions: []*topology.Partition{partition}}
	c.topology.Config.ReplicationFactor = 3
	for _, id := range []string{"node-1", "node-2", "node-3"} {
		node := &topology.Node{}
		node.ID, node.State = id, topology.NodeActive
		c.topology.Nodes = append(c.topology.Nodes, node)
		replica := topology.Replica{Node: id, State: topology.ReplicaInSync, Session: 1}
		partition.Replicas = append(partition.Replicas, replica)
		c.latency[id] = 2 * ms
	}
	c.monitor = NewMonitor(Config{NodeID: "node-1", SlowThreshold: 10 * ms, WindowBytes: 1 << 20}, Env{
		Clock:         &c.clock,
		IsCongested:   func(string) bool { return false },
		ScheduleCheck: func() { c.checkAt = c.clock.Now() + CheckInterval },
		Request: func(change fsm.Command) {
			c.changes[c.clock.Now()+3*ms] = append(c.changes[c.clock.Now()+3*ms], change)
		},
		Evicted:           func(int, string) {},
		ImpairmentChanged: func() {},
	})
	c.applyTopology()
	c.run(time.Second - ms)
	c.story, c.origin = nil, time.Second
	return c
}

func (c *cluster) applyTopology() {
	minimum := c.topology.MinInSyncReplicas(c.topology.Partitions[0])
	view := replog.View{Epoch: 1, Primary: true, Session: 1, MinInSync: minimum}
	for _, r := range c.topology.Partitions[0].Replicas[1:] {
		inSync := r.State == topology.ReplicaInSync
		view.Members = append(view.Members, replog.Member{Node: r.Node, Session: r.LogSession(), InSync: inSync})
	}
	c.log.SetView(view)
	c.monitor.SetTopology(c.topology)
	if c.group == nil {
		c.group = c.monitor.AddGroup(0, c.log, c)
	}
	c.followers = make(map[string]*Follower)
	for _, f := range c.group.SetFollowers() {
		c.followers[f.node.id] = f
	}
}

func (c *cluster) commit(command fsm.Command) {
	partition := c.topology.Partitions[0]
	switch change := command.(type) {
	case fsm.MarkLagging:
		if r := partition.Replica(change.Node); change.LogSession == r.LogSession() {
			r.State, r.EvictedAt, r.Missed = topology.ReplicaLagging, r.LogSession()+1, !change.Transient
		}
	case fsm.MarkReplica:
		if r := partition.Replica(change.Node); !change.InSync {
			r.State, r.EvictedAt = topology.ReplicaLearner, r.LogSession()+1
		} else if change.Session == r.LogSession() {
			r.State = topology.ReplicaInSync
		}
	}
	c.applyTopology()
}

// stored returns the last entry that a node has had the time to store, or 0 while it is paused.
func (c *cluster) stored(node string) (index uint64) {
	for i, at := range c.proposedAt {
		if now := c.clock.Now(); now >= at+c.latency[node] && now >= c.pausedUntil[node] {
			index = uint64(i)
		}
	}
	return index
}

func (c *cluster) run(d time.Duration) {
	for range d / ms {
		c.clock.Advance(c.clock.Now() + ms)
		now := c.clock.Now()
		if c.interval > 0 && now%c.interval == 0 {
			c.log.Propose([]byte("write"))
			c.proposedAt = append(c.proposedAt, now)
		}
		for _, change := range c.changes[now] {
			c.commit(change)
		}
		c.log.MarkWritten(max(c.log.Stored(), c.stored("node-1")))
		c.log.MarkStored()
		for _, f := range c.log.Followers() {
			c.log.HandleAck(f, &replog.Ack{Epoch: 1, Session: f.Session, Match: c.stored(f.Node)})
		}
		if now == c.checkAt {
			c.monitor.Check()
		}
		if now%uptime.TickInterval == 0 {
			c.monitor.Tick()
			c.group.Tick()
			if c.group.NeedsTestEntry() {
				c.log.Propose(nil)
				c.proposedAt = append(c.proposedAt, now)
			}
			c.monitor.Disk().Tick()
		}
		c.group.Measure()
		for _, f := range c.group.followers() {
			if c.states[f.node.id] != f.State() {
				c.states[f.node.id] = f.State()
				c.story = append(c.story, fmt.Sprintf("%v %s %v", now-c.origin, f.node.id, f.State()))
			}
		}
	}
}

func (c *cluster) pause(node string, d time.Duration) { c.pausedUntil[node] = c.clock.Now() + ms + d }

func (c *cluster) wantStory(t *testing.T, lines ...string) {
	t.Helper()
	if !slices.Equal(c.story, lines) {
		t.Errorf("got the story\n%s\nwant\n%s", strings.Join(c.story, "\n"), strings.Join(lines, "\n"))
	}
	c.story = nil
}

// This is the case in the package comment.
func TestFollower_LeavesForAPauseAndReturns(t *testing.T) {
	c := newCluster()
	c.pause("node-3", 100*ms)
	c.run(54 * ms)
	blocked := c.log.Commit()
	c.run(10 * ms)
	if c.log.Commit() <= blocked {
		t.Error("commits still wait for node-3 after its removal")
	}
	c.run(time.Second)
	c.wantStory(t, "52ms node-3 leaving", "55ms node-3 lagging", "200ms node-3 joining", "203ms node-3 in-sync")
}

func TestUsualLatency_IsThatOfTheBestThird(t *testing.T) {
	for want, latencies := range map[time.Duration][]time.Duration{
		1: {30, 1}, 2: {30, 2, 30}, 5: {1, 5, 30, 30}, 30: {30, 31},
	} {
		m := NewMonitor(Config{}, Env{})
		for i, latency := range latencies {
			m.node(fmt.Sprint(i)).latency = latency
		}
		if m.measureUsual(); m.usualLatency != want {
			t.Errorf("got %v of %v, want %v", m.usualLatency, latencies, want)
		}
	}
}

// A node that was the only follower has set the usual cost itself. A new follower lowers that, long after the fault.
func TestNode_BecomesSlowOnlyThroughADelay(t *testing.T) {
	for charge, want := range map[time.Duration]Standing{0: Timely, 20 * ms: Unfit} {
		n := node{cost: 2 * slowCost, charge: charge, hasEvidence: true}
		if n.tick(0); n.verdict != want {
			t.Errorf("got the standing %d after a delay of %v, want %d", n.verdict, charge, want)
		}
	}
}

// The driver also reads the impairment between two ticks, and the cluster keeps what it read until the next report.
func TestDisk_AnnouncesEveryChangeThatTheDriverCanSee(t *testing.T) {
	c := newCluster()
	disk := c.monitor.Disk()
	disk.SetFull(true)
	reported, isAnnounced := disk.Impairment(), false
	c.monitor.env.ImpairmentChanged = func() { isAnnounced = true }
	disk.SetFull(false)
	if c.run(time.Second); disk.Impairment() != reported && !isAnnounced {
		t.Errorf("the cluster never learns that %q has ended", reported)
	}
}

func TestJudge(t *testing.T) {
	for _, test := range []struct {
		previous Standing
		excess   time.Duration
		want     Standing
	}{
		{Timely, maxCharge, Timely}, {Timely, 250 * ms, Suspect}, {Suspect, 499 * ms, Suspect},
		{Timely, 500 * ms, Unfit}, {Unfit, 250 * ms, Unfit}, {Unfit, 249 * ms, Timely},
	} {
		if got := judge(test.previous, test.excess); got != test.want {
			t.Errorf("got %d for %+v", got, test)
		}
	}
}

func TestFollower_StaysForAShortPause(t *testing.T) {
	c := newCluster()
	c.pause("node-3", 45*ms)
	c.run(time.Second)
	c.wantStory(t)
}

func TestFollower_StaysWhileAllReplicasAreSlow(t *testing.T) {
	c := newCluster()
	c.latency = map[string]time.Duration{"node-1": 200 * ms, "node-2": 200 * ms, "node-3": 350 * ms}
	c.run(3 * time.Second)
	c.wantStory(t)
}

func TestFollower_IsNotBlamedByAPrimaryWithoutALease(t *testing.T) {
	c := newCluster()
	c.noLease = true
	c.pause("node-3", 2*time.Second)
	c.run(3 * time.Second)
	c.wantStory(t)
}

func TestFollower_StaysOutWhileItIsAlwaysLate(t *testing.T) {
	c := newCluster()
	c.latency["node-3"] = 150 * ms
	c.run(10 * time.Second)
	c.wantStory(t, "52ms node-3 leaving", "55ms node-3 lagging")
	if !c.topology.Partitions[0].Replica("node-3").Missed {
		t.Error("the removal does not count against a node that has been late for 10 s")
	}
	c.latency["node-3"] = 2 * ms
	c.run(5 * time.Second)
	if state := c.followers["node-3"].State(); state != InSync {
		t.Errorf("node-3 is %v after 5 timely seconds, want in-sync", state)
	}
}

// This is the case in the comment of isNeeded.
func TestFollower_ThatIsNeededStaysAndJoins(t *testing.T) {
	c := newCluster()
	c.latency["node-3"] = 150 * ms
	c.run(time.Second)
	c.story = nil
	c.latency["node-2"] = 100 * ms
	c.run(time.Second)
	c.wantStory(t)

	c.pause("node-2", time.Hour)
	c.run(3 * time.Second)
	if two, three := c.followers["node-2"].State(), c.followers["node-3"].State(); two != Lagging || three != InSync {
		t.Errorf("node-2 is %v and node-3 is %v, want lagging and in-sync: %q", two, three, c.story)
	}
}

func TestFollowers_ThatStopTogetherAreLateAfterTheTimeout(t *testing.T) {
	c := newCluster()
	c.pause("node-2", time.Hour)
	c.pause("node-3", time.Hour)
	c.run(5 * time.Second)
	c.wantStory(t, "1.02s node-2 leaving", "1.023s node-2 lagging") // The partition needs the other one.
}

func TestFollower_WithAnImpairedDiskLeavesAnIdlePartition(t *testing.T) {
	c := newCluster()
	c.interval = 0
	for _, impairment := range []topology.Impairment{topology.ImpairmentDiskSlow, topology.ImpairmentNone} {
		c.topology.Node("node-3").Impairment = impairment
		c.applyTopology()
		c.run(time.Second)
	}
	c.wantStory(t, "0s node-3 leaving", "3ms node-3 lagging", "1s node-3 joining", "1.003s node-3 in-sync")
}

func TestFollower_ThatStoresNothingForAMinuteCopiesAgain(t *testing.T) {
	c := newCluster()
	c.interval = time.Second
	c.pause("node-3", time.Hour)
	c.run(stallTimeout)
	c.wantStory(t, "52ms node-3 leaving", "55ms node-3 lagging")
	c.run(5 * time.Second)
	if state := c.followers["node-3"].State(); state != Learner {
		t.Errorf("node-3 is %v, want a learner", state)
	}
}

// This is the case in the comment of Disk.
func TestDisk_IsSlowAfterThreeLateWrites(t *testing.T) {
	c := newCluster()
	c.interval = time.Second
	c.latency["node-1"] = 200 * ms
	disk := c.monitor.Disk()
	for write, want := range []topology.Impairment{"", "", topology.ImpairmentDiskSlow} {
		c.run(time.Second)
		if got := disk.Impairment(); got != want {
			t.Errorf("the impairment is %q after write %d, want %q", got, write+1, want)
		}
	}
	c.latency["node-1"] = 2 * ms
	c.run(reportTime)
	if got := disk.Impairment(); got != topology.ImpairmentNone {
		t.Errorf("the impairment is %q after timely writes", got)
	}
	c.wantStory(t)
}

func TestFollower_ThatPausesOftenStaysOut(t *testing.T) {
	for period, wantReturns := range map[time.Duration]int{1500 * ms: 10, 300 * ms: 3} {
		c := newCluster()
		for range 10 {
			c.pause("node-3", 100*ms)
			c.run(period)
		}
		returns := 0
		for _, line := range c.story {
			if strings.HasSuffix(line, "in-sync") {
				returns++
			}
		}
		if returns != wantReturns {
			t.Errorf("with a pause every %v, node-3 returns %d times, want %d: %q",
				period, returns, wantReturns, c.story)
		}
	}
}
