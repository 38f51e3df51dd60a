package replication

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Listener is what runs on top of replication. Package tablestate implements it.
//
// The node calls a Listener in the middle of an input. A method may read the node and its partitions, and must not
// deliver another input. These may also propose entries and start lookups:
//
//   - EntriesApplied, PrimaryOpened and PrimaryTransferring, after which the node calls Partition.ScheduleWork;
//   - RoomFreed and TopologyApplied, which must call it themselves;
//   - PrimaryProgressed, which runs within it. Its entries wait for the next call.
type Listener interface {
	// ReplicaAdded reports a new or recovered replica. If it is the child of a split, it has a copy of the log of
	// parent. Otherwise parent is nil.
	ReplicaAdded(p, parent *Partition)
	// ReplicaRemoved reports that the data of a replica is deleted.
	ReplicaRemoved(p *Partition)

	// EntriesApplied reports that storage has applied entries. They have changed Partition.Applied from before.
	EntriesApplied(p *Partition, entries []replog.Entry, before format.AppliedState)
	// DataReplaced reports that storage changes in another way: by a snapshot, a patch, a split or a deletion.
	// Whatever the listener has cached of it is invalid.
	DataReplaced(p *Partition)

	// Trimming reports that the log is about to discard its applied entries up to an index.
	Trimming(p *Partition, through uint64)
	// LogRestarted reports that a snapshot has replaced the log. Its new base does not follow the old entries.
	LogRestarted(p *Partition)
	// LogsResized follows the last Trimming of one input, and the last ReplicaAdded of a split.
	LogsResized()
	// RoomFreed reports that Primary.HasRoomFor may have become true for some partitions.
	RoomFreed()
	// TopologyApplied reports that all replicas have their roles in a new result of Node.Topology.
	TopologyApplied()

	// PrimaryStarted reports a new result of Partition.Primary, and PrimaryOpened that it may now serve.
	PrimaryStarted(p *Partition)
	PrimaryOpened(p *Partition)
	// PrimaryProgressed reports that the primary may have stored or committed more entries.
	PrimaryProgressed(p *Partition)
	// AwaitsOwnLog reports whether a response waits only for this node's log. Group commit then delays no entry.
	AwaitsOwnLog(p *Partition) bool
	// TrySleep asks during a tick whether an idle primary may start to sleep. If it may, PrimaryWoke reports the end of
	// that sleep before any other event of the role.
	TrySleep(p *Partition) bool
	PrimaryWoke(p *Partition)
	// SnapshotSent reports that a follower may now have a log that starts at the primary's applied position.
	SnapshotSent(p *Partition)
	// PrimaryTransferring reports that a move is about to revoke the primary, which may still propose one entry. The
	// move does not wait for that entry. The successor usually gets it first, but may also discard it.
	PrimaryTransferring(p *Partition)
	// PrimaryGaveUp reports that no entry that is unapplied now may be acknowledged. Either the role ends, or a revoked
	// primary is about to commit with too few replicas.
	PrimaryGaveUp(p *Partition)
	// PrimaryStopped reports the end of the role. It follows PrimaryGaveUp.
	PrimaryStopped(p *Partition)
}
