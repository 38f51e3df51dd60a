package raftstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

// newFedCluster returns a cluster with three voters, and its fourth member, which does not vote.
func newFedCluster(t *testing.T, tune tuning) (c *cluster, nonVoter *member) {
	t.Helper()
	c = newCluster(t, 3, tune)
	nonVoter = c.add("node-4", tune)
	c.register(nonVoter)
	c.waitUntil("the non-voter has the topology", c.converged)
	time.Sleep(syncDelay) // The entries so far are now on its disk.
	synctest.Wait()
	return c, nonVoter
}

// mustCommitName commits a name through the leader, and waits until the members have done all that they can do without
// any time passing.
func (c *cluster) mustCommitName(name string) {
	c.t.Helper()
	if _, err := c.commitName(c.leader(), name); err != nil {
		c.t.Fatal(err)
	}
	synctest.Wait()
}

// losePower stops the member, and returns its DataDir to the state before the stop, which syncs the log.
func (m *member) losePower() {
	m.t.Helper()
	image := filepath.Join(m.t.TempDir(), "image")
	if err := os.CopyFS(image, os.DirFS(m.dir)); err != nil {
		m.t.Fatal(err)
	}
	m.crash()
	copyFile(m.t, filepath.Join(image, "raft.db"), filepath.Join(m.dir, "raft.db"))
}

// countingStore counts the writes of a Backend.
type countingStore struct {
	disk.Backend
	writes atomic.Int64
}

func (s *countingStore) StoreLogs(logs []*raft.Log) error {
	s.writes.Add(1)
	return s.Backend.StoreLogs(logs)
}

func (s *countingStore) Set(key, value []byte) error {
	s.writes.Add(1)
	return s.Backend.Set(key, value)
}

// countRequests counts the AppendEntries requests that the member receives from now on.
func countRequests(m *member) *atomic.Int64 {
	requests := new(atomic.Int64)
	m.store.transport.Intercept(func(ctx context.Context, rpc raft.RPC) *raft.RPCResponse {
		if _, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
			requests.Add(1)
		}
		return m.store.intercept(ctx, rpc)
	})
	return requests
}

func TestFeed_CommitCostsOneRequestAndNoWrite(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var stores []*countingStore
		c, nonVoter := newFedCluster(t, tuning{wrap: func(inner disk.Backend) disk.Backend {
			stores = append(stores, &countingStore{Backend: inner})
			return stores[len(stores)-1]
		}})
		if got := len(c.leader().store.Servers()); got != 3 {
			t.Errorf("the Raft configuration has %d servers, want only the 3 voters", got)
		}
		if got := c.leader().store.Consensus().NonVoters; !slices.Equal(got, []string{nonVoter.id.UUID()}) {
			t.Errorf("the non-voters are %v, want node-4", got)
		}

		const commits = 10
		requests, writes := countRequests(nonVoter), &stores[3].writes
		writes.Store(0)
		for i := range commits {
			c.mustCommitName(fmt.Sprint(i))
			if got := appliedName(nonVoter); got != fmt.Sprint(i) {
				t.Fatalf("the non-voter has applied %q after commit %d", got, i)
			}
		}
		if requests.Load() != commits || writes.Load() != 0 {
			t.Errorf("%d commits cost %d requests and %d writes", commits, requests.Load(), writes.Load())
		}
		time.Sleep(syncDelay)
		synctest.Wait()
		if writes.Load() != 1 {
			t.Errorf("after %v the non-voter has written %d times, want once", syncDelay, writes.Load())
		}
	})
}

func TestFeed_NewLeaderDeliversItsFirstChangeInOneRequest(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		requests := countRequests(nonVoter)
		if err := c.leader().store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		c.mustCommitName("failover")
		leader, _ := nonVoter.store.Leader()
		if appliedName(nonVoter) != "failover" || leader != c.leader().id.UUID() || requests.Load() != 1 {
			t.Errorf("after %d requests the non-voter has %q, and follows %s", requests.Load(), appliedName(nonVoter),
				leader)
		}
	})
}

func TestFeed_IdleNonVoterKnowsTheLeader(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		if err := c.leader().store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range 300 {
			time.Sleep(2 * feedAnnouncementDelay)
			if leader, _ := nonVoter.store.Leader(); leader != c.leader().id.UUID() || !nonVoter.store.Healthy() {
				t.Fatalf("the non-voter has lost the leader: %+v", nonVoter.store.Consensus())
			}
		}
	})
}

func TestFeed_SendsNoUncommittedEntry(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		leader, last := c.leader(), nonVoter.store.LastIndex()
		for _, m := range c.members[:3] {
			c.net.setPartitioned(m.addr, m != leader)
		}
		requests := countRequests(nonVoter)
		if _, err := c.commitName(leader, "uncommitted"); !errors.Is(err, topology.ErrUnknown) {
			t.Fatalf("a commit without a quorum: got %v, want ErrUnknown", err)
		}
		if requests.Load() == 0 || nonVoter.store.LastIndex() != last {
			t.Errorf("after %d requests the non-voter's log ends with %d, want at least one request and %d",
				requests.Load(), nonVoter.store.LastIndex(), last)
		}
	})
}

func TestFeed_ResendsWhatAPowerFailureLost(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		synced := nonVoter.store.LastIndex()
		if err := c.leader().store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		c.mustCommitName("lost")
		nonVoter.losePower()
		if state := readState(t, nonVoter.dir); state.LastIndex != synced {
			t.Fatalf("the log ends with %d after the power failure, want %d", state.LastIndex, synced)
		}
		nonVoter.start()
		c.waitUntil("the non-voter has the entry again", func() bool { return appliedName(nonVoter) == "lost" })
	})
}

func TestFeed_PromotedNodeSyncsEveryEntry(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		c.mustCommitName("deferred")
		promotion := VoterChange{Action: Promote, UUID: nonVoter.id.UUID(), Address: nonVoter.addr}
		c.follower(c.leader()).crash() // Every commit now needs the new voter.
		store := c.leader().store
		if err := store.changeVoters(t.Context(), promotion, store.configIndex()); err != nil {
			t.Fatal(err)
		}
		c.mustCommitName("needed")
		nonVoter.losePower()
		if state := readState(t, nonVoter.dir); state.LastIndex != store.LastIndex() {
			t.Errorf("the voter's log ends with %d after a power failure, want %d", state.LastIndex, store.LastIndex())
		}
	})
}

func TestFeed_TakesOverADemotedVoter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, _ := newFedCluster(t, tuning{})
		failed := c.follower(c.leader())
		failed.crash()
		c.waitUntil("the voter is replaced", func() bool { return !c.leader().store.isVoter(failed.id.UUID()) })
		c.mustCommitName("later")
		failed.start()
		if !failed.store.IsVoter() {
			t.Fatal("the node knows of its demotion, so the test proves nothing")
		}
		for deadline := time.Now().Add(time.Second); appliedName(failed) != "later" || failed.store.IsVoter(); {
			if time.Now().After(deadline) {
				t.Fatalf("the former voter has not caught up: %+v", failed.store.Consensus())
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

func TestFeed_DeliversADemotionThatCommitsAfterItsTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader, slow, demoted := c.members[0].store, c.members[1].store, c.members[2].store
		synctest.Wait()
		stall, endStall := context.WithCancel(t.Context())
		slow.StallWrites(stall.Done())
		err := leader.changeVoters(t.Context(), VoterChange{Action: Demote, UUID: string(demoted.id)}, 0)
		endStall()
		if err == nil {
			t.Fatal("the demotion has not timed out, so the test proves nothing")
		}
		if synctest.Wait(); demoted.IsVoter() {
			t.Error("the node has not learned of its demotion")
		}
	})
}

func TestFeed_SendsASnapshotAndThenEntries(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		shortLog := tuning{snapshotThreshold: 1 << 20, snapshotInterval: time.Hour, trailingLogs: 1}
		c, nonVoter := newFedCluster(t, shortLog)
		nonVoter.crash()
		for i := range 2 * logCacheEntries {
			c.mustCommitName(fmt.Sprint(i))
		}
		if err := c.leader().store.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		c.mustCommitName("after the snapshot")
		nonVoter.start()
		c.waitUntil("the non-voter has caught up", func() bool { return appliedName(nonVoter) == "after the snapshot" })
		if nonVoter.store.Consensus().SnapshotIndex == 0 {
			t.Fatal("the non-voter has received no snapshot")
		}

		// A late copy of the snapshot must not undo the entry after it.
		leader := c.leader().store
		to := Server{UUID: nonVoter.id.UUID(), Address: nonVoter.addr}
		late := &sender{store: leader, term: leader.Term(), to: to}
		if accepted, err := late.sendSnapshot(t.Context()); !accepted || err != nil {
			t.Fatalf("the second snapshot: accepted %t, %v", accepted, err)
		}
		if got := appliedName(nonVoter); got != "after the snapshot" {
			t.Errorf("the topology has gone back to %q", got)
		}
	})
}

// The node's snapshot is followed by one entry, its own promotion, which the next leader replaces.
func TestFeed_ReplacesAnUncommittedEntryAfterASnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		shortLog := tuning{snapshotThreshold: 1 << 20, snapshotInterval: time.Hour, trailingLogs: 1}
		c, nonVoter := newFedCluster(t, shortLog)
		nonVoter.crash()
		for i := range 2 * logCacheEntries {
			c.mustCommitName(fmt.Sprint(i))
		}
		old := c.leader()
		if err := old.store.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		nonVoter.start()
		c.waitUntil("the non-voter has the snapshot", c.converged)
		for _, m := range c.members[:3] {
			c.net.setPartitioned(m.addr, m != old)
		}
		promotion := VoterChange{Action: Promote, UUID: nonVoter.id.UUID(), Address: nonVoter.addr}
		err := old.store.changeVoters(t.Context(), promotion, old.store.configIndex())
		if status := nonVoter.store.Consensus(); err == nil || status.LastLogIndex != status.SnapshotIndex+1 {
			t.Fatalf("the promotion has ended with %v, and the node has %+v, so the test proves nothing", err, status)
		}

		old.crash()
		for _, m := range c.members {
			c.net.setPartitioned(m.addr, m == nonVoter)
		}
		c.waitUntil("another leader", func() bool { return c.leader() != nil })
		nonVoter.store.transport.Intercept(func(ctx context.Context, rpc raft.RPC) *raft.RPCResponse {
			time.Sleep(10 * time.Millisecond) // An endless series of rejections would otherwise stop the clock.
			return nonVoter.store.intercept(ctx, rpc)
		})
		c.net.setPartitioned(nonVoter.addr, false)
		c.mustCommitName("next term")
		time.Sleep(time.Second)
		if got := appliedName(nonVoter); got != "next term" {
			t.Errorf("the non-voter has applied %q: %+v", got, nonVoter.store.Consensus())
		}
	})
}

// A sender's first guess may name an entry that the node has already replaced with a snapshot.
func TestFeed_FindsTheEndOfACompactedLog(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		nonVoter := c.add("node-4", tuning{snapshotThreshold: 1 << 20, snapshotInterval: time.Hour, trailingLogs: 1})
		c.register(nonVoter)
		c.mustCommitName("changed")
		for range 5 {
			c.mustCommitName("changed") // This entry changes nothing.
		}
		c.waitUntil("the non-voter has all entries", func() bool {
			return nonVoter.store.Consensus().AppliedIndex == c.leader().store.LastIndex()
		})
		if err := nonVoter.store.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		if err := c.leader().store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		c.mustCommitName("next term")
		if got := appliedName(nonVoter); got != "next term" {
			t.Errorf("the non-voter has applied %q", got)
		}
	})
}

func TestFeed_LeaderYieldsToALaterTerm(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		later := c.leader().store.Term() + 5
		voter := c.follower(c.leader()).store
		id := raft.ServerID(nonVoter.id.UUID())
		req := &raft.RequestVoteRequest{RPCHeader: voter.rpcHeader(), Term: later, LeadershipTransfer: true}
		addr := transport.ServerAddress(id, nonVoter.addr)
		err := voter.transport.RequestVote(id, addr, req, new(raft.RequestVoteResponse))
		if err != nil || nonVoter.store.Term() != later {
			t.Fatalf("the non-voter is in term %d, want %d: %v", nonVoter.store.Term(), later, err)
		}
		c.waitUntil("a later leader", func() bool { l := c.leader(); return l != nil && l.store.Term() > later })
		c.mustCommitName("accepted")
		c.waitUntil("the non-voter follows it", func() bool { return appliedName(nonVoter) == "accepted" })
	})
}

func TestFeed_EndsWithTheRemovalOfTheNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		uuid := nonVoter.id.UUID()
		for _, cmd := range []fsm.Command{
			fsm.SetIntent{Node: "node-4", UUID: uuid, Intent: topology.IntentLeave},
			fsm.RemoveNode{Node: "node-4", UUID: uuid},
		} {
			result, err := c.leader().store.Commit(t.Context(), fsm.Entry{Commands: []fsm.Command{cmd}})
			if err := errors.Join(err, result.Err()); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if nonVoter.store.Topology().Node("node-4") != nil {
			t.Error("the node has not learned of its removal")
		}
		requests := countRequests(nonVoter)
		c.mustCommitName("not for node-4")
		time.Sleep(2 * feedHeartbeatInterval)
		if requests.Load() != 0 {
			t.Errorf("the removed node has received %d more requests", requests.Load())
		}
		nonVoter.losePower()
		if n := readState(t, nonVoter.dir).Topology.Node("node-4"); n != nil {
			t.Errorf("after a power failure the node has forgotten that it left: %+v", n)
		}
	})
}

func TestMembers_KnownAfterARestartWithoutAQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		c.close()
		for _, m := range []*member{c.members[0], nonVoter} {
			m.start()
			var addrs []string
			for _, server := range m.store.Members() {
				addrs = append(addrs, server.Address)
			}
			slices.Sort(addrs)
			if got, want := strings.Join(addrs, " "), "node-1:9001 node-2:9001 node-3:9001 node-4:9001"; got != want {
				t.Errorf("%s knows the members %q, want %q", m.name, got, want)
			}
		}
	})
}

func TestRecover_FromANonVoter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		c.mustCommitName("last")
		c.close()
		recoverDir(t, nonVoter.dir)
		nonVoter.start()
		c.waitUntil("the survivor leads", func() bool { return c.leader() == nonVoter })
		if got := appliedName(nonVoter); got != "last" {
			t.Errorf("the recovered topology has %q, want the last commit", got)
		}
	})
}
