package hold

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// OwnerTimeout limits how long a request or a call waits for an owner. It outlasts a failover. The time for which a
	// planned move holds the work back does not count.
	OwnerTimeout = 5 * time.Second
	// stateTimeout replaces OwnerTimeout while a state may be on its way. A larger one is late for the cluster too.
	stateTimeout = topology.DefaultRoleChangeTimeout
	// MaxKeyBytes equals the limit of a table.
	MaxKeyBytes = 4 << 10
)

// StateJob returns the workload by which a node declares a state. Its checkpoints appear in the status under that name.
func StateJob(name string) topology.Workload {
	return topology.Workload{Kind: topology.WorkloadJob, Name: topology.StatePrefix + name}
}

// TimeToServe returns how long work waits for the primary of p, while that is handing p over or preparing to serve it.
func TimeToServe(t *topology.Topology, p *topology.Partition) time.Duration {
	if primary := t.Node(p.Primary); primary != nil && primary.HasState() {
		return stateTimeout
	}
	return OwnerTimeout
}

// Locator places keys in a number of partitions, with the hash of a topology that the node has published.
func Locator(t *topology.Topology, partitions int) ring.Locator {
	hash, _ := ring.ParseHash(t.Hash) // The node has checked both before it published t.
	locator, _ := ring.NewLocator(hash, partitions)
	return locator
}
