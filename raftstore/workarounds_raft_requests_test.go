package raftstore

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// isolateWithUncommitted cuts off the leader, lets it append entries, and waits until the others have a new leader.
func (c *cluster) isolateWithUncommitted(entries int) (former *member) {
	c.t.Helper()
	former = c.leader()
	c.net.setPartitioned(former.addr, true)
	var commits sync.WaitGroup
	for range entries {
		commits.Go(func() {
			if _, err := c.commitName(former, "never committed"); err == nil {
				c.t.Error("a partitioned leader committed an entry")
			}
		})
	}
	commits.Wait()
	c.waitUntil("a new leader", func() bool { return c.leader() != nil && c.leader() != former })
	return former
}

func TestSnapshot_ReplacesTheUncommittedEntriesOfAFormerLeader(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{snapshotThreshold: 1 << 20, snapshotInterval: time.Hour, trailingLogs: 12})
		former := c.isolateWithUncommitted(25)
		for i := range 20 {
			c.mustCommitName(fmt.Sprint(i))
		}
		leader := c.leader().store
		if err := leader.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		if end := leader.snapshots.Newest(); former.store.LastIndex() <= end.Index {
			t.Fatalf("the former leader's log does not reach beyond the snapshot %+v, so the test proves nothing", end)
		}
		c.mustCommitName("after the snapshot")

		former.store.transport.Intercept(func(ctx context.Context, rpc raft.RPC) *raft.RPCResponse {
			time.Sleep(10 * time.Millisecond) // An endless series of rejections would otherwise stop the clock.
			return former.store.intercept(ctx, rpc)
		})
		c.net.setPartitioned(former.addr, false)
		c.waitUntil("it has caught up", func() bool { return appliedName(former) == "after the snapshot" })
		if got, want := former.store.snapshots.Newest(), leader.snapshots.Newest(); got != want {
			t.Errorf("the former leader has the snapshot %+v, want %+v", got, want)
		}
		former.crash()
		former.start()
		c.mustCommitName("after the restart")
		c.waitUntil("the former leader follows", func() bool { return appliedName(former) == "after the restart" })
	})
}

// A leader of the last release may send a commit index beyond the end of its request.
func TestAppendEntries_CommitsNothingBeyondTheRequest(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{snapshotThreshold: 1 << 20, snapshotInterval: time.Hour, trailingLogs: 1})
		former := c.isolateWithUncommitted(25)
		former.crash()
		for i := range 10 {
			c.mustCommitName(fmt.Sprint(i))
		}
		leader := c.leader().store
		if err := leader.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		end := leader.snapshots.Newest()
		former.addr = "elsewhere:9001" // Only the snapshot reaches it there.
		former.start()
		feed := &sender{store: leader, term: leader.Term(), to: Server{UUID: former.id.UUID(), Address: former.addr}}
		if accepted, err := feed.sendSnapshot(t.Context()); !accepted || former.store.LastIndex() <= end.Index {
			t.Fatalf("the snapshot has ended with %v, and the node has %+v, so the test proves nothing",
				err, former.store.Consensus())
		}

		c.mustCommitName("after the snapshot")
		rpc := raft.RPC{Command: &raft.AppendEntriesRequest{
			RPCHeader: leader.rpcHeader(), Term: leader.Term(),
			PrevLogEntry: end.Index, PrevLogTerm: end.Term, LeaderCommitIndex: leader.raft.CommitIndex(),
		}}
		former.store.intercept(t.Context(), rpc)
		resp, ok := former.store.transport.Dispatch(rpc)
		if !ok || !resp.Response.(*raft.AppendEntriesResponse).Success {
			t.Fatalf("the request is rejected: %+v", resp)
		}
		synctest.Wait()
		if got := appliedName(former); got != "9" {
			t.Errorf("the former leader has applied %q, want the snapshot's last entry", got)
		}
	})
}

// A snapshot could otherwise take back the entries that the node has applied after it.
func TestSnapshot_IsSkippedIfTheLogHasItsLastEntry(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		c.mustCommitName("applied")
		store := c.leader().store
		last := store.lastEntry()
		for end, wantSkipped := range map[disk.Position]bool{
			last:                                     true,
			{Index: last.Index, Term: last.Term + 1}: false,
			{Index: last.Index + 1, Term: last.Term}: false,
		} {
			req := &raft.InstallSnapshotRequest{Term: end.Term, LastLogIndex: end.Index, LastLogTerm: end.Term}
			if resp := store.intercept(t.Context(), raft.RPC{Command: req}); (resp != nil) != wantSkipped {
				t.Errorf("a log ends at %+v, and a snapshot at %+v: got %+v, want it skipped: %t",
					last, end, resp, wantSkipped)
			}
		}
	})
}

func TestTrimToSnapshot(t *testing.T) {
	t.Parallel()
	snapshot := disk.Position{Index: 10, Term: 2}
	for name, tt := range map[string]struct {
		previous     disk.Position // Three entries of the same term follow it.
		wantPrevious uint64
		wantIndexes  []uint64
	}{
		"after the snapshot":          {disk.Position{Index: 11, Term: 2}, 11, []uint64{12, 13, 14}},
		"at its end":                  {snapshot, 0, []uint64{11, 12, 13}},
		"across its end":              {disk.Position{Index: 8, Term: 2}, 0, []uint64{11}},
		"within it":                   {disk.Position{Index: 2, Term: 1}, 0, nil},
		"from a later-term recovery":  {disk.Position{Index: 8, Term: 3}, 8, []uint64{9, 10, 11}},
		"from the start of a new log": {disk.Position{}, 0, nil},
	} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: tt.previous.Index, PrevLogTerm: tt.previous.Term}
		for i := range uint64(3) {
			req.Entries = append(req.Entries, &raft.Log{Index: tt.previous.Index + i + 1, Term: tt.previous.Term})
		}
		trimToSnapshot(req, snapshot)
		var indexes []uint64
		for _, entry := range req.Entries {
			indexes = append(indexes, entry.Index)
		}
		if req.PrevLogEntry != tt.wantPrevious || !slices.Equal(indexes, tt.wantIndexes) {
			t.Errorf("%s: got the entries %v after %d, want %v after %d",
				name, indexes, req.PrevLogEntry, tt.wantIndexes, tt.wantPrevious)
		}
	}
}

// requestVote passes the vote request of an early election to a member, and reports whether it gets the vote.
func requestVote(voter *member, uuid, addr string, term uint64, last disk.Position) bool {
	rpc := raft.RPC{Command: &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(uuid), Addr: []byte(addr)},
		Term:      term, LastLogIndex: last.Index, LastLogTerm: last.Term, LeadershipTransfer: true,
	}}
	voter.store.intercept(voter.t.Context(), rpc)
	resp, ok := voter.store.transport.Dispatch(rpc)
	return ok && resp.Response.(*raft.RequestVoteResponse).Granted
}

func TestVote_IsRepeatedOnlyForTheSameNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		voter, elected, other := c.members[0], c.members[1], c.members[2]
		c.net.setPartitioned(voter.addr, true)
		term, last := voter.store.Term()+1, voter.store.lastEntry()
		if !requestVote(voter, elected.id.UUID(), elected.addr, term, last) {
			t.Fatal("the first candidate has not got the vote")
		}
		voter.crash()
		voter.start()
		if requestVote(voter, other.id.UUID(), elected.addr, term, last) {
			t.Error("a second candidate has got the vote, because it has the address of the first")
		}
		if !requestVote(voter, elected.id.UUID(), elected.addr, term, last) {
			t.Error("the first candidate has not got its vote again")
		}
	})
}

func TestElection_SucceedsAlthoughAVoterHasMissedThePromotionOfTheCandidate(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 2, tuning{})
		leader, laggard, promoted := c.members[0], c.members[1], c.add("node-3", tuning{})
		c.register(promoted)
		c.net.setPartitioned(laggard.addr, true)
		promotion := VoterChange{Action: Promote, UUID: promoted.id.UUID(), Address: promoted.addr}
		if err := leader.store.changeVoters(t.Context(), promotion, leader.store.configIndex()); err != nil {
			t.Fatal(err)
		}
		leader.crash()
		c.net.setPartitioned(laggard.addr, false)
		c.waitUntil("the new voter leads", promoted.store.IsLeader)
	})
}

func TestElection_SucceedsAlthoughTheLeaderFailsDuringADemotion(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader, demoted := c.leader(), c.add("node-4", tuning{})
		c.register(demoted)
		promotion := VoterChange{Action: Promote, UUID: demoted.id.UUID(), Address: demoted.addr}
		if err := leader.store.changeVoters(t.Context(), promotion, 0); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, m := range c.members[:3] {
			c.net.setPartitioned(m.addr, m != leader)
		}
		demotion := VoterChange{Action: Demote, UUID: promotion.UUID}
		if err := leader.store.changeVoters(t.Context(), demotion, 0); err == nil {
			t.Fatal("the demotion is committed, so the test proves nothing")
		}
		leader.crash()
		for _, m := range c.members {
			c.net.setPartitioned(m.addr, false)
		}
		c.waitUntil("three of four voters have a leader", func() bool { return c.leader() != nil })
	})
}

// A former voter, or a node that an offline recovery has left behind, must not depose the leader.
func TestElection_IgnoresAnUnknownCandidateThatIsNotAhead(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		term, last := leader.store.Term(), leader.store.lastEntry()
		for _, end := range []disk.Position{last, {Index: 1, Term: term + 5}, {Index: last.Index + 5}} {
			if requestVote(leader, "candidate", "candidate:9001", term+9, end) || leader.store.Term() != term {
				t.Errorf("a candidate whose log ends with %+v has disturbed a leader with %+v", end, last)
			}
		}
	})
}
