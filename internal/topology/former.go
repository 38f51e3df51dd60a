package topology

import (
	"cmp"
	"slices"
)

// MaxAbsentDisks is the maximum length of Topology.AbsentDisks. It only has to cover the nodes that may still return,
// and keeps a cluster that replaces its machines every day from growing its topology forever.
const MaxAbsentDisks = 64

// AbsentDisk lists the replicas that were unassigned while their node was down, so that they are still on its disk.
// It outlives the node's record, and is immutable.
//
// Suppose that node-1 is down for a day, and that node-4 replaces its replica of a partition. If node-1 returns and
// finds no assignment, it deletes the data, even if all the newer replicas have been lost by then. So the cluster
// assigns the replica to node-1 again when it returns, and unassigns it only after the others have responded.
type AbsentDisk struct {
	// UUID is the Node.UUID of the data directory.
	UUID string
	// Replicas is sorted by partition.
	Replicas []FormerReplica
}

// FormerReplica is one unassigned replica on an [AbsentDisk].
type FormerReplica struct {
	// Partition is the index of the partition.
	Partition int
	// The other fields describe the data that the [Replica] has left on the disk.
	Integrity Integrity `json:",omitempty"`
	Partial   bool      `json:",omitempty"`
	Emptied   bool      `json:",omitempty"`
}

// Former returns the record of r, a replica of the given partition, for the time in which it is unassigned.
func (r Replica) Former(partition int) FormerReplica {
	r.enter(ReplicaLearner)
	return FormerReplica{Partition: partition, Integrity: r.Integrity, Partial: r.Partial, Emptied: r.Emptied}
}

// Reassign returns the learner that f becomes when its node registers at the given Raft index.
func (f FormerReplica) Reassign(nodeID string, index uint64) Replica {
	return Replica{
		Node: nodeID, State: ReplicaLearner, Integrity: f.Integrity, Session: index,
		Partial: f.Partial, Emptied: f.Emptied,
	}
}

// FormerReplicas returns the unassigned replicas in the data directory with the given UUID, sorted by partition.
// The caller must not modify the result.
func (t *Topology) FormerReplicas(uuid string) []FormerReplica {
	i := slices.IndexFunc(t.AbsentDisks, func(disk AbsentDisk) bool { return disk.UUID == uuid })
	if i < 0 {
		return nil
	}
	return t.AbsentDisks[i].Replicas
}

// HasFormerReplica reports whether FormerReplicas includes the partition with the given index.
func (t *Topology) HasFormerReplica(uuid string, partition int) bool {
	_, found := slices.BinarySearchFunc(t.FormerReplicas(uuid), partition, func(r FormerReplica, partition int) int {
		return cmp.Compare(r.Partition, partition)
	})
	return found
}
