package topology

import "slices"

// Partition is one shard of the key space. A Partition inside a Topology is immutable and shared between versions.
type Partition struct {
	// ID is "partition-<Index>".
	ID string
	// Index is in the range [0, Config.PartitionCount).
	Index int
	// Epoch is the partition's fencing token. It increases whenever the primary or the primary's incarnation changes,
	// so each epoch has exactly one primary process. Epoch is 0 until the partition is first placed. A restore or a
	// disaster recovery raises it above 2^32, so store all 64 bits.
	Epoch uint64
	// Primary is the ID of the primary's node, or "" while the partition is offline or unplaced. The primary is
	// always an in-sync replica on an active node.
	Primary string
	// PrimaryIncarnation is the Node.Incarnation of the primary, or 0 if there is no primary.
	PrimaryIncarnation uint64
	// FormerPrimary is the ID of the last primary's node while a failover waits for the positions of the followers,
	// and otherwise "". Primary is empty in that time, and an in-sync replica is ready to take over.
	FormerPrimary string `json:",omitempty"`
	// HandoverReason is the reason of the move that has started the current epoch, or "" if something else has, such as
	// a failover. A node can apply all stages of a quick move together, and still has to show why the role has moved.
	HandoverReason MoveReason `json:",omitempty"`
	// Replicas includes the primary and is sorted by node ID.
	Replicas []Replica
	// Move is the move in progress, or nil. A partition has at most one move at a time.
	Move *Move
	// ReachedThreeReplicas raises the default of [Topology.MinInSyncReplicas] to 2. The child of a split inherits it.
	// A cluster that bootstraps from three or more initial members starts with it.
	ReachedThreeReplicas bool `json:",omitempty"`
	// Lost reports whether the partition has lost every in-sync replica, and either they were volatile or an operator
	// has accepted the loss. It then resumes from the newest remaining replica, or empty if there is none.
	Lost bool `json:",omitempty"`
	// Recovered reports whether a disaster recovery has taken the partition offline, and it has not resumed since.
	// The lost nodes may have moved its replicas or written without them, so Losses increases when it resumes.
	Recovered bool `json:",omitempty"`
	// Losses counts possible data losses: the times that a partition with data resumed without an in-sync replica or
	// after a disaster recovery, that a replica returned with committed writes that the partition lacks, or that an
	// operator accepted the loss of damaged keys.
	Losses uint64 `json:",omitempty"`
	// LossIndex is the Raft index at which Losses last increased, or 0.
	LossIndex uint64 `json:",omitempty"`
	// LossEpoch is the last epoch that began with an accepted loss, or 0. A state machine of which no replica has a
	// state starts again in it.
	LossEpoch uint64 `json:",omitempty"`
	// Absentees lists the replicas that have missed an election, oldest first. It has at most 16 elements.
	Absentees []Absentee `json:",omitempty"`
	// DiscardEpoch is the epoch that began when an operator last accepted the loss of damaged keys, or 0. A replica
	// with tables from an earlier epoch must copy them again, because the log does not describe the loss.
	DiscardEpoch uint64 `json:",omitempty"`
	// PreviousDiscardEpoch is the DiscardEpoch before that one, or 0.
	PreviousDiscardEpoch uint64 `json:",omitempty"`
	// Mismatch reports whether a scrub has found that the replicas' tables differ, and that no majority agrees. All
	// replicas keep their data and keep serving. The next complete comparison that finds them equal clears the flag.
	Mismatch bool `json:",omitempty"`
	// Version is the Raft index of the last change to this partition.
	Version uint64

	unconfirmed bool // set by Topology.Unconfirmed
}

// Replica returns the partition's replica on the node, or nil if there is none. The result points into p.Replicas.
func (p *Partition) Replica(nodeID string) *Replica {
	for i := range p.Replicas {
		if p.Replicas[i].Node == nodeID {
			return &p.Replicas[i]
		}
	}
	return nil
}

// PinnedPrimary returns the replica that has PinPrimary, or nil if there is none. It need not be the primary now.
// The result points into p.Replicas.
func (p *Partition) PinnedPrimary() *Replica {
	for i := range p.Replicas {
		if p.Replicas[i].Pin == PinPrimary {
			return &p.Replicas[i]
		}
	}
	return nil
}

// InSync returns the number of in-sync replicas, including those on nodes that are down.
func (p *Partition) InSync() int {
	return CountFunc(p.Replicas, func(r Replica) bool { return r.State == ReplicaInSync })
}

// Lagging returns the number of replicas in state ReplicaLagging.
func (p *Partition) Lagging() int {
	return CountFunc(p.Replicas, func(r Replica) bool { return r.State == ReplicaLagging })
}

// Serving returns the ID of the node that may act as the primary now. It returns "" if the partition has no primary,
// or if a move has revoked the primary.
func (p *Partition) Serving() string {
	if p.Move.HasRevoked() {
		return ""
	}
	return p.Primary
}

// State returns the health of the partition in a cluster with the given replication factor.
func (p *Partition) State(replicationFactor int) PartitionState {
	switch {
	case p.unconfirmed:
		return StateUnknown
	case p.Epoch == 0:
		return StateUnplaced
	case p.Primary == "":
		return StateOffline
	case p.Move != nil:
		return StateMoving
	case p.InSync() < replicationFactor:
		return StateDegraded
	}
	return StateHealthy
}

// Splitting describes a split in progress. A split doubles the number of partitions: with n partitions, partition i
// becomes partitions i and i+n, on the same nodes. The split completes when every primary has stopped writing.
type Splitting struct {
	// Session is the Raft index at which the split started.
	Session uint64
	// Remaining is the number of partitions whose primary has yet to end its jobs, and then its writes.
	Remaining int
}

// IsSplitOf reports whether zero or more splits turn count partitions into c.PartitionCount partitions.
func (c Config) IsSplitOf(count int) bool { return isDoublingOf(c.PartitionCount, count) }

// isDoublingOf reports whether n is count times a power of two. count must not be negative.
func isDoublingOf(n, count int) bool {
	for n > count && n%2 == 0 {
		n /= 2
	}
	return n == count
}

// CopyingNodes returns the IDs of the nodes that a copy may keep busy, which are all replicas of its partition. The
// primary sends the data, any replica may send the state of a machine, and the source of a move deletes its data.
func (t *Topology) CopyingNodes() map[string]bool {
	copying := make(map[string]bool)
	receives := func(r Replica) bool {
		return r.State == ReplicaLearner && t.Active(r.Node) && !r.waitsOnlyForMachine()
	}
	for _, p := range t.Partitions {
		if slices.ContainsFunc(p.Replicas, receives) {
			for _, r := range p.Replicas {
				copying[r.Node] = true
			}
		}
	}
	return copying
}
