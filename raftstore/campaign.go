package raftstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// Raft notices a dead leader only after heartbeatTimeout, which is too slow for a failover. Suppose that the leader,
// node-1, is killed. Raft would do nothing for at least 4 s. But node-2 learns of the crash within milliseconds, from
// its crash links, and starts the election itself:
//
//  1. A voter that knows of the leader's crash calls CampaignInTerm. One that only suspects it calls PreVote, which
//     campaigns if a majority has lost the leader too.
//  2. campaign passes TimeoutNow to the local Raft instance. The other voters treat the election as a leadership
//     transfer, so they vote although they have heard from a leader recently.
//  3. The winner applies a Barrier before it acts as the leader (see runLoop).
//
// These steps change only when an election starts. Raft still counts the votes and compares the logs, so a wrong
// decision costs an election but no data. If the candidate crashes, another voter or Raft's own timeout starts the
// next.

// campaign starts an election immediately, as if the leader had transferred leadership to this voter. Call it
// only when the leader is known to be dead: it is always safe, but it deposes a healthy leader. It returns
// once the election has started. On a leader it does nothing.
func (s *Store) campaign(ctx context.Context) error {
	if s.raft.State() == raft.Leader {
		return nil
	}
	if !s.IsVoter() {
		return errors.New("raftstore: campaign: this node is not a voter")
	}
	if err := s.abandonElection(ctx); err != nil {
		return err
	}
	if err := s.inject(ctx, &raft.TimeoutNowRequest{RPCHeader: s.rpcHeader()}); err != nil {
		return fmt.Errorf("raftstore: campaign: %w", err)
	}
	return nil
}

// injectedAddress is the candidate address in the request that enterTerm injects. It is not a real address.
const injectedAddress = "injected"

// enterTerm makes this node a follower in a later term. It injects a vote request for that term with an empty
// log, which Raft answers by adopting the term.
func (s *Store) enterTerm(ctx context.Context, term uint64) error {
	req := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(s.id), Addr: []byte(injectedAddress),
		},
		Term:               term,
		LeadershipTransfer: true, // makes Raft process the request even if it knows a leader
	}
	if err := s.inject(ctx, req); err != nil {
		return fmt.Errorf("raftstore: enter term %d: %w", term, err)
	}
	return nil
}

// PreVote runs a pre-vote round (section 9.6 of the Raft thesis), and starts an election if a majority would
// vote for this node. It reports whether it started one. It is for a voter that cannot tell whether there is
// a leader or an election in progress. A pre-vote request changes no state on a peer. A peer refuses if it
// has a leader, a later term or a longer log.
//
// Unlike a standard pre-vote, the request carries the current term instead of the next one. A peer in a later
// term has already seen another candidate, which a new election would depose. In that case this node enters
// the later term and does not campaign.
func (s *Store) PreVote(ctx context.Context) (bool, error) {
	if s.raft.State() == raft.Leader || !s.IsVoter() {
		return false, nil
	}
	req := s.newPreVoteRequest()
	others := s.otherVoters()
	leader, _ := s.Leader()
	type response struct {
		raft.RequestPreVoteResponse
		isFromLeader, isRefusal bool
	}
	responses := make(chan response, len(others))
	for _, server := range others {
		s.goCall(func() error {
			var resp raft.RequestPreVoteResponse
			err := s.transport.RequestPreVote(server.ID, server.Address, req, &resp)
			resp.Granted = err == nil && resp.Granted
			responses <- response{resp, string(server.ID) == leader, err == nil && !resp.Granted}
			return nil // a failed request counts as a refusal
		})
	}
	granted := 1 // this node's own vote
	awaitsLeader, wasRefused := leader != "", false
	for pending := len(others); granted < quorum(len(others)+1); pending-- {
		// A leader that hangs never responds. A voter that has refused may notice the silence a moment later,
		// so another round succeeds long before this one would time out.
		if pending == 0 || (pending == 1 && awaitsLeader && wasRefused) {
			return false, nil
		}
		select {
		case resp := <-responses:
			if resp.Term > req.Term {
				return false, s.enterTerm(ctx, resp.Term)
			}
			if resp.Granted {
				granted++
			}
			awaitsLeader = awaitsLeader && !resp.isFromLeader
			wasRefused = wasRefused || resp.isRefusal
		case <-ctx.Done():
			return false, ctx.Err()
		case <-s.ctx.Done():
			return false, context.Cause(s.ctx)
		}
	}
	return s.CampaignInTerm(ctx, req.Term)
}

// CampaignInTerm starts an election if this node is still in the given term, and reports whether it tried to. A
// later term means that another candidate was faster, and a second election would depose it.
func (s *Store) CampaignInTerm(ctx context.Context, term uint64) (bool, error) {
	// Raft may be persisting a later term right now. A round trip through its main loop waits for that.
	err := s.runCall(ctx, func() error {
		_ = s.awaitFuture(s.raft.VerifyLeader()) // only the round trip matters
		return nil
	})
	if err != nil || s.raft.CurrentTerm() != term {
		return false, err
	}
	return true, s.campaign(ctx)
}

// newPreVoteRequest returns a pre-vote request for the current term.
func (s *Store) newPreVoteRequest() *raft.RequestPreVoteRequest {
	last := s.lastEntry()
	return &raft.RequestPreVoteRequest{
		RPCHeader: s.rpcHeader(), Term: s.raft.CurrentTerm(), LastLogIndex: last.Index, LastLogTerm: last.Term,
	}
}

// lastEntry returns the position of the last entry, which may be that of a snapshot. During a truncation of the log, it
// may return an earlier one.
func (s *Store) lastEntry() disk.Position {
	var last raft.Log
	if err := s.disk.ReadEntry(s.raft.LastIndex(), &last); err != nil {
		return s.snapshots.Newest()
	}
	return disk.Position{Index: last.Index, Term: last.Term}
}
