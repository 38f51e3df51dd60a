package topology

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Limits on node records. Every node stores, logs and serves all records, so each record must stay small.
const (
	// MaxNodes is the maximum number of nodes in a cluster. The planner is benchmarked with a tenth of this number.
	MaxNodes = 10_000
	// MaxWeight is the upper limit of Node.Weight. It keeps the product of a weight and a partition count far below
	// 2^63.
	MaxWeight = 1_000_000
	// MaxServices is the maximum number of entries in Node.Services.
	MaxServices = 32

	maxIDBytes      = textcheck.MaxIDBytes // IDs, service names, zones and the cluster name
	maxNameBytes    = 128                  // node names
	maxAddressBytes = 262                  // enough for a DNS name of 255 bytes, a colon and a port
	maxServiceBytes = 256                  // a service address, which may be a URL
)

// Validate checks the fields that a node sets when it registers. The error names the first invalid field and its
// allowed values. A Weight of 0 is valid and means 1.
func (n Node) Validate() error {
	switch {
	case !textcheck.IsID(n.ID):
		return fmt.Errorf("node ID %.80q: use 1 to %d of A-Z a-z 0-9 . _ -, but neither . nor .. alone",
			n.ID, maxIDBytes)
	case !textcheck.IsID(n.UUID):
		return fmt.Errorf("node UUID %.80q: use 1 to %d of A-Z a-z 0-9 . _ -, but neither . nor .. alone",
			n.UUID, maxIDBytes)
	case n.Incarnation == 0:
		return fmt.Errorf("node Incarnation 0: start counting at 1")
	case !textcheck.IsPrintable(n.Name, maxNameBytes):
		return fmt.Errorf("node Name %.80q: use at most %d printable bytes", n.Name, maxNameBytes)
	case !textcheck.IsPrintable(n.Zone, maxIDBytes):
		return fmt.Errorf("node Zone %.80q: use at most %d printable bytes", n.Zone, maxIDBytes)
	case n.Weight < 0 || n.Weight > MaxWeight:
		return fmt.Errorf("node Weight %d: use 1 to %d", n.Weight, MaxWeight)
	case !textcheck.IsPrintable(n.Release, maxIDBytes):
		return fmt.Errorf("node Release %.80q: use at most %d printable bytes", n.Release, maxIDBytes)
	case n.MinClusterVersion < 0 || n.MinClusterVersion > n.MaxClusterVersion ||
		n.MaxClusterVersion > maxClusterVersion:
		return fmt.Errorf("node supports cluster versions %d to %d: use an ascending range within 1 to %d",
			n.MinClusterVersion, n.MaxClusterVersion, maxClusterVersion)
	case n.RideThrough < 0 || n.RideThrough > MaxRideThrough:
		return fmt.Errorf("node RideThrough %v: use 0 to %v", n.RideThrough, MaxRideThrough)
	case n.Storage > StorageNone:
		return fmt.Errorf("node Storage %d: use 0 to %d", n.Storage, StorageNone)
	case len(n.Services) > MaxServices:
		return fmt.Errorf("node Services has %d entries: use at most %d", len(n.Services), MaxServices)
	case n.TablesOnDisk && !n.HasTables:
		return fmt.Errorf("node has TablesOnDisk without HasTables: declare the tables")
	}
	for _, a := range []struct{ field, addr string }{
		{"IP", n.IP}, {"RaftAddr", n.RaftAddr}, {"GossipAddr", n.GossipAddr},
	} {
		if !textcheck.IsPrintable(a.addr, maxAddressBytes) {
			return fmt.Errorf("node %s %.80q: use host:port of at most %d printable bytes",
				a.field, a.addr, maxAddressBytes)
		}
	}
	// Sort the names so that every node reports the same error.
	for _, name := range slices.Sorted(maps.Keys(n.Services)) {
		if !textcheck.IsID(name) || !textcheck.IsPrintable(n.Services[name], maxServiceBytes) {
			return fmt.Errorf("node Services[%.80q]: use a name of 1 to %d of A-Z a-z 0-9 . _ - and an address of "+
				"at most %d printable bytes", name, maxIDBytes, maxServiceBytes)
		}
	}
	return validateWorkloads(n.Workloads)
}

// Validate checks every field. The error names the first invalid field and its allowed values.
func (c Config) Validate() error {
	switch {
	case c.ClusterName == "" || !textcheck.IsPrintable(c.ClusterName, maxIDBytes):
		return fmt.Errorf("ClusterName %.80q: use 1 to %d printable bytes", c.ClusterName, maxIDBytes)
	case c.PartitionCount < 1 || c.PartitionCount > MaxPartitions:
		return fmt.Errorf("PartitionCount %d: use 1 to %d", c.PartitionCount, MaxPartitions)
	case c.ReplicationFactor < 1 || c.ReplicationFactor > MaxReplicationFactor:
		return fmt.Errorf("ReplicationFactor %d: use 1 to %d", c.ReplicationFactor, MaxReplicationFactor)
	case c.Buckets != 0 && (c.Buckets > MaxBuckets || !isDoublingOf(c.Buckets, c.PartitionCount)):
		return fmt.Errorf("field Buckets is %d: use PartitionCount (%d) times a power of two, at most %d",
			c.Buckets, c.PartitionCount, MaxBuckets)
	}
	return nil
}
