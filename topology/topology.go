package topology

import (
	"slices"
	"strings"
)

// Topology describes a cluster at one version. It is immutable and safe for concurrent use.
//
// Successive versions share the nodes and partitions that did not change, so equal pointers imply equal contents.
// The JSON form that clients receive is [github.com/skshohagmiah/clusterkit/http/api.Document].
type Topology struct {
	// ClusterID is a random ID chosen at bootstrap. It is empty until then.
	ClusterID string
	// Version increases with each committed change. It is the Raft index of the last one, so it has gaps.
	Version uint64
	// ClusterVersion selects the formats that the nodes store and exchange. Only an operator raises it. It is unrelated
	// to Version.
	ClusterVersion int
	// Config is the cluster's configuration, with the current PartitionCount and ReplicationFactor.
	Config Config
	// Hash names the algorithm that maps keys to partitions. Package ring implements it.
	Hash string
	// Settings holds the settings that are in effect, including the defaults. Only HealAfter is zero unless it was
	// set, because its default depends on the node that has failed.
	Settings Settings
	// Nodes is sorted by ID.
	Nodes []*Node
	// Partitions has Config.PartitionCount elements, ordered by index.
	Partitions []*Partition
	// Pause is non-nil while healing and balancing are paused.
	Pause *Pause
	// Rebalance is the current or most recent rebalance. It is nil until the first move.
	Rebalance *Rebalance
	// Data is the application's custom data, sorted by key.
	Data []*Datum
}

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

// Active reports whether the node with the given ID exists and is active.
func (t *Topology) Active(id string) bool {
	n := t.Node(id)
	return n != nil && n.State == NodeActive
}

// Load is the number of replicas on a node, together with its weight.
type Load struct {
	// Replicas is the number of replicas, including the primaries.
	Replicas int `json:"replicas"`
	// Primaries is the number of partitions for which the node is the primary.
	Primaries int `json:"primaries"`
	// Weight is the value of Node.Weight.
	Weight int `json:"weight"`
}

// Loads returns the load of each active node, by node ID. It counts the replicas that take writes.
func (t *Topology) Loads() map[string]Load {
	loads := make(map[string]Load, len(t.Nodes))
	for _, n := range t.Nodes {
		if n.State == NodeActive {
			loads[n.ID] = Load{Weight: n.Weight}
		}
	}
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			load, active := loads[r.Node]
			if !active || !r.TakesWrites() {
				continue
			}
			load.Replicas++
			if r.Node == p.Primary {
				load.Primaries++
			}
			loads[r.Node] = load
		}
	}
	return loads
}

// Datum is one key-value pair of the custom data. It is immutable: callers must not modify Value.
type Datum struct {
	Key   string
	Value []byte
	// Version is the Raft index at which the value was set.
	Version uint64
}

// Datum returns the custom data with the given key, or nil if there is none. It takes O(log n) time.
func (t *Topology) Datum(key string) *Datum {
	i, found := slices.BinarySearchFunc(t.Data, key, func(d *Datum, key string) int {
		return strings.Compare(d.Key, key)
	})
	if !found {
		return nil
	}
	return t.Data[i]
}
