package raftstore

import (
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Ahead returns, by UUID, the last record that each node has if all those entries of this node's
// log are committed that are not part of the published topology: after a start all entries
// behind the snapshot, until a leader says which of them are. So the records are good for
// finding members at the addresses that they had last, and for knowing what to ask them.
// Nodes that were removed are among them, and nobody is when there are no such entries.
//
// It blocks while it reads the entries from the disk, which takes some
// microseconds for each, and stops at one that it cannot read.
func (s *Store) Ahead() map[string]*topology.Node {
	records := make(map[string]*topology.Node)
	index, t := s.raft.AppliedIndex()+1, s.Topology()
	for last := s.raft.LastIndex(); index <= last; index++ {
		var l raft.Log
		if err := s.disk.entry(index, &l); err != nil {
			break // what is damaged raft finds as well, and what it has removed is not needed
		}
		if l.Type != raft.LogCommand {
			continue
		}
		e, err := topology.DecodeEntry(l.Data)
		if err != nil {
			break
		}
		t, _ = t.Apply(index, e)
		for _, n := range t.Nodes {
			records[n.UUID] = n
		}
	}
	return records
}

// LastIndex returns the index of the last entry in this node's log.
func (s *Store) LastIndex() uint64 { return s.raft.LastIndex() }
