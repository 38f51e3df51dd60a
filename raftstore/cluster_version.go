package raftstore

import (
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// A newer cluster version reaches a node in three ways: the node applies the command that raises it, receives an entry
// that was written after it, or receives a snapshot. Each way passes through Identity.adoptClusterVersion first.
// A DataDir therefore never holds data that is newer than the version in its identity file.

// ClusterVersion returns the newest cluster version whose formats the DataDir may contain. It is 0 until the node
// stores its first entry or snapshot.
func (i *Identity) ClusterVersion() int { return i.record.Load().ClusterVersion }

// adoptClusterVersion durably records that the DataDir may contain the formats of cluster version v. If v is newer than
// this release, it changes nothing and returns an error that matches topology.ErrIncompatibleVersion.
func (i *Identity) adoptClusterVersion(v int) error {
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

// versionedLog adopts the cluster version of each entry before it stores the entry.
type versionedLog struct {
	*disk
	identity *Identity
}

func (s *Store) versionedLog() versionedLog {
	return versionedLog{disk: s.disk, identity: s.config.Identity}
}

// StoreLog implements raft.LogStore.
func (l versionedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. If an entry is too new, it stores none of them and stops the node.
func (l versionedLog) StoreLogs(entries []*raft.Log) error {
	for _, entry := range entries {
		if entry.Type != raft.LogCommand {
			continue
		}
		if err := l.identity.adoptClusterVersion(fsm.ClusterVersionOf(entry.Data)); err != nil {
			return l.guard.stop(err)
		}
	}
	return l.disk.StoreLogs(entries)
}

// versionedSnapshots adopts the cluster version of each snapshot before it stores the snapshot.
type versionedSnapshots struct {
	*snapshotStore
	identity *Identity
	guard    *guard
}

func (s *Store) versionedSnapshots() versionedSnapshots {
	return versionedSnapshots{snapshotStore: s.snapshots, identity: s.config.Identity, guard: s.guard}
}

// Create implements raft.SnapshotStore.
func (s versionedSnapshots) Create(
	format raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.snapshotStore.Create(format, index, term, conf, confIndex, trans)
	if err != nil {
		return nil, err
	}
	return &versionedSink{SnapshotSink: sink, store: s}, nil
}

// versionedSink reads the cluster version from the first bytes of a snapshot.
type versionedSink struct {
	raft.SnapshotSink
	store   versionedSnapshots
	adopted bool
}

// Write implements io.Writer. If the snapshot is too new, it stops the node, and Raft then cancels the snapshot.
func (s *versionedSink) Write(b []byte) (int, error) {
	if !s.adopted && len(b) > 0 {
		if err := s.store.identity.adoptClusterVersion(fsm.ClusterVersionOf(b)); err != nil {
			s.store.guard.fail(err)
			return 0, err
		}
		s.adopted = true
	}
	return s.SnapshotSink.Write(b)
}
