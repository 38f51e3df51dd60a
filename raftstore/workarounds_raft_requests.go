package raftstore

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

// This file adjusts the requests of peers where hashicorp/raft, as of v1.7.3, would handle them differently from the
// Raft paper.

// intercept implements transport.Interceptor.
func (s *Store) intercept(ctx context.Context, rpc raft.RPC) *raft.RPCResponse {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		s.deferWritesUpTo(req.LeaderCommitIndex)
		trimToSnapshot(req, s.snapshots.Newest())
	case *raft.InstallSnapshotRequest:
		return s.skipNeedlessSnapshot(req)
	case *raft.RequestVoteRequest:
		identifyCandidate(req)
		s.admitNewVoter(&req.RPCHeader, disk.Position{Index: req.LastLogIndex, Term: req.LastLogTerm})
	case *raft.RequestPreVoteRequest:
		s.admitNewVoter(&req.RPCHeader, disk.Position{Index: req.LastLogIndex, Term: req.LastLogTerm})
	case *raft.TimeoutNowRequest:
		if err := s.abandonElection(ctx); err != nil {
			return &raft.RPCResponse{Response: &raft.TimeoutNowResponse{}, Error: err}
		}
	}
	return nil
}

// trimToSnapshot removes the entries that a snapshot covers from a request, and exempts the rest from Raft's check of
// the previous entry. The snapshot has only committed entries, so it matches the log of any leader that Raft accepts.
//
// Suppose that a node installs a snapshot that ends with entry 100, and that its log has an entry 101 which is never
// committed. The leader must replace 101, and names entry 100 as its predecessor. Raft looks for that entry only in the
// log, so it would reject this request and every earlier one, and the node would never catch up. It would also store a
// late request's entries behind the snapshot, and return to the voters in them.
//
// It also lowers the commit index to the end of the request, which a leader of the last release does not. Raft would
// otherwise commit that entry 101.
//
// Upstream: appendEntries in raft.go; scripts/dependencies/raft-entry-after-snapshot.sh shows the rejection. Remove
// this when it compares a request with the snapshot.
func trimToSnapshot(req *raft.AppendEntriesRequest, snapshot disk.Position) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	previous, entries := disk.Position{Index: req.PrevLogEntry, Term: req.PrevLogTerm}, req.Entries
	for len(entries) > 0 && entries[0].Index <= snapshot.Index {
		previous, entries = disk.Position{Index: entries[0].Index, Term: entries[0].Term}, entries[1:]
	}
	if snapshot.Covers(previous) {
		req.PrevLogEntry, req.PrevLogTerm, req.Entries = 0, 0, entries
	}
}

// skipNeedlessSnapshot acknowledges a snapshot whose entries this node already has, or returns nil for any other. Raft
// would install it. The topology and the voters would go back in time, and Raft would panic if it had already deleted
// the entries that follow. A voter that is demoted while it lags far behind can get the same snapshot twice, from Raft
// and from the feed.
//
// Upstream: installSnapshot in raft.go; scripts/dependencies/raft-late-snapshot-rolls-back.sh shows the effect. Remove
// this when it compares the snapshot with the log.
func (s *Store) skipNeedlessSnapshot(req *raft.InstallSnapshotRequest) *raft.RPCResponse {
	end := disk.Position{Index: req.LastLogIndex, Term: req.LastLogTerm}
	// The log comes first, because a compaction may move the entry from there to a snapshot.
	if req.Term >= s.raft.CurrentTerm() && (s.disk.Has(end) || s.snapshots.Newest().Covers(end)) {
		return &raft.RPCResponse{Response: &raft.InstallSnapshotResponse{Term: req.Term, Success: true}}
	}
	return nil
}

// identifyCandidate adds the candidate's ID to its address, under which Raft records a vote. Otherwise a node that took
// over the address of the elected one would get the same vote again, and could be a second leader of that term.
//
// Upstream: requestVote in raft.go. Remove this when it records the ID.
func identifyCandidate(req *raft.RequestVoteRequest) {
	req.Addr = []byte(transport.ServerAddress(raft.ServerID(req.ID), string(req.Addr)))
}

// admitNewVoter lets Raft consider a candidate whose promotion this node may have missed. Raft uses a candidate's ID
// only to refuse those that are not in its configuration, so the request gets the ID of a known voter.
//
// Suppose that A and B vote, that A promotes C while B lags, and that A then fails. B and C are a majority, but B would
// refuse C, and C has the longer log. There would be no leader until A returned.
//
// A candidate that is not ahead of this node is still refused. So are the nodes that an offline recovery has left
// behind, whose term may be later, but whose index is far lower.
//
// Upstream: requestVote and requestPreVote in raft.go. Remove this when they follow section 4.1 of the Raft thesis.
func (s *Store) admitNewVoter(candidate *raft.RPCHeader, last disk.Position) {
	if s.isVoter(string(candidate.ID)) || last.Index <= s.raft.AppliedIndex() || !last.After(s.lastEntry()) {
		return
	}
	if voters := s.servers(); len(voters) > 0 {
		candidate.ID = []byte(voters[0].ID)
	}
}
