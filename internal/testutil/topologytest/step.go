// Package topologytest checks sequences of topologies in tests.
package topologytest

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// CheckStep verifies the invariants between a topology and a later version of it. Both must pass fsm.Check. Versions
// and epochs never decrease, and each epoch has only one primary process. The configuration changes only in its
// replication factor, and in its partition count through splits.
func CheckStep(before, after *topology.Topology) error {
	if after.Version < before.Version {
		return fmt.Errorf("topology version went back from %d to %d", before.Version, after.Version)
	}
	if after.ClusterVersion < before.ClusterVersion {
		return fmt.Errorf("cluster version went back from %d to %d",
			before.ClusterVersion, after.ClusterVersion)
	}
	if before.Bootstrapped() && !isAllowedConfigChange(before, after) {
		return errors.New("identity or configuration changed")
	}
	var errs []error
	for _, change := range topology.Diff(before, after) {
		prev, next := change.Before, change.After
		switch {
		case prev == nil: // a new partition
		case next.Epoch < prev.Epoch:
			errs = append(errs, fmt.Errorf("%s: epoch went back from %d to %d", prev.ID, prev.Epoch, next.Epoch))
		case next.Epoch == prev.Epoch && next.Primary != "" && prev.Primary != "" &&
			(next.Primary != prev.Primary || next.PrimaryIncarnation != prev.PrimaryIncarnation):
			errs = append(errs, fmt.Errorf("%s: epoch %d has two primaries, %s and %s",
				prev.ID, prev.Epoch, prev.Primary, next.Primary))
		case next.Epoch == prev.Epoch && prev.Primary == "" && next.Primary != "":
			errs = append(errs, fmt.Errorf("%s: came online without a new epoch", prev.ID))
		case next.Version <= prev.Version:
			errs = append(errs, fmt.Errorf("%s: changed without a new version (%d)", prev.ID, next.Version))
		}
	}
	return errors.Join(errs...)
}

// isAllowedConfigChange reports whether the cluster's identity and configuration are the same in both topologies,
// except for the replication factor and for partitions and buckets that were added by splits.
func isAllowedConfigChange(before, after *topology.Topology) bool {
	buckets := max(before.Buckets, after.Config.PartitionCount)
	if after.InitialPartitions != before.InitialPartitions || after.Buckets != buckets {
		return false
	}
	config := after.Config
	if after.SplitAt > before.SplitAt && config.IsSplitOf(before.Config.PartitionCount) {
		config.PartitionCount = before.Config.PartitionCount
	}
	config.ReplicationFactor = before.Config.ReplicationFactor
	return before.ClusterID == after.ClusterID && before.Config == config && before.Hash == after.Hash
}
