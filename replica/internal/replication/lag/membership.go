package lag

import (
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// membershipRetryInterval is how long the primary waits before it repeats a request.
const membershipRetryInterval = 500 * time.Millisecond

// ask passes a request to the cluster, unless the same one may still be in flight.
func (f *Follower) ask(request Request) {
	g, m := f.group, f.group.monitor
	if request == AskNothing || (request == f.request && m.now() < f.repeatAt) {
		return
	}
	f.request = request
	f.repeatAt = m.now() + membershipRetryInterval

	// The cluster refuses each of these commands if its epoch or its session has ended.
	replica := f.replica()
	switch request {
	case AskInSync:
		m.env.Request(fsm.MarkReplica{
			Partition: g.partition, Epoch: g.epoch, Node: f.node.id, Session: replica.LogSession(), InSync: true,
		})
	case AskLagging:
		m.env.Request(fsm.MarkLagging{
			Partition: g.partition, Epoch: g.epoch, Node: f.node.id, LogSession: replica.LogSession(),
			Transient: !f.isToBlame(),
		})
	default:
		m.env.Request(fsm.MarkReplica{
			Partition: g.partition, Epoch: g.epoch, Node: f.node.id, Session: replica.Session,
			Transient: !f.isToBlame(),
		})
	}
}

func (f *Follower) isRemovalInFlight() bool {
	return (f.request == AskLagging || f.request == AskLearner) && f.group.monitor.now() < f.repeatAt
}

// needsBlame reports whether a lagging follower was removed for what looked like a short delay, and its node has turned
// out to be slow. The primary then repeats the removal, so that it counts against the node.
func (f *Follower) needsBlame() bool {
	return f.state == Lagging && f.isToBlame() && !f.replica().Missed && !f.replica().Damaged()
}
