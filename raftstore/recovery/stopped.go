package recovery

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

// Server identifies a node to Raft.
type Server = transport.Server

// StoredState is the Raft state in the DataDir of a stopped node, after all checksums have been verified and the
// whole log has been replayed.
type StoredState struct {
	// Dir is the path of the DataDir. The other three fields identify its node and cluster.
	Dir, NodeID, UUID, ClusterID string
	// State has the indexes, the terms and the topology.
	State
	// Servers lists the voters in the newest Raft configuration, committed or not.
	Servers []Server
}

// StoppedStore gives access to the DataDir of a stopped node, and holds its lock until Close. It is not safe for
// concurrent use.
type StoppedStore struct {
	id    *disk.Identity
	state StoredState
}

// OpenStopped locks the DataDir of a stopped node and reads its state without modifying it. An empty nodeID
// matches any node. Reading a large log takes seconds.
//
// It returns an error that names the file if the directory is in use, is not a DataDir, belongs to another
// NodeID, has no cluster state, or is corrupt.
func OpenStopped(dir, nodeID string) (*StoppedStore, error) {
	id, err := readIdentity(dir, nodeID)
	if err != nil {
		return nil, err
	}
	s := &StoppedStore{id: id}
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
	state, err := readState(s.id)
	if err != nil {
		return err
	}
	s.state = StoredState{
		Dir: s.id.Dir(), NodeID: s.id.NodeID(), UUID: s.id.UUID(), ClusterID: state.Topology.ClusterID,
		State: state, Servers: transport.FromRaftServers(state.Configuration.Servers),
	}
	return nil
}
