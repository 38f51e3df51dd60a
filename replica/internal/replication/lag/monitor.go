package lag

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
)

// Config holds the parameters of a Monitor.
type Config struct {
	// NodeID is the ID of this node in the topology.
	NodeID string
	// SlowThreshold is the shortest time for which a replica must be behind all others before it is late.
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
	Request func(MembershipChange)
	// ProbationStarted reports that a partition has found a node late, which now joins no in-sync set for a while.
	ProbationStarted func(partition int, node string, duration time.Duration)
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

	// toCheck are the partitions that may have a replica that is behind. Unless it is empty, a check is scheduled.
	toCheck worklist.Queue
	// checkTime advances by CheckInterval with each check. It leaves out the time in which this process gets no CPU,
	// because an acknowledgement may be waiting in a socket then.
	checkTime time.Duration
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
	for _, recorded := range t.Nodes {
		m.node(recorded.ID).update(recorded)
	}
	for _, p := range t.Partitions {
		if p.Primary != m.config.NodeID {
			continue
		}
		for _, r := range p.Replicas {
			m.node(r.Node).isFollower = r.Node != p.Primary && t.Active(r.Node)
		}
	}
}

// ObserveProposal reports that a primary on this node has appended an entry of that many bytes.
func (m *Monitor) ObserveProposal(bytes int) {
	m.catchUpTime += time.Duration(bytes) * catchUpTimePerByte
}

// Tick ages the histories of all nodes. Call it every uptime.TickInterval, before Group.Tick.
func (m *Monitor) Tick() {
	m.catchUpTime -= m.catchUpTime / (time.Second / uptime.TickInterval)
	m.disk.history.decay()
	for _, n := range m.nodes {
		n.history.decay()
	}
}

// Check finds the late replicas, and asks for their removal. Call it once for each call of Env.ScheduleCheck.
func (m *Monitor) Check() {
	m.checkTime += CheckInterval
	for range m.toCheck.Len() {
		if g := m.groups[m.toCheck.Pop()]; g != nil {
			g.check()
		}
	}
	if m.toCheck.Len() > 0 {
		m.env.ScheduleCheck()
	}
}

// OnProbation returns the sorted IDs of the nodes that are serving a probation. It leaves out a node that has served
// it, and only lacks a timely write.
func (m *Monitor) OnProbation() []string {
	var ids []string
	for id, n := range m.nodes {
		if n.history.isOnProbation(m.now()) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}
