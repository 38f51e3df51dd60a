package transport

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// validateRequest checks an incoming request against the protocol's invariants and authenticates its sender.
// If it returns an error, the caller sends response with that error and does not pass the request to Raft.
func (c *Config) validateRequest(from *inbound, rpc raft.RPC) (response any, err error) {
	response, err = currentProtocol.check(rpc)
	if err == nil {
		err = c.authenticateSender(from, rpc)
	}
	if err == nil {
		err = c.checkCandidate(rpc)
	}
	return response, err
}

// authenticateSender rejects a request whose sender ID the connection's peer may not use. A connection
// carries the requests of one server, so only the first request needs the full check. Later ones must have
// the same ID.
func (c *Config) authenticateSender(from *inbound, rpc raft.RPC) error {
	id := string(rpc.Command.(raft.WithRPCHeader).GetRPCHeader().ID) // every request type has a header
	switch {
	case id != "" && id == from.sender:
		return nil
	case id == "" || from.sender != "":
		return fmt.Errorf("raftstore: sender %q is empty, or the connection belongs to another server", id)
	}
	if c.AuthorizePeer != nil {
		if err := c.AuthorizePeer(from.Conn, id); err != nil {
			return fmt.Errorf("raftstore: authenticate server %s: %w", id, err)
		}
	}
	from.sender = id
	return nil
}

// checkCandidate rejects a vote request from a server that is known to be alive at another address. Such a
// request comes from a copy of that server's DataDir. The copy would have a second vote, and could become a
// second leader in the same term.
func (c *Config) checkCandidate(rpc raft.RPC) error {
	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest:
	default:
		return nil
	}
	from := rpc.Command.(raft.WithRPCHeader).GetRPCHeader()
	if c.AliveElsewhere != nil && c.AliveElsewhere(string(from.ID), string(from.Addr)) {
		return fmt.Errorf("raftstore: server %s requested a vote from %s, but is alive at another address: "+
			"check whether its DataDir was copied",
			from.ID, from.Addr)
	}
	return nil
}

// grantPreVote grants a pre-vote if this node has also lost contact with the leader of the request's term.
// Raft would refuse until its own heartbeat timeout expires. The candidate's log is not checked here, because
// the real vote checks it. grantPreVote returns nil if Raft should handle the request.
func (c *Config) grantPreVote(rpc raft.RPC) any {
	req, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok || c.LeaderSilent == nil || !c.LeaderSilent(req.Term) {
		return nil
	}
	return &raft.RequestPreVoteResponse{RPCHeader: responseHeader, Term: req.Term, Granted: true}
}

// protocol holds the invariants that every request from a ClusterKit node satisfies.
type protocol struct {
	entryTypes      []raft.LogType       // the entry types that nodes write
	snapshotVersion raft.SnapshotVersion // the snapshot version that nodes write
	// decodeConfiguration parses an encoded Raft configuration.
	decodeConfiguration func([]byte) raft.Configuration
}

// currentProtocol describes the requests that this release sends.
var currentProtocol = protocol{
	entryTypes:          []raft.LogType{raft.LogCommand, raft.LogNoop, raft.LogBarrier, raft.LogConfiguration},
	snapshotVersion:     raft.SnapshotVersionMax,
	decodeConfiguration: raft.DecodeConfiguration,
}

// check returns an error if the request violates an invariant. It always returns an empty response
// of the request's type, which the caller sends with any rejection.
func (p protocol) check(rpc raft.RPC) (response any, err error) {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		for i, e := range req.Entries {
			if err := p.checkEntry(e, req.PrevLogEntry+uint64(i)+1, req.Term); err != nil {
				return &raft.AppendEntriesResponse{}, fmt.Errorf("raftstore: entry %d of %d: %w",
					i+1, len(req.Entries), err)
			}
		}
		return &raft.AppendEntriesResponse{}, nil
	case *raft.InstallSnapshotRequest:
		if req.SnapshotVersion != p.snapshotVersion || req.Size < 0 {
			return &raft.InstallSnapshotResponse{}, fmt.Errorf(
				"raftstore: invalid snapshot (version %d, %d bytes): this node supports version %d",
				req.SnapshotVersion, req.Size, p.snapshotVersion)
		}
		if err := p.checkConfiguration(req.Configuration); err != nil {
			return &raft.InstallSnapshotResponse{}, fmt.Errorf("raftstore: snapshot: %w", err)
		}
		return &raft.InstallSnapshotResponse{}, nil
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{}, nil
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{}, nil
	}
	return &raft.TimeoutNowResponse{}, nil
}

// checkEntry checks that e is the entry that a leader of the given term would send at index.
func (p protocol) checkEntry(e *raft.Log, index, term uint64) error {
	switch {
	case e == nil:
		return errors.New("it is nil")
	case e.Index != index || e.Term == 0 || e.Term > term:
		return fmt.Errorf("it has index %d and term %d, and should have index %d and a term up to %d",
			e.Index, e.Term, index, term)
	case !slices.Contains(p.entryTypes, e.Type):
		return fmt.Errorf("type %d is not written by any version of ClusterKit", e.Type)
	case e.Type == raft.LogConfiguration:
		return p.checkConfiguration(e.Data)
	}
	return nil
}

// checkConfiguration checks that b is an encoded Raft configuration.
func (p protocol) checkConfiguration(b []byte) (err error) {
	defer func() {
		if failure := recover(); failure != nil {
			err = fmt.Errorf("the Raft configuration cannot be read: it is damaged: %v", failure)
		}
	}()
	p.decodeConfiguration(b)
	return nil
}
