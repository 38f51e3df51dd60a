package disk

import (
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// A newer cluster version reaches a node in three ways: the node applies the command that raises it, receives an entry
// that was written after it, or receives a snapshot. Each way passes through Identity.AdoptClusterVersion first.
// A DataDir therefore never holds data that is newer than the version in its identity file.

// ClusterVersion returns the newest cluster version whose formats the DataDir may contain. It is 0 until the node
// stores its first entry or snapshot.
func (i *Identity) ClusterVersion() int { return i.record.Load().ClusterVersion }

// AdoptClusterVersion durably records that the DataDir may contain the formats of cluster version v. If v is newer than
// this release, it changes nothing and returns an error that matches topology.ErrIncompatibleVersion.
func (i *Identity) AdoptClusterVersion(v int) error {
	if v <= i.ClusterVersion() {
		return nil
	}
	if err := checkNotNewer(v); err != nil {
		return err
	}
	return i.update(func(record *identityRecord) {
		// A node that joins receives the entries of earlier versions too, which its release may no longer support.
		record.ClusterVersion = max(record.ClusterVersion, v, version.Cluster().Min)
	})
}

// checkNotNewer returns an error if the cluster's version is newer than every version that this release supports.
func checkNotNewer(clusterVersion int) error {
	if clusterVersion <= version.Cluster().Max {
		return nil
	}
	return incompatibleError("%s, and keep the DataDir",
		version.Cluster().Refusal("the cluster has version", clusterVersion))
}

// incompatibleError returns an error that matches topology.ErrIncompatibleVersion.
func incompatibleError(format string, args ...any) error {
	return fsm.OutcomeIncompatibleVersion.Errorf("raftstore: "+format, args...)
}
