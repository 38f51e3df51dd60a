package lag

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Primary is what a Group needs to know about this node's role in its partition.
type Primary interface {
	// IsOpen reports whether the primary has applied all entries of earlier epochs.
	IsOpen() bool
	// IsRevoked reports whether a move or a split forbids new entries, and RevokedFor for how long it has, or 0.
	IsRevoked() bool
	RevokedFor() time.Duration
	// HasLease reports whether the node holds a lease for the epoch now.
	HasLease() bool
	// SendLimit returns the last index that the primary may send to a follower now, or for nil to its own log.
	SendLimit(*replog.Follower) uint64
}

// Group has the replicas of one partition, during one epoch in which this node is its primary.
type Group struct {
	monitor   *Monitor
	partition int
	epoch     uint64
	primary   Primary
	log       *replog.Replica
	// replicas has this node's replica first, and then the followers.
	replicas []*Follower
	// commit is the entry whose commit is being timed.
	commit sample
}

// AddGroup reports that this node has become the primary of a partition. The caller then calls SetFollowers.
// The group changes log only by probing followers and by making commits wait for them.
func (m *Monitor) AddGroup(partition int, log *replog.Replica, primary Primary) *Group {
	g := &Group{monitor: m, partition: partition, epoch: log.Epoch(), primary: primary, log: log}
	g.replicas = []*Follower{{group: g, node: &m.own, state: InSync, recorded: InSync}}
	m.groups[partition] = g
	return g
}

// Remove reports that the role has ended.
func (g *Group) Remove() { delete(g.monitor.groups, g.partition) }

func (g *Group) own() *Follower         { return g.replicas[0] }
func (g *Group) followers() []*Follower { return g.replicas[1:] }
func (g *Group) lastIndex() uint64      { return g.log.Log().Last().Index }

func (g *Group) assignment() *topology.Partition { return g.monitor.topology.Partitions[g.partition] }

// SetFollowers takes the followers from the log, which must have the view of the monitor's topology. It returns their
// records in the same order. A follower keeps its record for as long as it keeps its session.
func (g *Group) SetFollowers() []*Follower {
	replicas := []*Follower{g.own()}
	for _, progress := range g.log.Followers() {
		recorded := recordedState(g.assignment().Replica(progress.Node))
		f := &Follower{group: g, progress: progress, node: g.monitor.node(progress.Node), state: recorded}
		f.restartSample()
		if i := slices.IndexFunc(g.replicas, func(old *Follower) bool { return old.progress == progress }); i >= 0 {
			f = g.replicas[i]
		} else if recorded == Lagging && !f.node.isUnproven {
			g.monitor.env.Evicted(g.partition, f.node.id)
			f.node.isUnproven = true
		}
		f.recorded = recorded
		f.isAwaited = awaitsFollower(g.monitor.topology, g.assignment(), progress.Node)
		replicas = append(replicas, f)
	}
	g.replicas = replicas
	return g.followers()
}

func recordedState(replica *topology.Replica) State {
	switch replica.State {
	case topology.ReplicaInSync:
		return InSync
	case topology.ReplicaLagging:
		return Lagging
	}
	return Learner
}

// stepFollowers applies the rule to all followers.
func (g *Group) stepFollowers() {
	for _, f := range g.followers() {
		f.step()
	}
}

// Tick probes silent followers, and asks for the removal of those that have stopped. Call it every uptime.TickInterval.
func (g *Group) Tick() {
	canJudge := g.canJudge()
	for _, f := range g.replicas {
		f.tick(canJudge)
	}
	g.stepFollowers()
}

// NeedsTestEntry reports whether the primary should append an empty entry, to time a node that gets no writes.
// While any replica lags, all primaries test all their followers: the cluster needs the verdict of most primaries, and
// each of them needs other nodes to compare with. So does a node whose log is late during a copy; see Disk.
func (g *Group) NeedsTestEntry() bool {
	isDue := func(f *Follower) bool {
		return f.IsTimed() && !f.sample.isRunning() && g.monitor.now() >= f.node.testAt
	}
	return g.monitor.hasSuspect() && g.log.Commit() == g.lastIndex() && slices.ContainsFunc(g.followers(), isDue)
}

// IsIdle reports whether all replicas are in-sync, and have nothing to store. While Monitor.IsCalm is true and the
// primary has its lease, the group then needs no Tick.
func (g *Group) IsIdle() bool {
	return !slices.ContainsFunc(g.replicas, func(f *Follower) bool {
		return f.state != InSync || f.recorded != InSync || f.sample.isRunning()
	})
}

// IsBlocked reports whether commits have been waiting for a replica that makes no progress. It may be this node's.
func (g *Group) IsBlocked() bool { return slices.ContainsFunc(g.replicas, (*Follower).isBlocking) }

// FullNode returns a node that must store the partition's writes and has no space for more data, or "".
func (g *Group) FullNode() string {
	if g.monitor.disk.isFull {
		return g.monitor.config.NodeID
	}
	for _, f := range g.followers() {
		if f.commitsWait() && f.node.isFull() {
			return f.node.id
		}
	}
	return ""
}
