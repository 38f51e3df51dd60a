package raftstore

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Server is a member of the Raft configuration.
type Server struct {
	UUID    string
	Address string // host:port
	Voter   bool
}

// Consensus returns what this node knows now. It does not block.
func (s *Store) Consensus() topology.Consensus {
	c := topology.Consensus{
		State:        strings.ToLower(s.raft.State().String()),
		Term:         s.raft.CurrentTerm(),
		LastLogIndex: s.raft.LastIndex(),
		CommitIndex:  s.raft.CommitIndex(),
		AppliedIndex: s.raft.AppliedIndex(),
		LastContact:  -1,
	}
	switch last := s.raft.LastContact(); {
	case c.State == "leader":
		c.LastContact = 0
	case !last.IsZero():
		c.LastContact = time.Since(last).Seconds()
	}
	c.LeaderUUID, c.LeaderAddr = s.Leader()
	_, _, c.SnapshotIndex = s.logIndexes()
	for _, server := range s.Servers() {
		if server.Voter {
			c.Voters = append(c.Voters, server.UUID)
		} else {
			c.NonVoters = append(c.NonVoters, server.UUID)
		}
	}
	return c
}

// Servers returns the newest Raft configuration, which may not be committed yet, in the
// order in which they joined.
func (s *Store) Servers() []Server { return fromRaft(s.servers()) }

func fromRaft(servers []raft.Server) []Server {
	out := make([]Server, len(servers))
	for i, server := range servers {
		out[i] = Server{
			UUID: string(server.ID), Address: addressOf(server.ID, server.Address),
			Voter: server.Suffrage == raft.Voter,
		}
	}
	return out
}

// servers returns the newest configuration.
func (s *Store) servers() []raft.Server {
	// This future is born resolved, and has no error.
	return s.raft.GetConfiguration().Configuration().Servers
}

// otherVoters returns the voters of the newest configuration but for this node.
func (s *Store) otherVoters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(s.servers()), func(server raft.Server) bool {
		return server.Suffrage != raft.Voter || server.ID == s.id
	})
}

// alone reports whether this node is the only voter.
func (s *Store) alone() bool { return slices.Equal(s.Voters(), []string{string(s.id)}) }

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

// IsVoter reports whether this node votes.
func (s *Store) IsVoter() bool { return slices.Contains(s.Voters(), string(s.id)) }
