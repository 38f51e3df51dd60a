package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// RecoveryGap is the amount that disaster recovery adds to every epoch. The version grows by a multiple of it. The lost
// majority may have committed entries that the survivor never received. The gap exceeds any plausible number of them.
const RecoveryGap = 1 << 32

// Recover returns the topology with which a cluster restarts after it has permanently lost its quorum. It does not
// modify t. index is the Raft index of the result, and must be greater than t.Version. timestamp is the current Unix
// time in milliseconds. survivors has the UUIDs of the kept nodes. The others are marked as abandoned.
//
// Recover marks all nodes as down in one step, as FailNodes does. No partition then has a primary that could accept
// writes, so in-sync replicas stay in-sync. Each surviving node registers when it starts. The epoch of every placed
// partition increases by RecoveryGap, so the recovered cluster never reuses a fencing token that the lost majority
// issued.
//
// No survivor can prove that it has every write, so each partition with data reports a possible loss. It does so when
// it resumes, because no node runs now that could call OnEvent.
func Recover(t *topology.Topology, index uint64, timestamp int64, survivors []string) *topology.Topology {
	d := newDraft(t, index, timestamp)
	var failures []FailNode
	for _, n := range t.ActiveNodes() {
		failures = append(failures, FailNode{Node: n.ID, Reason: topology.DownStopped})
	}
	d.failNodes(failures)
	for _, n := range d.next.Nodes {
		d.mutableNode(n).Abandoned = !slices.Contains(survivors, n.UUID)
	}
	if d.next.Splitting != nil {
		d.abortSplitIfBlocked()
	}
	for i, p := range d.next.Partitions {
		if p.Epoch > 0 {
			p = d.mutablePartition(i)
			p.Epoch += RecoveryGap
			p.Recovered = !d.next.IsStateless(p)
		}
	}
	d.next.Version = index
	return d.finish()
}

// endRecovery records the possible loss of a partition that gets its first primary after a disaster recovery, unless
// this entry has recorded one already. Its absentees still report, which may name a disk.
func (d *draft) endRecovery(p *topology.Partition) {
	if p.Recovered && p.LossIndex != d.index {
		p.Losses++
		p.LossIndex = d.index
	}
	p.Recovered = false
}
