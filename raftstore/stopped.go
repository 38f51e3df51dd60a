package raftstore

import (
	"cmp"
	"errors"
	"log/slog"

	"github.com/hashicorp/go-hclog"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/topology"
)

// StoredState is the Raft state in the DataDir of a stopped node, after all checksums have been verified and the
// whole log has been replayed.
type StoredState struct {
	// Dir is the path of the DataDir. The other three fields identify its node and cluster.
	Dir, NodeID, UUID, ClusterID string
	// Term is the newest term this node has taken part in.
	Term uint64
	// LastIndex and LastTerm identify the newest entry, which may be uncommitted. The most up-to-date node is
	// the one with the highest LastTerm, with ties broken by LastIndex.
	LastIndex, LastTerm uint64
	// SnapshotIndex is the last index in the snapshot that the replay started from, or 0 if there is none.
	SnapshotIndex uint64
	// Topology is the state after LastIndex, as if all entries were committed.
	Topology *topology.Topology
	// Servers is the newest Raft configuration, committed or not.
	Servers []Server
	// SkippedSnapshots has one message for each snapshot that was skipped as unusable.
	SkippedSnapshots []string
}

// StoppedStore gives access to the DataDir of a stopped node, and holds its lock until Close. It is not safe for
// concurrent use.
type StoppedStore struct {
	id    *Identity
	log   hclog.Logger
	state StoredState
}

// OpenStopped locks the DataDir of a stopped node and reads its state without modifying it. An empty nodeID
// matches any node. logger receives Raft's log output, and may be nil. Reading a large log takes seconds.
//
// It returns an error that names the file if the directory is in use, is not a DataDir, belongs to another
// NodeID, has no cluster state, or is corrupt.
func OpenStopped(dir, nodeID string, logger *slog.Logger) (*StoppedStore, error) {
	id, err := disk.ReadExistingIdentity(dir, nodeID)
	if err != nil {
		return nil, err
	}
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	s := &StoppedStore{id: id, log: newRaftLogger(logger, nil, nil)}
	if err := s.load(); err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return s, nil
}

// State returns the state in the DataDir. After Recover, it returns the recovered state. The caller must not
// modify the topology or the slices in the result.
func (s *StoppedStore) State() StoredState { return s.state }

// Close unlocks the DataDir, so that the node can start again. It may be called more than once.
func (s *StoppedStore) Close() error { return s.id.Close() }

// load reads the DataDir into s.state.
func (s *StoppedStore) load() error {
	state, err := disk.ReadState(s.id, s.log)
	if err != nil {
		return err
	}
	s.state = StoredState{
		Dir: s.id.Dir(), NodeID: s.id.NodeID(), UUID: s.id.UUID(), ClusterID: state.Topology.ClusterID,
		Term: state.Term, LastIndex: state.LastIndex, LastTerm: state.LastTerm,
		SnapshotIndex: state.SnapshotIndex, SkippedSnapshots: state.SkippedSnapshots,
		Topology: state.Topology, Servers: fromRaftServers(state.Configuration.Servers),
	}
	return nil
}
