package raftstore

import (
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// checkpointInterval is the number of Raft indexes from one checkpoint to the next.
const checkpointInterval = 256

// checkpointLifetime is how long a checkpoint counts. A difference that later entries have overwritten thus ends.
const checkpointLifetime = 30 * time.Second

// recentTopologies has the topologies that other nodes are likely to have too: the latest, and then two checkpoints.
//
// The nodes of a quiet cluster have all applied the same entry, but those of a busy one rarely have. Suppose that
// node-1 is at index 1030, and node-2 at 1019. Both then still have the topology of index 767.
type recentTopologies [3]appliedTopology

// appliedTopology is the result of a Raft entry. The zero value stands for none.
type appliedTopology struct {
	index    uint64
	at       time.Time
	checksum func() uint64 // computes it on the first call
}

// remember records the result of an entry, in constant time.
func (m *stateMachine) remember(index uint64, t *topology.Topology) {
	recent, _ := m.recent.Load().(recentTopologies)
	if index/checkpointInterval != recent[0].index/checkpointInterval {
		copy(recent[1:], recent[:])
	}
	recent[0] = appliedTopology{index: index, at: time.Now(), checksum: sync.OnceValue(t.Checksum)}
	m.recent.Store(recent)
}

// Checksums returns the checksums of the topology after the last applied entry, and of up to two recent ones. It hashes
// each topology once, on the caller's goroutine.
//
// A restored snapshot counts only from the next entry on, because Raft does not tell the state machine its index.
// A node that starts commits such an entry when it registers.
func (s *Store) Checksums() topology.Checksums {
	recent, _ := s.fsm.recent.Load().(recentTopologies)
	sums := make(topology.Checksums)
	for i, applied := range recent {
		if applied.index != 0 && (i == 0 || time.Since(applied.at) < checkpointLifetime) {
			sums[applied.index] = applied.checksum()
		}
	}
	return sums
}
