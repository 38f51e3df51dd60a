package raftstore

import "github.com/skshohagmiah/clusterkit/internal/topology"

// LoggedTopology returns the topology that this node will have if all entries of its log are committed.
func (s *Store) LoggedTopology() *topology.Topology {
	if s.raft.CommitIndex() == 0 {
		return s.LastKnownTopology() // After a restart, a preview would read the whole log each time.
	}
	return s.preview(func(*topology.Topology) {})
}
