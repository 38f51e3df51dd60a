package replication

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// partitionState is the state of a local replica.
type partitionState uint8

const (
	// partitionActive is a replica that takes part in replication.
	partitionActive partitionState = iota
	// partitionInstalling waits for storage to replace its data by a snapshot.
	partitionInstalling
	// partitionDropping waits for storage to delete its data.
	partitionDropping
)

// Partition is this node's replica of a partition. A pointer to it stays valid after the replica is deleted.
type Partition struct {
	node    *Node
	index   int
	state   partitionState
	replica *replog.Replica
	// primary is nil unless this node is the primary. following is used otherwise.
	primary   *Primary
	following following
	compare   *compare.Partition
	repair    *repair.Partition

	// tail has the entries before the log.
	tail *catchup.Tail
	// applied is the last entry that StorageWritten has reported, so a lookup may see later ones.
	// Invariant: Log().Base().Index <= applied.Index <= Applicable().
	applied format.AppliedState
	// applying is true while the storage batch in flight has entries of this partition, and during its Patch.
	applying bool
	// incoming is the state in the last batch or snapshot that the node has passed to storage.
	incoming format.AppliedState
	// afterApply starts the install or the drop that waits for applying to end.
	afterApply func()
	// deleted is true between SpanDeleted and Dropped.
	deleted bool
	// loggedCommit is the commit index in the last log record.
	loggedCommit uint64
	// recoveredCommit is the commit index that Recovery found. Only the older segment may have the
	// entries up to it.
	recoveredCommit uint64
	// confirmed maps a node that has left the in-sync set to a position that it had acknowledged.
	confirmed map[string]replog.Position

	usage usage
	// installs counts the snapshots that have replaced the replica.
	installs uint64
}

// Applied returns the state of the last entry that storage has reported. A lookup may see later ones. The caller must
// not modify it.
func (p *Partition) Applied() *format.AppliedState { return &p.applied }

// IsActive reports false while a snapshot replaces the replica's data, and while the replica is being deleted.
func (p *Partition) IsActive() bool { return p.state == partitionActive }

// IsDropping reports whether the replica is being deleted, or has been.
func (p *Partition) IsDropping() bool { return p.state == partitionDropping }

// IsApplying reports whether a storage batch or a patch of the replica is in flight.
func (p *Partition) IsApplying() bool { return p.applying }

// IsDamaged reports whether storage may lack keys of the replica, or have wrong ones.
func (p *Partition) IsDamaged() bool { return p.repair.IsDamaged() }

// IsOpenPrimary reports whether this node is the primary, and has applied all entries of earlier epochs.
func (p *Partition) IsOpenPrimary() bool { return p.primary != nil && p.primary.open }

// Installs counts the snapshots that have replaced the replica's data.
func (p *Partition) Installs() uint64 { return p.installs }

// Log returns the entries in memory. The caller must not modify it.
func (p *Partition) Log() *replog.Log { return p.replica.Log() }

// LastIndex returns the index of the last entry.
func (p *Partition) LastIndex() uint64 { return p.Log().Last().Index }

// Index returns the index of the partition.
func (p *Partition) Index() int { return p.index }

// Primary returns this node's role as the primary, or nil.
func (p *Partition) Primary() *Primary { return p.primary }

// Repair returns the state of the replica's damage.
func (p *Partition) Repair() *repair.Partition { return p.repair }

// Commit returns the last index that is known to be committed.
func (p *Partition) Commit() uint64 { return p.replica.Commit() }

// Stored returns the last index that is in the log on this node's disk.
func (p *Partition) Stored() uint64 { return p.replica.Stored() }

// Incoming returns the newest state that storage has been told to write, which a lookup may already see. It is zero
// until the first such write of this process. The caller must not modify it.
func (p *Partition) Incoming() *format.AppliedState { return &p.incoming }

// addPartition creates the local replica of a partition, whose commit index is on disk. The caller must
// call Listener.ReplicaAdded.
func (n *Node) addPartition(index int, replica *replog.Replica, applied format.AppliedState) *Partition {
	p := &Partition{node: n, index: index, replica: replica, applied: applied, loggedCommit: replica.Commit()}
	p.tail = n.catchUpLog.NewTail(index, replica)
	p.repair = n.repairs.Add(index, p)
	p.compare = n.comparer.NewPartition(index, replica, p)
	n.partitions[index] = p
	p.Wake()
	return p
}

func (n *Node) addEmptyPartition(index int) *Partition {
	p := n.addPartition(index, replog.New(replog.Log{}, 0), format.AppliedState{})
	n.listener.ReplicaAdded(p, nil)
	return p
}

// ScheduleWork derives the next work from the partition's state: log writes, messages, applies and changes of the
// in-sync set. Call it after Primary.Propose. Node.Tick calls it for each primary that is awake.
func (p *Partition) ScheduleWork() {
	n := p.node
	p.Wake()
	p.updateRole()
	if p.primary != nil {
		p.primary.rounds.Update(!p.primary.open || p.primary.revoked || n.listener.AwaitsOwnLog(p))
	}
	p.scheduleLogWrite()
	p.updateUsage()
	p.compare.Continue()
	if !p.mayDelayApply() {
		p.scheduleApply()
	}
	if p.primary == nil {
		p.scheduleAck()
		return
	}
	p.primary.lag.Measure()
	for _, f := range p.primary.followers {
		p.scheduleAppend(f)
	}
	n.listener.PrimaryProgressed(p)
	if p.primary.revoked && n.Drained(p.index) {
		n.effects.StateChanged = true
	}
}
