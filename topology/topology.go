package topology

import (
	"slices"
	"strings"
)

// MaxPartitions bounds Config.PartitionCount: the largest map the planner and
// the wire forms are measured for.
const MaxPartitions = 65536

// MaxReplicationFactor bounds Config.ReplicationFactor.
const MaxReplicationFactor = 16

// Config is what a cluster is founded as. Of it, Configure changes ReplicationFactor,
// and Split PartitionCount.
type Config struct {
	// ClusterName names the cluster for people; nodes with another name are
	// refused. Default "clusterkit-cluster".
	ClusterName string
	// PartitionCount is the number of partitions, 1 to 65,536. Default 16.
	PartitionCount int
	// ReplicationFactor is the wanted number of replicas of each partition,
	// 1 to 16. Default 3. With fewer live nodes the cluster is degraded, not
	// in error.
	ReplicationFactor int
	// AllowUncleanPromotion lets a replica that is not in-sync (a leaving one
	// before a learner) become primary when every in-sync replica of a
	// partition is on a node that is down or wiped. Acknowledged writes may be
	// lost: off by default.
	AllowUncleanPromotion bool
}

// Topology is the whole committed state at one version: an immutable value.
// Partitions and nodes that a commit did not touch are shared with the version
// before it, so that comparing pointers finds what changed. Its tags name fields in the log,
// for ever; the form for everybody is Document.
type Topology struct {
	// ClusterID was made at random when the cluster was founded; "" before.
	ClusterID string `json:"cluster_id"`
	// Config is what the cluster was founded as, with the present
	// PartitionCount and ReplicationFactor. Hash names the algorithm that maps keys to partitions.
	Config Config `json:"config"`
	Hash   string `json:"hash"`
	// Settings are what operators have changed since, by Configure.
	Settings Settings `json:"settings,omitzero"`
	// Version is the Raft index of the last entry that changed anything.
	Version uint64 `json:"version"`
	// Nodes are sorted by ID.
	Nodes []*Node `json:"nodes"`
	// Partitions has PartitionCount elements in the order of their index.
	Partitions []*Partition `json:"partitions"`
	// Pause is the pause of healing and balancing, or nil; Resumed is the
	// index at which the last one ended: failures from before it count for no
	// new one.
	Pause   *Pause `json:"pause,omitempty"`
	Resumed uint64 `json:"resumed,omitempty"`
	// Splitting is the split of all partitions that is under way, or nil; SplitAt is the
	// index at which the last one ended. A Partition of an earlier version is another
	// slice of the key space.
	Splitting *Splitting `json:"splitting,omitempty"`
	SplitAt   uint64     `json:"split_at,omitempty"`
	// Rebalance is the last period of moves, or nil.
	Rebalance *Rebalance `json:"rebalance,omitempty"`
	// Data is the replicated metadata, sorted by key.
	Data []*Datum `json:"data,omitempty"`

	receipts []Receipt // of the last entries, oldest first; never written again
}

// Founded reports whether the cluster has been founded.
func (t *Topology) Founded() bool { return t.ClusterID != "" }

// Node returns the node with the given ID, or nil. O(log n).
func (t *Topology) Node(id string) *Node {
	if i, ok := t.findNode(id); ok {
		return t.Nodes[i]
	}
	return nil
}

func (t *Topology) findNode(id string) (int, bool) {
	return slices.BinarySearchFunc(t.Nodes, id, func(n *Node, id string) int { return strings.Compare(n.ID, id) })
}

// NodeByUUID returns the node with the given UUID, or nil. O(n).
func (t *Topology) NodeByUUID(uuid string) *Node {
	if i := slices.IndexFunc(t.Nodes, func(n *Node) bool { return n.UUID == uuid }); i >= 0 {
		return t.Nodes[i]
	}
	return nil
}

// Active reports whether the node exists and is active.
func (t *Topology) Active(id string) bool {
	n := t.Node(id)
	return n != nil && n.State == NodeActive
}

// Holds reports whether the node has a replica of any partition.
func (t *Topology) Holds(node string) bool {
	return slices.ContainsFunc(t.Partitions, func(p *Partition) bool { return p.Replica(node) != nil })
}

// Held counts the partitions that the node leads, and those of which it has a replica in
// whatever state.
func (t *Topology) Held(node string) (primaries, replicas int) {
	for _, p := range t.Partitions {
		if p.Replica(node) != nil {
			replicas++
		}
		if p.Primary == node {
			primaries++
		}
	}
	return primaries, replicas
}

// Staying counts the nodes that are active and not on their way out.
func (t *Topology) Staying() int {
	return count(t.Nodes, (*Node).Staying)
}

// Live counts the in-sync replicas of the partition that are on active nodes.
func (t *Topology) Live(p *Partition) int {
	return count(p.Replicas, func(r Replica) bool { return r.State == ReplicaInSync && t.Active(r.Node) })
}

// Sources returns the active nodes that a replica of the partition on the
// given node can copy from: in-sync ones, the primary first. It is empty when
// nobody else holds the data.
func (t *Topology) Sources(p *Partition, target string) []*Node {
	var out []*Node
	for _, r := range p.Replicas {
		if r.State != ReplicaInSync || r.Node == target || !t.Active(r.Node) {
			continue
		}
		at := len(out)
		if r.Node == p.Primary {
			at = 0
		}
		out = slices.Insert(out, at, t.Node(r.Node))
	}
	return out
}

// Receives reports whether the partition's writes must reach the node.
func (t *Topology) Receives(p *Partition, node string) bool {
	r := p.Replica(node)
	return r != nil && r.TakesWrites() && t.Active(node)
}

// Receivers returns the active nodes that the partition's writes must reach beside its primary:
// replicas that are in-sync, and those that copy.
func (t *Topology) Receivers(p *Partition) []Node {
	var out []Node
	for _, r := range p.Replicas {
		if r.Node != p.Primary && t.Receives(p, r.Node) {
			out = append(out, *t.Node(r.Node))
		}
	}
	return out
}

// Unconfirmed returns what a node that has just started may say of the topology on its
// disk: who belonged to the cluster and held what, and not who lives. For people and
// clients alone: nothing is planned or committed by it.
func (t *Topology) Unconfirmed() *Topology {
	out := *t
	out.Nodes, out.Partitions = slices.Clone(t.Nodes), slices.Clone(t.Partitions)
	for i, n := range out.Nodes {
		w := *n
		w.State, w.Reason = NodeUnknown, ""
		out.Nodes[i] = &w
	}
	for i, p := range out.Partitions {
		w := *p
		w.unconfirmed = true
		out.Partitions[i] = &w
	}
	return &out
}
