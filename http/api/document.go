// Package api defines the JSON documents of a node's HTTP API: the topology ([Document]) and the settings
// ([SettingsDocument]). A Go program can decode responses into them without linking the server. Package
// replica/tableapi has the documents of tables, and http/openapi.yaml lists the endpoints.
package api

import (
	"cmp"
	"encoding/json"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// DocumentFormat is the value of Document.Format in this release. A new field does not change it. It increases only if
// a client that does not know the change would route requests wrongly.
const DocumentFormat = 1

// Document is the public JSON form of a topology. GET /cluster serves it, and clients route requests by it. The format
// is stable; testdata/cluster.json is an example.
type Document struct {
	// Format is the version of the document. A client must refuse a version that it does not know. A document without
	// the field has version 1.
	Format     int             `json:"format"`
	Cluster    ClusterDocument `json:"cluster"`
	HashConfig HashDocument    `json:"hash_config"`
}

// UnmarshalJSON implements json.Unmarshaler. It refuses a document whose Format is not DocumentFormat, with an error
// that has both versions and matches client.ErrIncompatible.
func (d *Document) UnmarshalJSON(data []byte) error {
	type document Document // without this method
	err := json.Unmarshal(data, (*document)(d))
	if d.Cluster.ID == "" {
		return err // The JSON is from some other server, so its format number means nothing.
	}
	// Another format may give a field another type. Unmarshal then fails, but still decodes the other fields.
	formatErr := version.Only(DocumentFormat).Check("the cluster's topology has format version", cmp.Or(d.Format, 1))
	return cmp.Or(formatErr, err)
}

// ClusterDocument is the "cluster" part of a Document.
type ClusterDocument struct {
	ID           string               `json:"id"`
	Name         string               `json:"name"`
	Version      uint64               `json:"version"`
	Nodes        []NodeDocument       `json:"nodes"`
	PartitionMap PartitionMapDocument `json:"partition_map"`
	Config       ConfigDocument       `json:"config"`
}

// NodeDocument is one node of a Document. IP is the host:port of its HTTP server, and Status is its
// [topology.NodeState].
type NodeDocument struct {
	ID       string            `json:"id"`
	Name     string            `json:"name"`
	IP       string            `json:"ip"`
	Status   string            `json:"status"`
	Services map[string]string `json:"services"`
	Zone     string            `json:"zone"`
	Weight   int               `json:"weight"`
	// Incarnation identifies one start of the node, and increases with each start.
	Incarnation uint64 `json:"incarnation"`
	// Failed is true if the node is down, and has not stopped gracefully. Its requests in flight may never end.
	Failed bool `json:"failed,omitempty"`
}

// PartitionMapDocument maps partition IDs to partitions.
type PartitionMapDocument struct {
	Partitions map[string]PartitionDocument `json:"partitions"`
}

// PartitionDocument is one partition of a Document. PrimaryNode and ReplicaNodes contain node IDs. ReplicaNodes lists
// the in-sync replicas other than the primary.
type PartitionDocument struct {
	ID           string   `json:"id"`
	PrimaryNode  string   `json:"primary_node"`
	ReplicaNodes []string `json:"replica_nodes"`
	Epoch        uint64   `json:"epoch"`
	State        string   `json:"state"`
	// Learners lists the nodes that are still copying the partition.
	Learners []string `json:"learner_nodes,omitempty"`
	// Out lists the nodes that wait for their turn to copy it, and receive no writes. See topology.ReplicaOut.
	Out []string `json:"out_nodes,omitempty"`
	// Lagging lists the nodes that have a complete copy, but whose tables are behind. See topology.ReplicaLagging.
	Lagging []string `json:"lagging_nodes,omitempty"`
}

// ConfigDocument is the cluster's configuration in a Document.
type ConfigDocument struct {
	ClusterName       string `json:"cluster_name"`
	PartitionCount    int    `json:"partition_count"`
	ReplicationFactor int    `json:"replication_factor"`
}

// HashDocument describes how clients map keys to partitions. A client hashes the key with Algorithm, converts the hash
// to an integer as Encoding specifies, and takes the remainder modulo Modulo, which is the partition count. Format is
// the printf format that turns this index into a partition ID. Seed is always 0.
type HashDocument struct {
	Algorithm string `json:"algorithm"`
	Encoding  string `json:"encoding"`
	Seed      int    `json:"seed"`
	Modulo    int    `json:"modulo"`
	Format    string `json:"format"`
}
