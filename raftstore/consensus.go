package raftstore

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

// Server identifies a node to Raft.
type Server = transport.Server

// Consensus returns this node's current view of the Raft state.
func (s *Store) Consensus() fsm.RaftStatus {
	status := fsm.RaftStatus{
		State:        strings.ToLower(s.raft.State().String()),
		Term:         s.raft.CurrentTerm(),
		LastLogIndex: s.raft.LastIndex(),
		CommitIndex:  s.raft.CommitIndex(),
		AppliedIndex: s.raft.AppliedIndex(),
		LastContact:  -1, // no contact with a leader yet
	}
	lastContact := s.raft.LastContact()
	switch {
	case status.State == "leader":
		status.LastContact = 0
	case !lastContact.IsZero():
		status.LastContact = time.Since(lastContact).Seconds()
	}
	status.LeaderUUID, status.LeaderAddr = s.Leader()
	status.SnapshotIndex = s.snapshots.Newest().Index
	status.Voters = s.Voters()
	for _, member := range s.Members() {
		if !slices.Contains(status.Voters, member.UUID) {
			status.NonVoters = append(status.NonVoters, member.UUID)
		}
	}
	return status
}

// Servers returns the newest Raft configuration, in the order in which its servers were added. All of them are voters.
// The configuration may be uncommitted, and has the address that each voter had when it was promoted.
func (s *Store) Servers() []Server { return transport.FromRaftServers(s.servers()) }

// Members returns the nodes that receive the log: the voters, and the other nodes of the topology that are
// not retired. It takes O(nodes + partitions) time.
//
// A restarted node applies no entries until a leader contacts it. Until then, Members reports the nodes in the
// stored entries, as UnappliedNodes does.
func (s *Store) Members() []Server {
	members := s.Servers()
	t := s.LastKnownTopology()
	voters, retired := members, t.RetiredNodes()
	for _, n := range t.Nodes {
		if !retired[n.ID] && !slices.ContainsFunc(voters, func(voter Server) bool { return voter.UUID == n.UUID }) {
			members = append(members, Server{UUID: n.UUID, Address: n.RaftAddr})
		}
	}
	return members
}

// LastKnownTopology returns the applied topology, or that of the stored entries if none is known to be committed.
func (s *Store) LastKnownTopology() *topology.Topology {
	t := s.Topology()
	if s.raft.CommitIndex() == 0 {
		if stored := s.storedTopology(); stored.Version > t.Version {
			t = stored
		}
	}
	return t
}

// servers returns the newest configuration.
func (s *Store) servers() []raft.Server {
	// GetConfiguration returns a completed future that never has an error.
	return s.raft.GetConfiguration().Configuration().Servers
}

// otherVoters returns the voters in the newest configuration, except this node.
func (s *Store) otherVoters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(s.servers()), func(server raft.Server) bool { return server.ID == s.id })
}

// isSoleVoter reports whether this node is the only voter.
func (s *Store) isSoleVoter() bool { return slices.Equal(s.Voters(), []string{string(s.id)}) }

// Voters returns the UUIDs of the voters in the newest configuration.
func (s *Store) Voters() []string {
	var out []string
	for _, server := range s.servers() {
		out = append(out, string(server.ID))
	}
	return out
}

// IsVoter reports whether this node is a voter in the newest configuration.
func (s *Store) IsVoter() bool { return s.isVoter(string(s.id)) }

func (s *Store) isVoter(uuid string) bool {
	return slices.ContainsFunc(s.servers(), func(server raft.Server) bool { return string(server.ID) == uuid })
}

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
	s.preview(func(t *topology.Topology) {
		for _, n := range t.Nodes {
			records[n.UUID] = n
		}
	})
	return records
}

// preview applies the unapplied entries to the topology without publishing it. It passes each version to visit, and
// returns the last one.
func (s *Store) preview(visit func(*topology.Topology)) *topology.Topology {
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
		visit(preview)
	}
	return preview
}

// LastIndex returns the index of the last entry in this node's log.
func (s *Store) LastIndex() uint64 { return s.raft.LastIndex() }
