package topology

import (
	"fmt"
	"slices"
	"strings"
)

// MaxBuckets is the upper limit of Topology.Buckets.
const MaxBuckets = MaxPartitions

// maxClusterVersion is the upper limit of a cluster version. Raft entries and snapshots store it in one byte.
const maxClusterVersion = 255

// Topology is the committed state of a cluster at one version. It is immutable and safe for concurrent use.
//
// Successive versions share the nodes and partitions that did not change, so equal pointers imply equal contents.
// The JSON tags define the format of Raft snapshots.
type Topology struct {
	// ClusterID is a random ID chosen at bootstrap. It is empty until then.
	ClusterID string `json:"cluster_id"`
	// Config is the cluster's configuration, with the current PartitionCount and ReplicationFactor.
	Config Config `json:"config"`
	// Hash names the algorithm that maps keys to partitions.
	Hash string `json:"hash"`
	// InitialPartitions is the partition count at bootstrap. It never changes.
	InitialPartitions int `json:"initial_partitions,omitempty"`
	// Buckets is the number of groups in which tables store their keys. It is InitialPartitions times a power of two,
	// and at least the partition count. It never changes while a node declares [TableStore], so it limits the splits
	// of a cluster with tables. In a cluster without tables, a split beyond it raises it to the new partition count.
	Buckets int `json:"buckets,omitempty"`
	// Settings holds the settings that were set explicitly. See [Topology.EffectiveSettings].
	// Its ReplicationFactor is always 0, because Config holds the value.
	Settings Settings `json:"settings,omitzero"`
	// Version is the Raft index of the last entry that changed the topology.
	Version uint64 `json:"version"`
	// ClusterVersion selects the formats that the nodes store and exchange. Every node supports it. It starts at the
	// highest version of the bootstrap node, and only an operator raises it. It is unrelated to Version.
	ClusterVersion int `json:"cluster_version"`
	// Nodes is sorted by ID.
	Nodes []*Node `json:"nodes"`
	// UnseenMembers has the IDs of the initial members that have never registered, while the default minimum of
	// in-sync replicas depends on them. They count like members that are down. See [Topology.StillUnseenMembers].
	UnseenMembers []string `json:"unseen_members,omitempty"`
	// BootstrapNode is the last node that registered with options that bootstrap a cluster. It outlives the node's
	// record. The voters call its address, so that it cannot start a second cluster after it is reinstalled.
	BootstrapNode NodeAddress `json:"bootstrap_node,omitzero"`
	// Partitions has Config.PartitionCount elements, ordered by index.
	Partitions []*Partition `json:"partitions"`
	// PartitionBytes is the approximate size of one replica of each partition, by index. It is empty until a primary
	// has reported the size of its tables. The sizes are more accurate when a node is near a [Watermark].
	PartitionBytes []int64 `json:"partition_bytes,omitempty"`
	// AbsentDisks lists the unassigned replicas that are still on the disks of absent nodes, oldest disk first.
	AbsentDisks []AbsentDisk `json:"absent_disks,omitempty"`
	// Stragglers lists the failed processes whose jobs and locks may still be running, oldest first.
	Stragglers []Straggler `json:"stragglers,omitempty"`
	// Singletons has the home of each singleton that a node declares or a straggler may run, sorted by name.
	Singletons []Singleton `json:"singletons,omitempty"`
	// ForgottenSingletonEpoch is at least the highest token of every singleton that Singletons no longer lists.
	ForgottenSingletonEpoch uint64 `json:"forgotten_singleton_epoch,omitempty"`
	// Pause is non-nil while healing and balancing are paused.
	Pause *Pause `json:"pause,omitempty"`
	// ResumedAt is the Raft index at which the last pause ended. Node failures before this index cannot trigger
	// another mass-failure pause.
	ResumedAt uint64 `json:"resumed_at,omitempty"`
	// Splitting is non-nil while a split is in progress.
	Splitting *Splitting `json:"splitting,omitempty"`
	// SplitAt is the Raft index at which the last split completed. A Partition from an earlier version covers a
	// different set of keys than the current partition with the same index.
	SplitAt uint64 `json:"split_at,omitempty"`
	// Rebalance is the current or most recent rebalance. It is nil until the first move.
	Rebalance *Rebalance `json:"rebalance,omitempty"`
	// PrimariesFollowLoad reports whether the planner has moved primary roles because of their load, so that their
	// counts are uneven on purpose. The loads themselves are soft state on the leader.
	PrimariesFollowLoad bool `json:"primaries_follow_load,omitempty"`
	// Data is the application's custom data, sorted by key.
	Data []*Datum `json:"data,omitempty"`
	// Tables is the catalog of package replica, sorted by name.
	Tables []*Table `json:"tables,omitempty"`
	// DroppedTables has the last drop of each name, ordered by index. It keeps the newest MaxDroppedTables.
	DroppedTables []DroppedTable `json:"dropped_tables,omitempty"`
	// FieldsAddedAt is the Raft index of the last registration that gave a table a field which no member declared.
	// A writer with an older topology could erase that field.
	FieldsAddedAt uint64 `json:"fields_added_at,omitempty"`
	// Restore is the unfinished restore of tables, or nil. PublishedRestore is the ID of the last finished one.
	Restore          *Restore `json:"restore,omitempty"`
	PublishedRestore string   `json:"published_restore,omitempty"`
	// Offsets records where the fencing tokens began, at the bootstrap or the last restore.
	Offsets Offsets `json:"offsets,omitzero"`
	// Receipts has the results of the latest entries, oldest first. They let package fsm recognize a retry.
	Receipts []Receipt `json:"receipts"`
}

// Receipt records the result of an applied Raft entry that has an ID.
type Receipt struct {
	// ID is the value of fsm.Entry.ID.
	ID string
	// Index is the Raft index at which the entry was applied.
	Index uint64
	// Changed reports whether any command changed the topology.
	Changed bool
	// Failed is the fsm.OutcomeKind of the first command that failed. It is empty if none failed.
	Failed string `json:",omitempty"`
}

// NodeAddress is the ID of a node and the host:port of its cluster port.
type NodeAddress struct{ ID, RaftAddr string }

// Bootstrapped reports whether the cluster has been bootstrapped.
func (t *Topology) Bootstrapped() bool { return t.ClusterID != "" }

// Node returns the node with the given ID, or nil if there is none. It takes O(log n) time.
func (t *Topology) Node(id string) *Node {
	i, found := slices.BinarySearchFunc(t.Nodes, id, func(n *Node, id string) int { return strings.Compare(n.ID, id) })
	if !found {
		return nil
	}
	return t.Nodes[i]
}

// NodeByUUID returns the node with the given UUID, or nil if there is none. It takes O(n) time.
func (t *Topology) NodeByUUID(uuid string) *Node {
	i := slices.IndexFunc(t.Nodes, func(n *Node) bool { return n.UUID == uuid })
	if i < 0 {
		return nil
	}
	return t.Nodes[i]
}

// Active reports whether the node with the given ID exists and is active.
func (t *Topology) Active(id string) bool {
	n := t.Node(id)
	return n != nil && n.State == NodeActive
}

// ActiveNodes returns the active nodes in the order of Nodes. The caller owns the slice, but not the records.
func (t *Topology) ActiveNodes() []*Node {
	return slices.DeleteFunc(slices.Clone(t.Nodes), func(n *Node) bool { return n.State != NodeActive })
}

// HasReplicas reports whether the node has a replica of any partition.
func (t *Topology) HasReplicas(nodeID string) bool {
	return slices.ContainsFunc(t.Partitions, func(p *Partition) bool { return p.Replica(nodeID) != nil })
}

// HasLaggingReplica reports whether any partition has a replica in state ReplicaLagging. It takes O(replicas) time.
func (t *Topology) HasLaggingReplica() bool {
	return slices.ContainsFunc(t.Partitions, func(p *Partition) bool { return p.Lagging() > 0 })
}

// ReplicaCounts returns the number of primaries and the number of replicas on the node. The second number includes the
// primaries, and counts replicas in every state.
func (t *Topology) ReplicaCounts(nodeID string) (primaries, replicas int) {
	for _, p := range t.Partitions {
		if p.Replica(nodeID) != nil {
			replicas++
		}
		if p.Primary == nodeID {
			primaries++
		}
	}
	return primaries, replicas
}

// DataNodeCount returns the number of nodes that [Node.CanKeepReplicas].
func (t *Topology) DataNodeCount() int {
	return CountFunc(t.Nodes, (*Node).CanKeepReplicas)
}

// ActiveInSync returns the number of in-sync replicas of p that are on active nodes.
func (t *Topology) ActiveInSync(p *Partition) int {
	return CountFunc(p.Replicas, func(r Replica) bool { return r.State == ReplicaInSync && t.Active(r.Node) })
}

// Sources returns the nodes from which the target node can copy p: the other active nodes with an in-sync replica.
// The primary comes first. The result is empty if there is no such node.
func (t *Topology) Sources(p *Partition, target string) []*Node {
	var sources []*Node
	for _, r := range p.Replicas {
		if r.State != ReplicaInSync || r.Node == target || !t.Active(r.Node) {
			continue
		}
		i := len(sources)
		if r.Node == p.Primary {
			i = 0
		}
		sources = slices.Insert(sources, i, t.Node(r.Node))
	}
	return sources
}

// WriteTargets returns the nodes to which the primary of p must replicate its writes: the other active nodes whose
// replica is in-sync, lagging or a learner.
func (t *Topology) WriteTargets(p *Partition) []Node {
	var targets []Node
	for _, r := range p.Replicas {
		if r.Node != p.Primary && r.TakesWrites() && t.Active(r.Node) {
			targets = append(targets, *t.Node(r.Node))
		}
	}
	return targets
}

// Unconfirmed returns a copy of t in which the state of every node and partition is unknown.
//
// A restarted node shows this copy of its stored topology until a quorum confirms the current one. The copy still
// lists the members and their replicas. It is for display only: do not plan or commit changes based on it.
func (t *Topology) Unconfirmed() *Topology {
	result := *t
	result.Nodes = slices.Clone(t.Nodes)
	for i, n := range result.Nodes {
		clone := *n
		clone.State = NodeUnknown
		clone.Reason = ""
		result.Nodes[i] = &clone
	}
	result.Partitions = slices.Clone(t.Partitions)
	for i, p := range result.Partitions {
		clone := *p
		clone.unconfirmed = true
		result.Partitions[i] = &clone
	}
	return &result
}

// CountFunc returns the number of items for which match returns true.
func CountFunc[T any](items []T, match func(T) bool) int {
	n := 0
	for _, item := range items {
		if match(item) {
			n++
		}
	}
	return n
}

// HighestClusterVersion returns the highest cluster version that every node supports, including the nodes that are
// down. An operator can raise ClusterVersion up to it. Without nodes, the result is ClusterVersion.
func (t *Topology) HighestClusterVersion() int {
	if len(t.Nodes) == 0 {
		return t.ClusterVersion
	}
	highest := maxClusterVersion
	for _, n := range t.Nodes {
		highest = min(highest, max(n.MaxClusterVersion, t.ClusterVersion))
	}
	return highest
}

// Offsets keep the fencing tokens of a new or restored cluster above those of the clusters that it replaces. Only the
// library changes them, and they never decrease.
type Offsets struct {
	// Epoch is the epoch that the bootstrap or the last restore gave to all partitions.
	Epoch uint64 `json:"epoch,omitempty"`
	// Revision is the table revision at which Epoch starts. Later epochs start above it.
	Revision uint64 `json:"revision"`
}

// PrimariesOf returns the IDs of the primaries that replicate to the matching followers, by the follower's node ID.
func (t *Topology) PrimariesOf(matches func(*Replica) bool) map[string][]string {
	primaries := make(map[string][]string)
	for _, p := range t.Partitions {
		for i := range p.Replicas {
			r := &p.Replicas[i]
			if matches(r) && p.Primary != "" && p.Primary != r.Node && !slices.Contains(primaries[r.Node], p.Primary) {
				primaries[r.Node] = append(primaries[r.Node], p.Primary)
			}
		}
	}
	return primaries
}

// FindPartition returns the partition with an ID, or ErrNotFound.
func (t *Topology) FindPartition(id string) (*Partition, error) {
	if i := slices.IndexFunc(t.Partitions, func(p *Partition) bool { return p.ID == id }); i >= 0 {
		return t.Partitions[i], nil
	}
	return nil, fmt.Errorf("%w: there is no partition %.40q: use partition-0 to partition-%d",
		ErrNotFound, id, len(t.Partitions)-1)
}
