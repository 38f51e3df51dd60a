package lag

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// Follower is what the primary knows about one replica in one session. It times its own replica with a Follower too.
type Follower struct {
	group *Group
	// progress is nil for the primary's own replica.
	progress *replog.Follower
	node     *node
	// state is always InSync for the primary's own replica.
	state State
	// recorded is the state according to the topology.
	recorded State
	// isAwaited is the result of awaitsFollower.
	isAwaited bool

	// request is the last one, and repeatAt the earliest time at which the primary makes the same one again.
	request  Request
	repeatAt uptime.Time

	// match is the last index that the replica has stored. progressAt is when it last advanced or had
	// nothing to store.
	match      uint64
	progressAt uptime.Time
	probedAt   uptime.Time
	// sample is the entry that is being timed, and newest the last one that the replica may have been sent.
	sample, newest sample
	// timedFrom is when the primary last started to time the replica. Entries may have been in flight by then.
	timedFrom uptime.Time
	// isPrompt reports whether the last sample took at most Config.catchUpLatency.
	isPrompt bool
}

// State returns what the primary does with the follower.
func (f *Follower) State() State { return f.state }

func (f *Follower) isOwn() bool { return f.progress == nil }

// commitsWait reports whether commits wait for the replica, which they do from Joining to Leaving.
func (f *Follower) commitsWait() bool { return f.isOwn() || f.progress.Required }

// replica returns the follower's replica in the topology.
func (f *Follower) replica() *topology.Replica { return f.group.assignment().Replica(f.node.id) }

// IsPrompt reports whether the follower stores new entries within half of the timeout.
func (f *Follower) IsPrompt() bool { return f.isPrompt }

// ProgressAt returns when the follower last stored an entry, or had nothing to store.
func (f *Follower) ProgressAt() uptime.Time { return f.progressAt }

// Waited returns how long the primary has been waiting for the entry that it is timing, or 0.
func (f *Follower) Waited() time.Duration {
	if !f.sample.isRunning() {
		return 0
	}
	return f.group.monitor.now() - f.sample.started
}

// IsTimed reports whether the follower can be late. A learner cannot, and a lagging replica only while it follows
// the log.
func (f *Follower) IsTimed() bool {
	return f.commitsWait() || (f.state == Lagging && f.progress.State == replog.Replicating && !f.IsOutOfSpace())
}

// HasBacklog reports whether commits do not wait for the follower, and it lacks more than Config.WindowBytes.
func (f *Follower) HasBacklog() bool {
	if f.commitsWait() {
		return false
	}
	log := f.group.log.Log()
	return f.match < log.Base().Index || log.Bytes(f.match, log.Last().Index) > f.group.monitor.config.WindowBytes
}

// IsOutOfSpace reports whether the primary must withhold entries from the follower, because its disk is full. It does
// not if the partition needs that replica or refuses to grow anyway, because deletes must reach the replica.
func (f *Follower) IsOutOfSpace() bool {
	return f.node.isFull() && !f.commitsWait() && !f.group.monitor.disk.isFull && !f.group.needsReplica()
}

// step applies Next until the state stays the same. A follower that is up to date thus changes from Lagging to
// Joining, and asks to be added, within one input.
func (f *Follower) step() {
	for {
		previous := f.state
		var request Request
		f.state, request = Next(previous, f.facts())
		if f.state == Joining && !f.commitsWait() {
			f.group.log.Require(f.progress)
			f.restartSample()
		}
		if request == AskNothing && f.needsBlame() {
			request = AskLagging
		}
		f.ask(request)
		if f.state == previous {
			return
		}
	}
}
