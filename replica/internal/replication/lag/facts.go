package lag

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

const (
	// silenceTimeout is how long a follower may store nothing before that counts against its node. If it keeps the
	// partition from serving reads, it is then removed even if that leaves fewer than MinInSyncReplicas.
	silenceTimeout = 3 * time.Second
	// stallTimeout is how long a lagging replica may store nothing. It then becomes a learner again.
	stallTimeout = time.Minute
)

// facts collects the inputs of Next for a follower.
func (f *Follower) facts() Facts {
	return Facts{
		Recorded: f.recorded, Standing: f.standing(), Progress: f.logProgress(),
		Needed: f.isNeeded(), Awaited: f.isAwaited, RemovalInFlight: f.isRemovalInFlight(),
		Congested: !f.commitsWait() && f.group.monitor.env.IsCongested(f.node.id),
	}
}

// standing judges the follower's speed. A follower that a planned change or a failover needs is worth its cost.
func (f *Follower) standing() Standing {
	config, impairment := &f.group.monitor.config, f.node.impairment
	reportsSlow := impairment == topology.ImpairmentDiskSlow || impairment == topology.ImpairmentApplySlow
	isBearable := f.node.latency <= config.catchUpLatency() || (f.commitsWait() && f.node.latency <= config.timeout())
	// A follower that has become the last one since its deadline was set gets the whole timeout too.
	isLate := f.sample.isOverdue() && (f.sample.deadline == config.timeout() || f.isBlocking() || !f.isLast())
	switch {
	case isLate || (f.isImpaired() && !reportsSlow):
		return Unfit
	case f.isAwaited || (isBearable && f.isLast()):
		return Timely
	case f.node.isSlow() || reportsSlow:
		return Unfit
	case f.node.isKeptOut():
		return Suspect
	}
	return Timely
}

// isLast reports whether a failover would have no other replica to promote, after the loss of the primary or its zone.
func (f *Follower) isLast() bool {
	g := f.group
	return !slices.ContainsFunc(g.followers(), func(o *Follower) bool { return o != f && o.state == InSync }) ||
		g.monitor.topology.IsLastOutsideZone(g.assignment(), f.node.id, g.isLeaving)
}

// isLeaving reports whether the follower on a node is Leaving.
func (g *Group) isLeaving(node string) bool {
	return slices.ContainsFunc(g.followers(), func(f *Follower) bool { return f.node.id == node && f.state == Leaving })
}

func (f *Follower) logProgress() Progress {
	g := f.group
	switch {
	case f.progress.State == replog.NeedsSnapshot:
		return NeedsSnapshot
	case f.hasStoppedFor(stallTimeout):
		return Stalled
	case !f.progress.InSync && (f.awaitsRepair() || f.awaitsMachines()):
		return CatchingUp
	case g.log.CanPromote(f.progress):
		return Complete
	case f.isPrompt || f.match == g.lastIndex():
		return CaughtUp
	}
	return CatchingUp
}

// isNeeded reports whether the partition cannot do without the follower.
//
// Suppose a partition has three replicas, MinInSyncReplicas is 2, and node-3 has left. If node-2 is late too, it is
// needed, because slow writes are better than none. If node-2 then stops entirely, node-3 is needed, and joins however
// slow it is. That frees node-2 to leave.
func (f *Follower) isNeeded() bool {
	g := f.group
	if !f.progress.InSync {
		return g.needsReplica() && !f.isBlocking()
	}
	remaining := 1 // the primary
	for _, other := range g.followers() {
		if other != f && other.canStandInFor(f) {
			remaining++
		}
	}
	return remaining < g.monitor.topology.MinInSyncReplicas(g.assignment()) && !f.blocksReads()
}

// canStandInFor reports whether the follower counts toward MinInSyncReplicas when another one would leave.
//
// One that has stopped is no substitute for one that works. Otherwise an unfit follower would join because the stopped
// one is useless, leave because that one is still in the set, and so on. A follower that is already Leaving has to
// finish that, because the primary counts on it again only in a new session.
func (f *Follower) canStandInFor(other *Follower) bool {
	if !f.progress.InSync || f.state == Leaving {
		return false
	}
	return !f.isBlocking() || other.isBlocking() || other.state == Leaving
}

// isBlocking reports whether commits have been waiting for a replica that makes no progress.
func (f *Follower) isBlocking() bool {
	return f.commitsWait() && f.hasStoppedFor(f.group.monitor.config.timeout())
}

// blocksReads reports whether the follower has kept the partition from serving for silenceTimeout.
// A partition serves nothing until its epoch mark is committed, or while its revoked primary drains.
func (f *Follower) blocksReads() bool {
	g := f.group
	isOpening := g.log.Commit() < g.log.Mark()
	return (isOpening || g.primary.RevokedFor() >= silenceTimeout) && f.hasStoppedFor(silenceTimeout)
}

// isImpaired reports whether the follower's disk keeps it out of the in-sync sets. A full disk counts only if this
// node's disk has space, because the partition cannot grow otherwise.
func (f *Follower) isImpaired() bool {
	if f.node.isFull() {
		return !f.group.monitor.disk.isFull
	}
	return f.node.impairment != topology.ImpairmentNone
}

// isToBlame reports whether the follower's removal counts against its node, as one missed deadline does not.
func (f *Follower) isToBlame() bool {
	return f.isImpaired() || f.node.isSlow() || (f.hasStoppedFor(silenceTimeout) && f.match < f.group.own().match)
}

// awaitsRepair reports whether the follower must stay out of the in-sync set because it is damaged.
func (f *Follower) awaitsRepair() bool {
	r := f.replica()
	return r != nil && fsm.AwaitsRepair(f.group.monitor.topology, f.group.assignment(), r)
}

// awaitsMachines reports whether the follower must not start to join, because its state machines are not ready.
func (f *Follower) awaitsMachines() bool {
	mayJoin := f.group.monitor.env.MayJoin
	// The machines keep their logs for a follower that they accept, so do not ask about one that stays out anyway.
	// A slow learner thus becomes a lagging replica, although its machines may never catch up.
	staysOut := (f.state == Lagging || f.node.isSlow()) && f.standing() != Timely && !f.isNeeded()
	return mayJoin != nil && !f.commitsWait() && !staysOut && !mayJoin(f.group.partition, f.node.id)
}

// needsReplica reports whether the partition lacks MinInSyncReplicas replicas that make progress.
func (g *Group) needsReplica() bool {
	working := 1
	for _, f := range g.followers() {
		if f.progress.InSync && !f.isBlocking() {
			working++
		}
	}
	return working < g.monitor.topology.MinInSyncReplicas(g.assignment())
}

// awaitsFollower reports whether a planned change of p may need the follower on a node to be in-sync. The primary then
// accepts a slow follower, and writes wait for it until the change has ended.
//
// For example, a move releases its source only when the target is in-sync, so a move to a distant node would otherwise
// never end. Likewise, a node that stops or drains without a replacement needs the other replicas to take over.
func awaitsFollower(t *topology.Topology, p *topology.Partition, node string) bool {
	if p.Move != nil && p.Move.To == node {
		return true
	}
	goesWithoutReplacement := func(id string) bool {
		n := t.Node(id)
		return n.RestartTTL != 0 || (n.Draining() && t.DataNodeCount() < t.Config.ReplicationFactor)
	}
	return !goesWithoutReplacement(node) && slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		isComplete := r.State == topology.ReplicaInSync || r.State == topology.ReplicaLeaving
		return isComplete && goesWithoutReplacement(r.Node)
	})
}
