package raftstore

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestCampaign_WinsAfterLeaderCrash(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		oldLeader := c.leader()
		time.Sleep(5 * time.Second)
		term := oldLeader.store.Term()
		oldLeader.crash()
		start := time.Now()
		var candidate *member
		for _, m := range c.members {
			if m.store != nil {
				candidate = m
				break
			}
		}
		if err := candidate.store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the candidate leads", candidate.store.IsLeader)
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("the election took %v, want at most 100ms", d)
		}
		if candidate.store.Term() <= term {
			t.Error("the term did not increase")
		}
		if _, err := c.commitName(candidate, "after"); err != nil {
			t.Fatal(err)
		}
		oldLeader.start()
		c.waitUntil("the old leader follows", func() bool { return appliedName(oldLeader) == "after" })
		if oldLeader.store.IsLeader() {
			t.Error("the old leader still reports that it leads")
		}
	})
}

// A candidate whose election lacked a quorum wins immediately when it campaigns again with one.
func TestCampaign_RetriesFailedElection(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		time.Sleep(5 * time.Second)
		c.leader().crash()
		var running []*member
		for _, m := range c.members {
			if m.store != nil {
				running = append(running, m)
			}
		}
		candidate, other := running[0], running[1]
		other.crash()
		if err := candidate.store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(500 * time.Millisecond)
		if state := candidate.store.raft.State(); state != raft.Candidate {
			t.Fatalf("without a quorum: got state %v, want Candidate", state)
		}
		other.start()
		start := time.Now()
		if err := candidate.store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the candidate leads", candidate.store.IsLeader)
		if d := time.Since(start); d > 500*time.Millisecond {
			t.Errorf("the second election took %v, want at most 500ms", d)
		}
	})
}

// PreVote changes nothing while there is a leader or no quorum. Otherwise it elects a leader immediately.
func TestPreVote_CampaignsOnlyWithQuorumAndNoLeader(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		time.Sleep(5 * time.Second)
		term := leader.store.Term()
		var other *member
		for _, m := range c.members {
			if m != leader {
				other = m
			}
		}
		if campaigned, err := other.store.PreVote(t.Context()); campaigned || err != nil {
			t.Errorf("with a leader: campaigned %v, %v", campaigned, err)
		}
		time.Sleep(time.Second)
		if leader.store.Term() != term || !leader.store.IsLeader() {
			t.Error("the pre-vote deposed the leader")
		}
		for _, m := range c.members {
			m.crash()
		}
		other.start()
		if campaigned, err := other.store.PreVote(t.Context()); campaigned || err != nil {
			t.Errorf("without a quorum: campaigned %v, %v", campaigned, err)
		}
		if got := other.store.Term(); got != term {
			t.Errorf("a pre-vote without a quorum changed the term from %d to %d", term, got)
		}
		for _, m := range c.members {
			if m != other {
				m.start()
			}
		}
		start := time.Now()
		if campaigned, err := leader.store.PreVote(t.Context()); !campaigned || err != nil {
			t.Errorf("after a full restart: campaigned %v, %v", campaigned, err)
		}
		c.waitUntil("the node leads", leader.store.IsLeader)
		if d := time.Since(start); d > 200*time.Millisecond {
			t.Errorf("the election took %v, want at most 200ms", d)
		}
	})
}

// A peer in a later term may already have voted for another candidate. The node that runs the pre-vote must
// enter that term instead of starting a competing election.
func TestPreVote_DoesNotDisruptLaterElection(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		time.Sleep(5 * time.Second)
		c.leader().crash()
		var running []*member
		for _, m := range c.members {
			if m.store != nil {
				running = append(running, m)
			}
		}
		candidate, peer := running[0].store, running[1].store
		laterTerm := candidate.Term() + 1
		if err := peer.enterTerm(t.Context(), laterTerm); err != nil {
			t.Fatal(err)
		}
		if campaigned, err := candidate.PreVote(t.Context()); campaigned || err != nil {
			t.Errorf("with a peer in a later term: campaigned %v, %v", campaigned, err)
		}
		if got := candidate.Term(); got != laterTerm {
			t.Errorf("got term %d, want the peer's term %d", got, laterTerm)
		}
		if campaigned, err := candidate.CampaignInTerm(t.Context(), laterTerm-1); campaigned || err != nil {
			t.Errorf("CampaignInTerm with a stale term: campaigned %v, %v", campaigned, err)
		}
		if campaigned, err := candidate.PreVote(t.Context()); !campaigned || err != nil {
			t.Errorf("after the later term elected no leader: campaigned %v, %v", campaigned, err)
		}
		c.waitUntil("the node leads", candidate.IsLeader)
	})
}

func TestCampaign_RedialsRestartedPeer(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		oldLeader := c.leader()
		var followers []*member
		for _, m := range c.members {
			if m != oldLeader {
				followers = append(followers, m)
			}
		}
		// The election leaves a connection in the pool, and the peer's restart breaks it.
		if err := followers[0].store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the candidate leads", followers[0].store.IsLeader)
		followers[1].crash()
		followers[1].start()
		if err := oldLeader.store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the old leader leads", oldLeader.store.IsLeader)
		time.Sleep(2 * time.Second)
		oldLeader.crash()
		start := time.Now()
		if err := followers[0].store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the candidate leads", followers[0].store.IsLeader)
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("the election over broken pooled connections took %v, want at most 100ms", d)
		}
	})
}

// Every voter can take over the leadership promptly, including one that has just lost an election.
func TestTransferLeadership_SucceedsToLoserOfElection(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		time.Sleep(5 * time.Second)
		oldLeader := c.leader()
		var followers []*member
		for _, m := range c.members {
			if m != oldLeader {
				followers = append(followers, m)
			}
		}
		winner, loser := followers[0].store, followers[1].store
		c.net.setPartitioned(loser.config.Address, true)
		for _, candidate := range []*Store{loser, winner} {
			if err := candidate.campaign(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		c.waitUntil("the winner leads", winner.IsLeader)
		c.net.setPartitioned(loser.config.Address, false)
		c.waitUntil("the loser has the winner's log", func() bool {
			progress, _ := winner.transport.Peers.Get(loser.id)
			return progress.Match == winner.raft.LastIndex()
		})
		if state := loser.raft.State(); state != raft.Candidate {
			t.Fatalf("after the election: got state %v, want Candidate", state)
		}

		start := time.Now()
		excluded := map[raft.ServerID]bool{oldLeader.store.id: true}
		if err := winner.transferExcluding(t.Context(), excluded); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the loser leads", loser.IsLeader)
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("the transfer took %v, want at most 100ms", d)
		}
	})
}

func TestPreVote_DoesNotWaitForAHungLeaderAfterARefusal(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		time.Sleep(5 * time.Second)
		follower := c.follower(leader)
		c.net.setPartitioned(leader.addr, true)
		c.net.listen(leader.addr) // Nothing accepts from this listener, so a dial hangs.
		c.net.setPartitioned(leader.addr, false)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if campaigned, err := follower.store.PreVote(ctx); campaigned || err != nil {
			t.Errorf("campaigned %v, %v; want a prompt refusal", campaigned, err)
		}
	})
}
