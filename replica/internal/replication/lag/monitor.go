package lag

import (
	"maps"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

const (
	// CheckInterval is the time from Env.ScheduleCheck to the call of Monitor.Check.
	CheckInterval = 10 * time.Millisecond
	// Timeout is the longest time that a replica may be behind, or make no progress, unless Config.SlowThreshold is
	// even longer.
	Timeout = time.Second
	// catchUpTimePerByte assumes that a learner copies 33 MB per second from each primary.
	catchUpTimePerByte = 30 * time.Nanosecond
	// copyDiscount divides the delays of a state machine on a node that copies. The node is then slow if it loses half
	// of the time instead of a sixth. A machine that is twice as slow as the others, and cannot keep up, does that.
	copyDiscount = 3
)

// Config holds the parameters of a Monitor.
type Config struct {
	// NodeID is the ID of this node in the topology.
	NodeID string
	// SlowThreshold is how much longer than usual a replica may take to store an entry, at no cost to its node.
	SlowThreshold time.Duration
	// WindowBytes is the most that a primary sends without an acknowledgement. A follower that lacks more has a
	// backlog.
	WindowBytes int
}

// timeout returns the longest time that a replica may be behind, or make no progress.
func (c *Config) timeout() time.Duration { return max(Timeout, c.SlowThreshold) }

// catchUpLatency returns the highest replication latency at which a replica counts as caught up.
func (c *Config) catchUpLatency() time.Duration { return c.timeout() / 2 }

// Env connects a Monitor to its node. Its functions must not call the Monitor.
type Env struct {
	// Clock measures all times.
	Clock *uptime.Clock
	// IsCongested reports whether new entries for a node would wait behind those of a catch-up.
	IsCongested func(node string) bool
	// MayJoin, if set, reports whether a follower that has caught up with the log is ready in every other way.
	MayJoin func(partition int, node string) bool
	// ScheduleCheck asks for one call of Monitor.Check after CheckInterval.
	ScheduleCheck func()
	// Request asks the cluster for a change. It may be lost. The monitor repeats it while it still wants the change.
	Request func(fsm.Command)
	// Evicted reports that a node has left an in-sync set, for the first time since it stored an entry on time.
	Evicted func(partition int, node string)
	// ImpairmentChanged reports that Disk.Impairment may have a new result.
	ImpairmentChanged func()
}

// Monitor watches the replicas of all partitions that this node is the primary of, and the node's own disk.
type Monitor struct {
	config Config
	env    Env
	// topology is the last argument of SetTopology, or nil.
	topology *topology.Topology
	nodes    map[string]*node
	groups   map[int]*Group
	disk     Disk
	// own has the cost of this node's log, which is judged like a follower.
	own node
	// usualLatency and usualCost are the results of measureUsual. storedAt is the latest one of all followers.
	usualLatency, usualCost time.Duration
	storedAt                uptime.Time
	// hasLagging means that a replica lags somewhere in the cluster, for another reason than a full disk.
	hasLagging bool
	// copiesOwnStore means that this node receives a copy with the program's hooks, which does not rest.
	copiesOwnStore bool
	// hasCopies means that any node is copying, and isHurried that any partition needsCopyNow.
	hasCopies, isHurried bool
	pace                 pace
	// commitLatencies has the commits that were timed since the last tick.
	commitLatencies []time.Duration

	// toCheck are the partitions that may have a deadline. Unless it is empty, a check is scheduled.
	toCheck worklist.Queue
	// catchUpTime estimates how long a follower needs to copy what this node has proposed in the last second.
	// A follower may be behind for that long. A lagging one exerts no backpressure, so one that left during a bulk
	// load would not catch up before the load ends.
	catchUpTime time.Duration
}

// NewMonitor returns a monitor without partitions.
func NewMonitor(config Config, env Env) *Monitor {
	m := &Monitor{config: config, env: env, nodes: make(map[string]*node), groups: make(map[int]*Group)}
	m.disk.monitor = m
	return m
}

func (m *Monitor) now() uptime.Time { return m.env.Clock.Now() }

// Disk returns the record of this node's own disk.
func (m *Monitor) Disk() *Disk { return &m.disk }

// node returns the record of a node, and creates it if necessary.
func (m *Monitor) node(id string) *node {
	if m.nodes[id] == nil {
		m.nodes[id] = &node{id: id}
	}
	return m.nodes[id]
}

// SetTopology copies the state of the nodes, and forgets those that have left. The caller then calls
// Group.SetFollowers for each partition that has changed, and for all of them if a node has changed.
func (m *Monitor) SetTopology(t *topology.Topology) {
	m.topology = t
	maps.DeleteFunc(m.nodes, func(id string, _ *node) bool { return t.Node(id) == nil })
	copying := t.CopyingNodes()
	for _, recorded := range t.Nodes {
		n := m.node(recorded.ID)
		// The control plane handles a node that is down. Its silence must not delay its return.
		if n.incarnation != recorded.Incarnation || recorded.State == topology.NodeDown {
			*n = node{id: n.id, incarnation: recorded.Incarnation}
		}
		n.impairment, n.isCopying = recorded.Impairment, copying[n.id]
		n.isInOtherZone = t.InDifferentZones(m.config.NodeID, n.id)
	}
	m.hasLagging, m.isHurried, m.copiesOwnStore = false, false, false
	for _, p := range t.Partitions {
		m.isHurried = m.isHurried || needsCopyNow(t, p)
		if r := p.Replica(m.config.NodeID); r != nil && r.State == topology.ReplicaLearner {
			m.copiesOwnStore = t.Node(r.Node).HasOwnStore()
		}
		for _, r := range p.Replicas {
			m.hasLagging = m.hasLagging || (r.State == topology.ReplicaLagging && !m.node(r.Node).isFull())
		}
	}
	m.own.isCopying, m.hasCopies = copying[m.config.NodeID], len(copying) > 0
}

// ObserveProposal reports that a primary on this node has appended an entry of that many bytes.
func (m *Monitor) ObserveProposal(bytes int) {
	m.catchUpTime += time.Duration(bytes) * catchUpTimePerByte
}

// Charge adds delays that the log does not show, such as those of a slow state machine, to the costs of nodes.
func (m *Monitor) Charge(delays map[string]time.Duration) {
	for id, delay := range delays {
		n := m.node(id)
		if n.isCopying && !n.isSlow() {
			delay /= copyDiscount
		}
		n.charge, n.hasEvidence = n.charge+delay, n.hasEvidence || delay > 0 // A learner has no other evidence.
	}
}

// Tick judges all nodes. Call it every uptime.TickInterval, before Group.Tick.
func (m *Monitor) Tick() {
	m.catchUpTime -= m.catchUpTime / (time.Second / uptime.TickInterval)
	m.measureUsual()
	m.tickPace()
	wasDelayed := m.own.charge > 0
	if m.own.tick(m.usualCost); wasDelayed && m.own.isSlow() {
		m.disk.slowUntil = m.now() + reportTime
	}
	m.node(m.config.NodeID).hasEvidence = true // Only Charge adds to this cost, so no sample would let it decay.
	for _, n := range m.nodes {
		n.tick(m.usualCost)
	}
}

// IsCalm reports whether no node gives an idle primary a reason to test or to remove a follower.
func (m *Monitor) IsCalm() bool {
	for _, n := range m.nodes {
		if n.isSlow() || n.impairment != topology.ImpairmentNone {
			return false
		}
	}
	return !m.hasSuspect()
}

func (m *Monitor) hasSuspect() bool {
	return m.hasLagging || (m.own.isCopying && m.disk.lateWrites > 0)
}

// Check finds the late replicas, and asks for their removal. Call it once for each call of Env.ScheduleCheck.
func (m *Monitor) Check() {
	for range m.toCheck.Len() {
		if g := m.groups[m.toCheck.Pop()]; g != nil {
			g.check()
		}
	}
	if m.toCheck.Len() > 0 {
		m.env.ScheduleCheck()
	}
}

func (m *Monitor) scheduleCheck(g *Group) {
	if m.toCheck.Len() == 0 {
		m.env.ScheduleCheck()
	}
	m.toCheck.Push(g.partition)
}
