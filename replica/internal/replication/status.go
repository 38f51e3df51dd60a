package replication

import (
	"iter"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Status is a summary of a node's state, for metrics and tests.
type Status struct {
	// RetainedBytes and UnappliedBytes are the sizes of the applied and unapplied entries in memory.
	RetainedBytes, UnappliedBytes int
	// CatchUpLogBytes is the size of the catch-up log.
	CatchUpLogBytes int64
	// Partitions has the local replicas in index order.
	Partitions []PartitionStatus
}

// PartitionStatus is the state of one local replica.
type PartitionStatus struct {
	Index         int
	Applied, Last replog.Position
	// Primary reports whether this node is the primary and its epoch is open. Followers is set only then.
	Primary   bool
	Followers []FollowerStatus
}

// FollowerStatus is the primary's view of another replica.
type FollowerStatus struct {
	Node string
	// State says whether commits wait for the follower, and InSync whether the topology has it in the in-sync set.
	State  lag.State
	InSync bool
	// Copying is true for a learner, and for a lagging replica that needs a snapshot or has a backlog.
	// It is false while the follower gets nothing because it is full.
	Copying bool
	// LagEntries is the number of entries that the follower has not acknowledged to this primary. For a new learner,
	// and after a change of the primary, that is the whole log until the follower responds.
	LagEntries uint64
	// Lag is how long the primary has been waiting for the entry that it is timing, or 0.
	Lag time.Duration
	// Copy is set unless the follower is in-sync.
	Copy catchup.Status
}

// Status returns a summary of the node's state. The caller owns the result.
func (n *Node) Status() Status { return n.statusOf(slices.Values(n.partitions)) }

// AwakeStatus is Status without the partitions that sleep. All their followers are in-sync, and lack no entry.
func (n *Node) AwakeStatus() Status { return n.statusOf(n.Awake) }

func (n *Node) statusOf(partitions iter.Seq[*Partition]) Status {
	status := Status{
		RetainedBytes: n.usage.retained, UnappliedBytes: n.usage.unapplied,
		CatchUpLogBytes: n.catchUpLog.Bytes(),
	}
	for p := range partitions {
		if p != nil {
			status.Partitions = append(status.Partitions, p.status())
		}
	}
	return status
}

// OpenPrimaries returns the partitions for which IsOpen is true.
func (n *Node) OpenPrimaries() []*Partition {
	return slices.DeleteFunc(slices.Clone(n.partitions), func(p *Partition) bool {
		return p == nil || !p.IsOpenPrimary()
	})
}

func (p *Partition) status() PartitionStatus {
	status := PartitionStatus{Index: p.index, Applied: p.applied.Position, Last: p.Log().Last()}
	if p.primary == nil || !p.primary.open {
		return status
	}
	status.Primary = true
	for _, f := range p.primary.followers {
		record := FollowerStatus{
			Node: f.peer.id, State: f.lag.State(), InSync: f.progress.InSync,
			LagEntries: p.LastIndex() - f.acknowledged(), Lag: f.lag.Waited(),
		}
		isLagging := p.node.topology.Partitions[p.index].Replica(f.peer.id).State == topology.ReplicaLagging
		followsLog := isLagging && f.progress.State == replog.Replicating && !f.lag.HasBacklog()
		record.Copying = !record.InSync && !followsLog && !f.lag.IsOutOfSpace()
		if record.Copying {
			record.Copy = f.copy.Status()
		}
		status.Followers = append(status.Followers, record)
	}
	return status
}
