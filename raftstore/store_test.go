package raftstore

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

func TestBootstrap_SingleNodeLeadsImmediately(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &cluster{t: t, net: newMemNet()}
		m := c.add("node-1", tuning{})
		defer c.close()
		if m.store.hasState() {
			t.Error("a new store has state")
		}
		start := time.Now()
		if err := m.store.Bootstrap(t.Context(), bootstrapCommand); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("Bootstrap took %v, want no wait for an election timeout", d)
		}
		bootstrapped := m.store.Topology().Bootstrapped()
		bound := waitFor(func() bool { return m.id.ClusterID() == "c-1" })
		if !bootstrapped || !bound {
			t.Error("the topology is empty, or the identity has no cluster ID")
		}
		if err := m.store.Bootstrap(t.Context(), bootstrapCommand); !errors.Is(err, ErrHasState) {
			t.Errorf("second Bootstrap: got %v, want ErrHasState", err)
		}
		firstIncarnation := m.id.Incarnation()
		m.crash()
		m.start()
		start = time.Now()
		c.waitUntil("the node leads again", func() bool { return m.store.IsLeader() })
		if d := time.Since(start); d > 200*time.Millisecond {
			t.Errorf("the only voter waited %v for an election", d)
		}
		if !m.store.Topology().Bootstrapped() || m.id.Incarnation() != firstIncarnation+1 {
			t.Errorf("after a restart: bootstrapped = %v, incarnation = %d; want true and one more than %d",
				m.store.Topology().Bootstrapped(), m.id.Incarnation(), firstIncarnation)
		}
	})
}

// The node may crash before any write of its bootstrap. It must then close promptly, and succeed after a restart.
func TestBootstrap_CompletesAfterACrashAtAnyWrite(t *testing.T) {
	for write, hasCrashed := int64(1), true; hasCrashed; write++ {
		bubble.Test(t, func(t *testing.T) {
			ctx, crash := context.WithCancel(t.Context())
			defer crash()
			fragile := &fragileDisk{ctx: ctx, crash: crash, latency: func() time.Duration { return 0 }}
			c := &cluster{t: t, net: newMemNet()}
			m := c.add("node-1", tuning{wrap: func(inner disk.Backend) disk.Backend {
				fragile.Backend = inner
				return fragile
			}})
			defer c.close()
			fragile.fatalWrite.Store(write)
			if hasCrashed = m.store.Bootstrap(t.Context(), bootstrapCommand) != nil; !hasCrashed {
				if write == 1 {
					t.Error("the bootstrap has succeeded without a write")
				}
				return
			}
			m.crash()
			m.tune = tuning{}
			m.start()
			if err := m.store.Bootstrap(t.Context(), bootstrapCommand); err != nil {
				t.Errorf("after a crash before write %d: %v", write, err)
			}
		})
	}
}

// waitFor polls a condition for up to two seconds, and reports whether it became true.
func waitFor(ok func() bool) bool {
	for range 100 {
		if ok() {
			return true
		}
		time.Sleep(20 * time.Millisecond)
	}
	return false
}

func TestCommit_ReachesFollowersImmediately(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		time.Sleep(time.Second)
		for i, name := range []string{"a", "b", "c", "d"} {
			before := leader.store.raft.LastIndex()
			if _, err := c.commitName(leader, name); err != nil {
				t.Fatal(err)
			}
			if appliedName(leader) != name {
				t.Fatalf("commit %d: not published on the leader", i)
			}
			// Simulated time stands still while the nodes work. Without the broadcast, followers would learn
			// the commit index only after CommitTimeout.
			time.Sleep(10 * time.Millisecond)
			if n := leader.store.raft.LastIndex() - before; n != 1 {
				t.Errorf("commit %d: appended %d entries, want 1", i, n)
			}
			for _, m := range c.members {
				if appliedName(m) != name {
					t.Errorf("commit %d: %s has not applied it", i, m.name)
				}
			}
		}
	})
}

// Followers must learn the commit index even if the caller stopped waiting, or if another commit was in
// flight and then failed.
func TestCommit_BroadcastsWithoutWaitingCaller(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, stores := newFaultyCluster(t)
		leader := c.leader()
		time.Sleep(time.Second)
		wantApplied := func(name string) {
			t.Helper()
			time.Sleep(10 * time.Millisecond)
			for _, m := range c.members {
				if appliedName(m) != name {
					t.Errorf("%s: %s has not applied it", name, m.name)
				}
			}
		}

		n := *leader.store.Topology().Node("node-1")
		n.Name = "caller timed out"
		gate := make(chan struct{})
		stores[leader].stall.Store(&gate)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		defer cancel()
		_, err := leader.store.Commit(ctx, fsm.Entry{Commands: []fsm.Command{fsm.RegisterNode{Node: n}}})
		if !errors.Is(err, topology.ErrUnknown) {
			t.Fatalf("commit on a stalled disk: got %v, want ErrUnknown", err)
		}
		stores[leader].stall.Store(nil)
		close(gate)
		wantApplied("caller timed out")

		leader.store.commitSlots <- struct{}{} // simulates a second commit in flight
		if _, err := c.commitName(leader, "concurrent commit"); err != nil {
			t.Fatal(err)
		}
		leader.store.finishCommit()
		wantApplied("concurrent commit")
	})
}

func TestCommit_RejectedOnFollower(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		for _, m := range c.members {
			if m == c.leader() {
				continue
			}
			if _, err := c.commitName(m, "x"); !errors.Is(err, topology.ErrUnavailable) {
				t.Errorf("%s: %v, want ErrUnavailable", m.name, err)
			}
			uuid, addr := m.store.Leader()
			if uuid != c.leader().id.UUID() || addr != c.leader().addr {
				t.Errorf("%s: got leader %s at %s, want the current leader", m.name, uuid, addr)
			}
		}
	})
}

func TestElection_StartsAfterHeartbeatTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		oldLeader := c.leader()
		oldLeader.crash()
		start := time.Now()
		c.waitUntil("a new leader", func() bool { return c.leader() != nil })
		// In about two of five rounds, both voters time out together and split the vote. Each round takes
		// several seconds. Real nodes avoid this by campaigning in turn; see package election.
		if d := time.Since(start); d < time.Second || d > 30*time.Second {
			t.Errorf("the election took %v, want between 1s and 30s", d)
		}
	})
}

func TestTransferLeadership_CompletesQuickly(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		oldLeader := c.leader()
		time.Sleep(time.Second)
		start := time.Now()
		if err := oldLeader.store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		oldLeader.crash()
		c.waitUntil("a new leader", func() bool { return c.leader() != nil })
		if d := time.Since(start); d > 200*time.Millisecond {
			t.Errorf("the transfer took %v, want at most 200ms", d)
		}
		// The new leader may have heard only from the old one so far. A commit needs the remaining voter.
		c.put(c.leader(), "key", []byte("value"))
		if err := c.leader().store.TransferLeadership(t.Context()); err != nil {
			t.Errorf("transfer with one voter down: %v", err)
		}
	})
}

// One follower has just stopped, so its last response is recent. The other one is stopping, like the leader.
func TestTransferLeadership_SkipsAVoterThatIsDown(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader, stopping, down := c.members[0], c.members[1].node(), c.members[2].node()
		c.members[2].crash()
		entry := fsm.Entry{Commands: []fsm.Command{
			fsm.FailNode{Node: down.ID, UUID: down.UUID, Incarnation: down.Incarnation, Reason: topology.DownStopped},
			fsm.ExpectRestart{Node: stopping.ID, UUID: stopping.UUID, TTL: time.Minute, Force: true},
			fsm.ExpectRestart{Node: leader.name, UUID: leader.id.UUID(), TTL: time.Minute, Force: true},
		}}
		if _, err := leader.store.Commit(t.Context(), entry); err != nil {
			t.Fatal(err)
		}

		start := time.Now()
		err := leader.store.ReconcileVoters(t.Context(), c.live)
		if d := time.Since(start); err != nil || d > 100*time.Millisecond {
			t.Fatalf("got %v after %v, want nil within 100ms", err, d)
		}
		c.put(leader, "key", []byte("value")) // A transfer would block this commit.

		// A leader that is about to exit still hands over to the voter that runs.
		if err := leader.store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the running voter leads", c.members[1].store.IsLeader)
	})
}

// Only the leader has the longer timeout that spaces out its heartbeats. A node that steps down returns to
// the normal timeout.
func TestHeartbeatInterval_LongerOnLeader(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		oldLeader := c.leader()
		time.Sleep(time.Second)
		if err := oldLeader.store.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("a new leader", func() bool { l := c.leader(); return l != nil && l != oldLeader })
		time.Sleep(20 * time.Millisecond) // the old leader updates its configuration asynchronously
		for _, m := range c.members {
			got, want := m.store.raft.ReloadableConfig(), heartbeatTimeout
			if m == c.leader() {
				want = want * 3 / 2
			}
			if got.HeartbeatTimeout != want || got.ElectionTimeout != want {
				t.Errorf("%s, leading %v: %+v, want %v", m.name, m == c.leader(), got, want)
			}
		}
		leader := c.leader()
		time.Sleep(time.Minute)
		if c.leader() != leader {
			t.Error("the leader changed during an idle minute")
		}
	})
}

func TestRestart_WholeClusterKeepsState(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		if _, err := c.commitName(c.leader(), "kept"); err != nil {
			t.Fatal(err)
		}
		version := c.leader().store.Topology().Version
		for _, m := range c.members {
			m.crash()
		}
		for _, m := range c.members {
			m.start()
			if !m.store.hasState() {
				t.Errorf("%s: no state after a restart", m.name)
			}
			if err := m.store.Bootstrap(t.Context(), bootstrapCommand); !errors.Is(err, ErrHasState) {
				t.Errorf("%s: Bootstrap after a restart: got %v, want ErrHasState", m.name, err)
			}
		}
		c.waitUntil("a leader", func() bool { return c.leader() != nil && c.converged() })
		if l := c.leader(); appliedName(l) != "kept" || l.store.Topology().Version != version {
			t.Errorf("got name %q, version %d; want kept, %d", appliedName(l), l.store.Topology().Version, version)
		}
		if err := fsm.Check(c.leader().store.Topology()); err != nil {
			t.Error(err)
		}
	})
}

// smallSnapshots makes Raft take a snapshot after only a few entries.
var smallSnapshots = tuning{trailingLogs: 4, snapshotThreshold: 16, snapshotInterval: 100 * time.Millisecond}

func TestSnapshot_ReachesNewAndRestartedNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, smallSnapshots)
		leader := c.leader()
		down := c.follower(leader)
		down.crash()
		for range 60 {
			if _, err := c.commitName(leader, time.Now().String()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		c.waitUntil("a snapshot", func() bool { return leader.store.Consensus().SnapshotIndex > 20 })
		last := *leader.store.Topology().Node("node-1")
		last.Name = "last"
		if _, err := leader.store.Commit(t.Context(), fsm.Entry{
			ID: "entry-last", Commands: []fsm.Command{fsm.RegisterNode{Node: last}},
		}); err != nil {
			t.Fatal(err)
		}
		down.start()
		newcomer := c.add("node-4", smallSnapshots)
		c.register(newcomer)
		c.waitUntil("both caught up", func() bool {
			return appliedName(down) == "last" && appliedName(newcomer) == "last" && c.converged()
		})
		if _, ok := fsm.FindReceipt(newcomer.store.Topology(), "entry-last"); !ok {
			t.Error("the receipt did not survive")
		}
		if err := fsm.Check(newcomer.store.Topology()); err != nil {
			t.Error(err)
		}
		newcomer.crash()
		newcomer.start()
		if !newcomer.store.Topology().Bootstrapped() {
			t.Error("the topology is empty after a restart from a snapshot")
		}
		c.waitUntil("convergence", c.converged)
		// From here on, configIndex reads the configuration's index from the snapshot.
		if err := newcomer.store.campaign(t.Context()); err == nil {
			t.Error("a non-voter started an election")
		}
		if err := down.store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the restarted node leads", down.store.IsLeader)
		fifthNode := c.add("node-5", smallSnapshots)
		c.register(fifthNode)
		c.waitUntil("five voters", func() bool { return len(down.store.Voters()) == 5 })
	})
}

func TestCommit_ReceiptResolvesUnknownOutcome(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		for _, m := range c.members {
			if m != leader {
				c.net.setPartitioned(m.addr, true)
			}
		}
		n := *leader.store.Topology().Node("node-1")
		n.Name = "unknown"
		e := fsm.Entry{ID: "entry-1", Commands: []fsm.Command{fsm.RegisterNode{Node: n}}}
		_, err := leader.store.Commit(t.Context(), e)
		if !errors.Is(err, topology.ErrUnknown) || !strings.Contains(err.Error(), "entry-1") {
			t.Fatalf("commit without a quorum: %v, want ErrUnknown with the ID", err)
		}
		if _, ok := fsm.FindReceipt(leader.store.Topology(), "entry-1"); ok {
			t.Error("got a receipt for an uncommitted entry")
		}
		for _, m := range c.members {
			c.net.setPartitioned(m.addr, false)
		}
		// If another node won the election, the entry would be lost, which ErrUnknown allows. Make the node
		// that has the entry win.
		if err := leader.store.campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("the entry is applied everywhere", func() bool {
			for _, m := range c.members {
				if _, ok := fsm.FindReceipt(m.store.Topology(), "entry-1"); !ok {
					return false
				}
			}
			return true
		})
		c.waitUntil("a leader", func() bool { return c.leader() != nil })
		r, err := c.leader().store.Commit(t.Context(), e)
		if err != nil || r.Outcomes[0].Changed() {
			t.Errorf("retry of the same entry: got %+v, %v; want no change", r, err)
		}
	})
}

func TestClose_LeaksNoGoroutinesUnderLoad(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		// The bubble panics if any goroutine outlives the test.
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		done := make(chan struct{})
		writing := make(chan struct{}, 1)
		for range 8 {
			go func() {
				for i := 0; ; i++ {
					if i == 5 {
						wakeup.Signal(writing)
					}
					if _, err := c.commitName(leader, time.Now().String()); err != nil {
						done <- struct{}{}
						return
					}
				}
			}()
		}
		// Simulated time does not advance while the writers run, so wait for a signal instead of sleeping.
		<-writing
		store := leader.store
		if err := store.Close(); err != nil {
			t.Error(err)
		}
		for range 8 {
			<-done
		}
		if err := store.Close(); err != nil {
			t.Errorf("second close: %v", err)
		}
		synctest.Wait()
	})
}
