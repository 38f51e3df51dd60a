package raftstore

import (
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// UnappliedNodes previews the log entries that this node has stored but not yet applied. It applies them to a copy of
// the topology, and returns the last record of each node by UUID, including nodes that the entries remove.
// The map is empty if there are no such entries.
//
// After a restart, all entries after the snapshot stay unapplied until a leader reports the commit index. The
// preview lets the node find its peers at their latest addresses before then. The entries may be uncommitted,
// so the records are only hints.
//
// The call blocks for a few microseconds per entry, and stops at the first entry that it cannot read.
func (s *Store) UnappliedNodes() map[string]*topology.Node {
	records := make(map[string]*topology.Node)
	first := s.raft.AppliedIndex() + 1
	preview := s.Topology()
	last := s.raft.LastIndex()
	for index := first; index <= last; index++ {
		var entry raft.Log
		if err := s.disk.ReadEntry(index, &entry); err != nil {
			break // Raft reports a corrupt entry itself, and a deleted entry is not needed
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		decoded, err := fsm.DecodeEntry(entry.Data)
		if err != nil {
			break
		}
		preview, _ = fsm.Apply(preview, index, decoded)
		for _, n := range preview.Nodes {
			records[n.UUID] = n
		}
	}
	return records
}

// LastIndex returns the index of the last entry in this node's log.
func (s *Store) LastIndex() uint64 { return s.raft.LastIndex() }
