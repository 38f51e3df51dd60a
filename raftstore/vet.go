package raftstore

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// vet says why a request that came on a connection is not for raft, and with which answer it is
// refused. Raft gets only what nodes send, each in its own name: no bytes of another process
// may end this one.
func (c *Config) vet(from *inbound, rpc raft.RPC) (answer any, err error) {
	if answer, err = vet(rpc); err == nil {
		err = c.sender(from, rpc)
	}
	if err == nil {
		err = c.candidate(rpc)
	}
	return answer, err
}

// sender refuses what a server says in another's name. Raft keeps a connection for
// one server, so that it is asked once who that is.
func (c *Config) sender(from *inbound, rpc raft.RPC) error {
	id := string(rpc.Command.(raft.WithRPCHeader).GetRPCHeader().ID) // all that readCall returns has one
	switch {
	case id != "" && id == from.sender:
		return nil
	case id == "" || from.sender != "":
		return fmt.Errorf("raftstore: server %q speaks on a connection of another", id)
	}
	if c.Speaks != nil {
		if err := c.Speaks(from.Conn, id); err != nil {
			return fmt.Errorf("raftstore: in the name of server %s: %w", id, err)
		}
	}
	from.sender = id
	return nil
}

// candidate refuses a candidate whose server is known to live elsewhere: a copy of its
// disk would have a second vote, and could lead in a term that has a leader.
func (c *Config) candidate(rpc raft.RPC) error {
	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest:
	default:
		return nil
	}
	from := rpc.Command.(raft.WithRPCHeader).GetRPCHeader()
	if c.Elsewhere != nil && c.Elsewhere(string(from.ID), string(from.Addr)) {
		return fmt.Errorf("raftstore: server %s asks for a vote from %s, and lives elsewhere: was its DataDir copied?",
			from.ID, from.Addr)
	}
	return nil
}

// grantPreVote is the answer to a voter that asks whether it would be elected (see PreVote), where this
// node does not hear the leader of its term either: raft itself still believes in that one. It is nil otherwise.
// Whether the voter has all that is committed shows when it is voted on.
func (c *Config) grantPreVote(rpc raft.RPC) any {
	req, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok || c.Silent == nil || !c.Silent(req.Term) {
		return nil
	}
	return &raft.RequestPreVoteResponse{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: req.Term, Granted: true,
	}
}

// vet says what is wrong with a request that no node sends, and with which answer
// to refuse it, whatever else is wrong with it. Pure.
func vet(rpc raft.RPC) (answer any, err error) {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		for i, e := range req.Entries {
			if err := vetEntry(e, req.PrevLogEntry+uint64(i)+1, req.Term); err != nil {
				return &raft.AppendEntriesResponse{}, fmt.Errorf("raftstore: entry %d of %d: %w",
					i+1, len(req.Entries), err)
			}
		}
		return &raft.AppendEntriesResponse{}, nil
	case *raft.InstallSnapshotRequest:
		if req.SnapshotVersion != raft.SnapshotVersionMax || req.Size < 0 {
			err = fmt.Errorf("raftstore: snapshot of version %d with %d bytes: this node knows version %d",
				req.SnapshotVersion, req.Size, raft.SnapshotVersionMax)
		} else if err = vetConfiguration(req.Configuration); err != nil {
			err = fmt.Errorf("raftstore: snapshot: %w", err)
		}
		return &raft.InstallSnapshotResponse{}, err
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{}, nil
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{}, nil
	}
	return &raft.TimeoutNowResponse{}, nil
}

// vetEntry looks at one entry of a request of the given term.
func vetEntry(e *raft.Log, index, term uint64) error {
	switch {
	case e == nil:
		return errors.New("it is nil")
	case e.Index != index || e.Term == 0 || e.Term > term:
		return fmt.Errorf("it has index %d and term %d, and should have index %d and a term up to %d",
			e.Index, e.Term, index, term)
	case e.Type == raft.LogConfiguration:
		return vetConfiguration(e.Data)
	case e.Type == raft.LogCommand, e.Type == raft.LogNoop, e.Type == raft.LogBarrier:
		return nil
	}
	return fmt.Errorf("type %d is not written by any version of ClusterKit", e.Type)
}
