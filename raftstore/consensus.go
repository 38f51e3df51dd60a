package raftstore

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

// Server is a member of the Raft configuration.
type Server struct {
	UUID    string // the Raft server ID
	Address string // host:port
	Voter   bool   // false for a non-voter, which only receives the log
}

// Consensus returns this node's current view of the Raft state. It does not block.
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
	_, _, status.SnapshotIndex = s.logIndexes()
	for _, server := range s.Servers() {
		if server.Voter {
			status.Voters = append(status.Voters, server.UUID)
		} else {
			status.NonVoters = append(status.NonVoters, server.UUID)
		}
	}
	return status
}

// Servers returns the members of the newest Raft configuration, in the order in which they were added. The
// configuration may be uncommitted.
func (s *Store) Servers() []Server { return fromRaftServers(s.servers()) }

func fromRaftServers(servers []raft.Server) []Server {
	out := make([]Server, len(servers))
	for i, server := range servers {
		out[i] = Server{
			UUID: string(server.ID), Address: transport.HostPort(server.ID, server.Address),
			Voter: server.Suffrage == raft.Voter,
		}
	}
	return out
}

// servers returns the newest configuration.
func (s *Store) servers() []raft.Server {
	// GetConfiguration returns a completed future that never has an error.
	return s.raft.GetConfiguration().Configuration().Servers
}

// otherVoters returns the voters in the newest configuration, except this node.
func (s *Store) otherVoters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(s.servers()), func(server raft.Server) bool {
		return server.Suffrage != raft.Voter || server.ID == s.id
	})
}

// isSoleVoter reports whether this node is the only voter.
func (s *Store) isSoleVoter() bool { return slices.Equal(s.Voters(), []string{string(s.id)}) }

// Voters returns the UUIDs of the voters in the newest configuration.
func (s *Store) Voters() []string {
	var out []string
	for _, server := range s.servers() {
		if server.Suffrage == raft.Voter {
			out = append(out, string(server.ID))
		}
	}
	return out
}

// IsVoter reports whether this node is a voter in the newest configuration.
func (s *Store) IsVoter() bool { return slices.Contains(s.Voters(), string(s.id)) }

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
