package raftstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// campaign makes this node, a voter, call an election now, as if the leader had
// asked it to take over. It is for a voter that knows the leader to be dead:
// safety does not depend on who campaigns, but a live leader would be
// deposed. It returns when the election has begun; a leader does nothing.
func (s *Store) campaign(ctx context.Context) error {
	if s.raft.State() == raft.Leader {
		return nil
	}
	if !s.IsVoter() {
		return errors.New("raftstore: campaign: this node is not a voter")
	}
	if s.raft.State() == raft.Candidate {
		// An election that was begun and not won is ended, so that another can begin at once.
		if err := s.enterTerm(ctx, s.raft.CurrentTerm()+1); err != nil {
			return err
		}
	}
	if err := s.inject(ctx, &raft.TimeoutNowRequest{RPCHeader: s.header()}); err != nil {
		return fmt.Errorf("raftstore: campaign: %w", err)
	}
	return nil
}

// nobody is the address of no node, which is given no vote.
const nobody = "nobody"

// enterTerm has this node follow in a later term: it asks itself for a vote in it, for nobody.
func (s *Store) enterTerm(ctx context.Context, term uint64) error {
	req := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(s.id), Addr: []byte(nobody)},
		Term:      term, LeadershipTransfer: true, // whoever led before
	}
	if err := s.inject(ctx, req); err != nil {
		return fmt.Errorf("raftstore: enter term %d: %w", term, err)
	}
	return nil
}

// PreVote asks the other voters whether they would vote for this node, which
// changes nothing anywhere, and campaigns if a majority would: one that knows a
// leader, is in a later term, or has more in its log, says no. So it is for a voter that
// cannot tell whether there is a leader, or an election. The question names the present
// term, and not the next: whoever is in a later one has seen another candidate, which a
// campaign would depose. Then this node enters that term. It reports whether it campaigned.
func (s *Store) PreVote(ctx context.Context) (bool, error) {
	if s.raft.State() == raft.Leader || !s.IsVoter() {
		return false, nil
	}
	req, others := s.preVote(), s.otherVoters()
	answers := make(chan raft.RequestPreVoteResponse, len(others))
	for _, server := range others {
		s.await(func() error {
			var resp raft.RequestPreVoteResponse
			err := s.trans.RequestPreVote(server.ID, server.Address, req, &resp)
			resp.Granted = err == nil && resp.Granted
			answers <- resp
			return nil // what was answered counts
		})
	}
	for yes, left := 1, len(others); yes < quorum(len(others)+1); left-- {
		if left == 0 {
			return false, nil
		}
		select {
		case a := <-answers:
			if a.Term > req.Term {
				return false, s.enterTerm(ctx, a.Term)
			}
			if a.Granted {
				yes++
			}
		case <-ctx.Done():
			return false, ctx.Err()
		case <-s.life.Done():
			return false, context.Cause(s.life)
		}
	}
	return s.CampaignIn(ctx, req.Term)
}

// CampaignIn is campaign, unless this node has left the term meanwhile: then another
// candidate was quicker, whom a second campaign would depose. Raft may be storing that
// one's term just now, and says so when it has answered a question. It reports whether it campaigned.
func (s *Store) CampaignIn(ctx context.Context, term uint64) (bool, error) {
	err := s.do(ctx, func() error {
		_ = s.awaitFuture(s.raft.VerifyLeader()) // whether it leads does not matter
		return nil
	})
	if err != nil || s.raft.CurrentTerm() != term {
		return false, err
	}
	return true, s.campaign(ctx)
}

// preVote is the question whether a voter of this node's term would vote for it now.
func (s *Store) preVote() *raft.RequestPreVoteRequest {
	last, lastTerm, _ := s.logIndexes()
	return &raft.RequestPreVoteRequest{
		RPCHeader: s.header(), Term: s.raft.CurrentTerm(), LastLogIndex: last, LastLogTerm: lastTerm,
	}
}
