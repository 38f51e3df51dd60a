package enginetest

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Topology returns version 1 of a cluster that has one partition with four buckets. Each node has an in-sync replica in
// session 1, and the first is the primary of epoch 1. The nodes must be sorted.
func Topology(nodes ...string) *topology.Topology {
	p := &topology.Partition{Epoch: 1, Primary: nodes[0]}
	t := &topology.Topology{
		Version: 1, Hash: ring.XXHash64.String(), InitialPartitions: 1, Buckets: 4,
		Partitions: []*topology.Partition{p},
	}
	for _, id := range nodes {
		t.Nodes = append(t.Nodes, &topology.Node{ID: id, State: topology.NodeActive})
		p.Replicas = append(p.Replicas, topology.Replica{Node: id, State: topology.ReplicaInSync, Session: 1})
	}
	return t
}

// View returns the view of the primary of Topology, whose followers are on the given nodes.
func View(followers ...string) replog.View {
	view := replog.View{Epoch: 1, Primary: true, Session: 1, MinInSync: 1}
	for _, node := range followers {
		view.Members = append(view.Members, replog.Member{Node: node, Session: 1, InSync: true})
	}
	return view
}

// NewPrimary returns a primary with the given view. It has committed entry 1, which is its epoch mark.
func NewPrimary(view replog.View) *replog.Replica {
	r := replog.New(replog.Log{}, 0)
	r.SetView(view)
	Commit(r)
	return r
}

// StoreLog puts the whole log on the replica's own disk.
func StoreLog(r *replog.Replica) {
	r.MarkWritten(r.Log().Last().Index)
	r.MarkStored()
}

// Acknowledge tells a primary that a follower has stored the log up to an index.
func Acknowledge(r *replog.Replica, f *replog.Follower, index uint64) {
	r.HandleAck(f, &replog.Ack{Epoch: r.Epoch(), Session: f.Session, Match: index})
}

// Commit has a primary and its required followers store the whole log.
func Commit(r *replog.Replica) {
	StoreLog(r)
	for _, f := range r.Followers() {
		if f.Required {
			Acknowledge(r, f, r.Log().Last().Index)
		}
	}
}
