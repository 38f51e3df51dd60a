package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// Apply applies the entry that was committed at the given Raft index. It returns the next topology and the outcome of
// each command, and does not modify t. It returns t itself if nothing changes and the entry has no ID.
//
// Apply deduplicates entries by ID. If the ID is among the last 256 that were applied, the entry has no effect, and
// [FindReceipt] returns its original result. The checks in the commands are not enough for that: a retried FailNode
// would succeed again if the same incarnation had registered again in between.
//
// Apply copies the slice of partition pointers at most once, plus each node and partition that the commands change.
func Apply(t *topology.Topology, index uint64, e Entry) (*topology.Topology, []Outcome) {
	if t.ClusterVersion == version.MigratedCluster && !e.isVersion11 {
		t = Migrate(t)
		t.Version = index
	}
	outcomes := make([]Outcome, len(e.Commands))
	if receipt, ok := FindReceipt(t, e.ID); ok && e.ID != "" {
		reason := fmt.Sprintf("the entry was already applied at index %d", receipt.Index)
		for i := range outcomes {
			outcomes[i] = Outcome{Kind: OutcomeKind(receipt.Failed), Reason: reason}
		}
		return t, outcomes
	}

	d := newDraft(t, index, e.At)
	receipt := topology.Receipt{ID: e.ID, Index: index}
	for i, c := range e.Commands {
		outcome := d.applyCommand(c)
		outcomes[i] = outcome
		if receipt.Failed == "" && outcome.Kind.Err() != nil {
			receipt.Failed = string(outcome.Kind)
		}
		receipt.Changed = receipt.Changed || outcome.Changed()
	}
	if !receipt.Changed && e.ID == "" {
		return t, outcomes
	}
	if receipt.Changed {
		d.completeEntry()
	}
	if e.ID != "" {
		appendReceipt(&d.next, receipt)
	}
	return d.finish(), outcomes
}

// draft is the next topology while an entry is being applied. It uses copy-on-write, so the published topology that
// it started from never changes.
type draft struct {
	index     uint64             // Raft index of the entry
	timestamp int64              // Entry.At
	base      *topology.Topology // the previous version; read-only
	next      topology.Topology

	nodesCloned         bool           // whether next.Nodes is a private slice
	partitionsCloned    bool           // whether next.Partitions is a private slice
	cachedPrimaryCounts map[string]int // nil until primaryCounts is first called
}

func newDraft(t *topology.Topology, index uint64, timestamp int64) *draft {
	return &draft{index: index, timestamp: timestamp, base: t, next: *t}
}

// applyCommand applies one command, and aborts a split that the command has blocked.
func (d *draft) applyCommand(c Command) Outcome {
	outcome := c.apply(d)
	// An Ack cannot block a split. Skipping the check avoids a scan of all partitions for each Ack.
	_, isAck := c.(Ack)
	if outcome.Changed() && d.next.Splitting != nil && !isAck {
		d.abortSplitIfBlocked()
	}
	return outcome
}

// completeEntry applies the rules that depend on the result of a whole entry. No node sees the states between its
// commands, so those states enable no store and clear no mark.
func (d *draft) completeEntry() {
	d.completeEnabledTables()
	d.forgetUndeclaredSingletons()
	d.next.UnseenMembers = d.next.StillUnseenMembers()
	d.completePartitions()
	if d.next.Splitting != nil && d.affectsAllPartitions() { // A store that is down may have left the in-sync sets.
		d.abortSplitIfBlocked()
	}
	for _, n := range d.next.SettledNewcomers() {
		d.mutableNode(n).Newcomer = false
	}
	d.next.Version = d.index
}

// affectsAllPartitions reports whether the entry has changed something on which the rules of any partition depend.
func (d *draft) affectsAllPartitions() bool {
	return d.nodesCloned || d.next.Settings != d.base.Settings || d.next.Config != d.base.Config ||
		len(d.next.UnseenMembers) != len(d.base.UnseenMembers)
}

// completePartitions applies the rules for the flags of replicas. It skips the partitions that the entry cannot
// have affected.
func (d *draft) completePartitions() {
	affectsAll := d.affectsAllPartitions()
	if !affectsAll && !d.partitionsCloned {
		return
	}
	hasTables := d.next.HasTables() // It reads all nodes, which is too slow to repeat for each partition.
	for i, p := range d.next.Partitions {
		if affectsAll || p != d.base.Partitions[i] {
			if reached := d.next.HasReachedThreeReplicas(p); reached != p.ReachedThreeReplicas {
				d.mutablePartition(i).ReachedThreeReplicas = reached
			}
			d.takeOutDownStores(i)
			d.clearFallingBehindIfCopyEnded(i)
			d.demoteDamagedReplicas(i)
			d.markPartialCopies(i)
			d.markUpToDateReplicas(i, hasTables)
			if d.readmitReplicas(i) {
				d.markUpToDateReplicas(i, hasTables) // The others miss writes from now on, if those have resumed.
			}
			d.forgetComparedPositions(i)
		}
	}
}

// finish returns the new topology. It returns a copy, because a pointer into the draft would keep d.base reachable,
// and with it every earlier version.
func (d *draft) finish() *topology.Topology {
	next := d.next
	return &next
}

// lookupPartition returns partition i for reading. It returns false if i is out of range.
func (d *draft) lookupPartition(i int) (*topology.Partition, bool) {
	if i < 0 || i >= len(d.next.Partitions) {
		return nil, false
	}
	return d.next.Partitions[i], true
}

// mutablePartition returns a private copy of partition i, and sets its version to the index of the entry.
func (d *draft) mutablePartition(i int) *topology.Partition {
	if !d.partitionsCloned {
		d.next.Partitions = slices.Clone(d.next.Partitions)
		d.partitionsCloned = true
	}
	if i < len(d.base.Partitions) && d.next.Partitions[i] == d.base.Partitions[i] {
		clone := *d.next.Partitions[i]
		clone.Replicas = slices.Clone(clone.Replicas)
		if clone.Move != nil {
			move := *clone.Move
			clone.Move = &move
		}
		d.next.Partitions[i] = &clone
	}
	p := d.next.Partitions[i]
	p.Version = d.index
	return p
}

// mutableNode replaces n with a shallow copy, and returns the copy.
func (d *draft) mutableNode(n *topology.Node) *topology.Node {
	clone := *n
	d.putNode(&clone)
	return &clone
}

// putNode inserts n, or replaces the node with the same ID.
func (d *draft) putNode(n *topology.Node) {
	d.cloneNodes()
	i, found := slices.BinarySearchFunc(d.next.Nodes, n.ID, func(other *topology.Node, id string) int {
		return strings.Compare(other.ID, id)
	})
	if found {
		d.next.Nodes[i] = n
	} else {
		d.next.Nodes = slices.Insert(d.next.Nodes, i, n)
	}
}

// cloneNodes makes d.next.Nodes safe to modify.
func (d *draft) cloneNodes() {
	if !d.nodesCloned {
		d.next.Nodes = slices.Clone(d.next.Nodes)
		d.nodesCloned = true
	}
}

// initialMembersVersion is the first cluster version in which the initial members raise the minimum for writes.
const initialMembersVersion = 14

func (c Bootstrap) apply(d *draft) Outcome {
	if d.next.Bootstrapped() {
		return unchanged("the cluster is already bootstrapped")
	}
	if err := c.Validate(); err != nil {
		return invalid(err.Error())
	}
	d.next.ClusterID = c.ClusterID
	d.next.ClusterVersion = orFirstVersion(c.ClusterVersion)
	d.next.Config = c.Config
	d.next.Config.Buckets = 0
	d.next.InitialPartitions = c.Config.PartitionCount
	d.next.Buckets = cmp.Or(c.Config.Buckets, DefaultBuckets(c.Config.PartitionCount))
	d.next.Hash = c.Hash
	if d.next.ClusterVersion >= initialMembersVersion {
		d.next.UnseenMembers = c.Members
	}
	needsTwo := len(d.next.StillUnseenMembers()) > 0
	d.next.Partitions = make([]*topology.Partition, c.Config.PartitionCount)
	for i := range d.next.Partitions {
		d.next.Partitions[i] = &topology.Partition{
			ID: topology.PartitionID(i), Index: i, Version: d.index, ReachedThreeReplicas: needsTwo,
		}
	}
	if c.TokensAt != 0 {
		d.raiseTokens(c.TokensAt, 0)
	}
	return changed()
}

func (c Place) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	if !ok {
		return notFound("partition")
	}
	if len(p.Replicas) != 0 {
		return unchanged("the partition is already placed")
	}
	if !Placeable(&d.next, p) {
		return invalid("every replica is lost: accept the loss with PromoteReplica, or RemoveNode with Force")
	}
	if len(c.Replicas) == 0 || len(c.Replicas) > topology.MaxReplicationFactor {
		return invalid("invalid number of replicas: use 1 to 16")
	}
	for i, id := range c.Replicas {
		if !d.next.Active(id) {
			return conflict("node " + id + " is not active")
		}
		if d.next.Node(id).ForwardOnly {
			return conflict(reasonForwardOnly(id))
		}
		if slices.Contains(c.Replicas[:i], id) {
			return invalid("node " + id + " is listed twice")
		}
	}

	p = d.mutablePartition(c.Partition)
	p.Lost = false
	if p.Epoch > 0 { // The partition was placed before, and now restarts empty.
		d.recordLoss(p)
		d.clearSize(c.Partition)
	}
	for i, id := range c.Replicas {
		r := d.newLearner(id, c.Replicas[0])
		if i == 0 {
			d.advanceReplica(&r, topology.EventCaughtUp)
		}
		addReplica(p, r)
	}
	d.setPrimary(p, c.Replicas[0])
	if p.LossIndex == d.index {
		p.LossEpoch = p.Epoch
	}
	return changed()
}

// newLearner returns a replica that has yet to copy everything from the primary.
func (d *draft) newLearner(nodeID, primary string) topology.Replica {
	return topology.Replica{
		Node: nodeID, State: topology.ReplicaLearner, Session: d.index, Emptied: d.next.Node(primary).HasOwnStore(),
	}
}

// addReplica inserts r into p.Replicas in sorted order.
func addReplica(p *topology.Partition, r topology.Replica) {
	i, _ := slices.BinarySearchFunc(p.Replicas, r.Node, func(other topology.Replica, id string) int {
		return strings.Compare(other.Node, id)
	})
	p.Replicas = slices.Insert(p.Replicas, i, r)
}

// deleteReplica removes the node's replica from p, if there is one. Use removeReplica if its data may still exist.
func deleteReplica(p *topology.Partition, nodeID string) {
	p.Replicas = slices.DeleteFunc(p.Replicas, func(r topology.Replica) bool { return r.Node == nodeID })
}
