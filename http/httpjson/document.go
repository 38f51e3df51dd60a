package httpjson

import (
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// NewDocument returns the public form of a topology. encoding names the way in which the hash of a key is converted to
// an integer; package ring defines the names.
func NewDocument(t *topology.Topology, encoding string) api.Document {
	d := api.Document{
		Format: api.DocumentFormat,
		Cluster: api.ClusterDocument{
			ID: t.ClusterID, Name: t.Config.ClusterName, Version: t.Version,
			Nodes: make([]api.NodeDocument, len(t.Nodes)),
			PartitionMap: api.PartitionMapDocument{
				Partitions: make(map[string]api.PartitionDocument, len(t.Partitions)),
			},
			Config: api.ConfigDocument{
				ClusterName: t.Config.ClusterName, PartitionCount: t.Config.PartitionCount,
				ReplicationFactor: t.Config.ReplicationFactor,
			},
		},
		HashConfig: api.HashDocument{
			Algorithm: t.Hash, Encoding: encoding, Modulo: t.Config.PartitionCount, Format: "partition-%d",
		},
	}
	for i, n := range t.Nodes {
		d.Cluster.Nodes[i] = NewNodeDocument(n)
	}
	for _, p := range t.Partitions {
		d.Cluster.PartitionMap.Partitions[p.ID] = NewPartitionDocument(p, t.Config.ReplicationFactor)
	}
	return d
}

// NewNodeDocument returns the public form of a node. It shares n.Services, which callers must not modify.
func NewNodeDocument(n *topology.Node) api.NodeDocument {
	services := n.Services
	if services == nil {
		services = map[string]string{}
	}
	return api.NodeDocument{
		ID: n.ID, Name: n.Name, IP: n.IP, Status: n.State.String(), Services: services, Zone: n.Zone, Weight: n.Weight,
		Incarnation: n.Incarnation, Failed: n.State == topology.NodeDown && n.Reason != topology.DownStopped,
	}
}

// NewPartitionDocument returns the public form of a partition in a cluster with the given replication factor.
func NewPartitionDocument(p *topology.Partition, replicationFactor int) api.PartitionDocument {
	d := api.PartitionDocument{
		ID: p.ID, PrimaryNode: p.Primary, ReplicaNodes: []string{}, Epoch: p.Epoch,
		State: string(p.State(replicationFactor)),
	}
	for _, r := range p.Replicas {
		switch {
		case r.Node == p.Primary: // already listed as PrimaryNode
		case r.State == topology.ReplicaInSync:
			d.ReplicaNodes = append(d.ReplicaNodes, r.Node)
		case r.State == topology.ReplicaLearner:
			d.Learners = append(d.Learners, r.Node)
		case r.State == topology.ReplicaOut:
			d.Out = append(d.Out, r.Node)
		case r.State == topology.ReplicaLagging:
			d.Lagging = append(d.Lagging, r.Node)
		}
	}
	return d
}
