package topology

import "slices"

// HasDamage reports whether any replica of the partition is damaged.
func (p *Partition) HasDamage() bool {
	return slices.ContainsFunc(p.Replicas, func(r Replica) bool { return r.Damaged() })
}

// NoIntactReplica reports whether the partition has a damaged replica, and no in-sync replica without damage.
// Some of its keys may then be unreadable.
func (p *Partition) NoIntactReplica() bool {
	return p.HasDamage() && !slices.ContainsFunc(p.Replicas, func(r Replica) bool { return r.Intact() })
}

// NoIntactData is NoIntactReplica without regard to state machines.
func (p *Partition) NoIntactData() bool {
	return slices.ContainsFunc(p.Replicas, func(r Replica) bool { return r.HasBadData() }) &&
		!slices.ContainsFunc(p.Replicas, func(r Replica) bool { return r.State == ReplicaInSync && !r.HasBadData() })
}
