package rebalance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// loopFixture fakes the dependencies of a Loop: the log, gossip, leases and other nodes. All hooks
// succeed immediately.
type loopFixture struct {
	mu        sync.Mutex
	topo      *topology.Topology
	term      uint64 // 0 while another node leads
	entries   []fsm.Entry
	commitErr error // if set, Commit fails with this error
	members   []topology.Member
	leases    map[string]Lease // by UUID
	behind    bool             // if set, WaitVersion blocks until its context is done
	waitCalls int              // the number of WaitVersion calls

	log  bytes.Buffer
	wake chan struct{}
	loop *Loop
}

func newLoopFixture(partitions, nodes int) *loopFixture {
	fixture := &loopFixture{
		topo: &topology.Topology{}, term: 1, leases: make(map[string]Lease), wake: make(chan struct{}, 1),
	}
	fixture.apply(fsm.Bootstrap{
		ClusterID: "c", Hash: "xxhash64",
		Config: topology.Config{ClusterName: "c", PartitionCount: partitions, ReplicationFactor: 2},
	})
	for i := range nodes {
		fixture.join(i)
	}
	fixture.loop = NewLoop(LoopConfig{
		Store: fixture, Members: fixture.Members, Lease: fixture.Lease, WaitVersion: fixture.WaitVersion,
		Self: "u-" + nodeID(0), Wake: fixture.wake,
		Logger: slog.New(slog.NewTextHandler(&fixture.log, nil)),
	})
	return fixture
}

func (fixture *loopFixture) apply(cmds ...fsm.Command) {
	entry := fsm.Entry{At: time.Now().UnixMilli(), Commands: cmds}
	fixture.topo, _ = fsm.Apply(fixture.topo, fixture.topo.Version+1, entry)
}

func (fixture *loopFixture) join(i int) {
	n := topology.Node{ID: nodeID(i), UUID: "u-" + nodeID(i), Incarnation: 1, Weight: 1}
	fixture.members = append(slices.Clone(fixture.members),
		topology.Member{NodeID: n.ID, UUID: n.UUID, Incarnation: 1, State: topology.MemberAlive})
	fixture.leases[n.UUID] = Lease{Renewing: true}
	fixture.apply(fsm.RegisterNode{Node: n})
}

func (fixture *loopFixture) Leading() (uint64, bool) {
	fixture.mu.Lock()
	defer fixture.mu.Unlock()
	return fixture.term, fixture.term > 0
}

func (fixture *loopFixture) Topology() *topology.Topology {
	fixture.mu.Lock()
	defer fixture.mu.Unlock()
	return fixture.topo
}

func (fixture *loopFixture) Members() []topology.Member {
	fixture.mu.Lock()
	defer fixture.mu.Unlock()
	return fixture.members
}

func (fixture *loopFixture) Lease(n *topology.Node) Lease {
	fixture.mu.Lock()
	defer fixture.mu.Unlock()
	return fixture.leases[n.UUID]
}

func (fixture *loopFixture) Commit(_ context.Context, e fsm.Entry) (fsm.Result, error) {
	fixture.mu.Lock()
	defer fixture.mu.Unlock()
	fixture.entries = append(fixture.entries, e)
	if fixture.commitErr != nil {
		return fsm.Result{}, fixture.commitErr
	}
	fixture.topo, _ = fsm.Apply(fixture.topo, fixture.topo.Version+1, e)
	d := dryRun{topo: fixture.topo, index: fixture.topo.Version}
	d.acknowledgeHooks()
	fixture.topo = d.topo
	return fsm.Result{}, nil
}

func (fixture *loopFixture) WaitVersion(ctx context.Context, _ string, _ uint64) error {
	fixture.mu.Lock()
	fixture.waitCalls++
	behind := fixture.behind
	fixture.mu.Unlock()
	if behind {
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

// run runs the loop for the duration of f. It must be called in a synctest bubble.
func (fixture *loopFixture) run(t *testing.T, f func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := fixture.loop.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	synctest.Wait()
	f()
	cancel()
	wg.Wait()
}

// update calls f under the lock, wakes the loop and waits until the loop is idle.
func (fixture *loopFixture) update(f func()) {
	fixture.mu.Lock()
	f()
	fixture.mu.Unlock()
	select {
	case fixture.wake <- struct{}{}:
	default:
	}
	synctest.Wait()
}

// advanceClock advances the fake clock and waits until the loop is idle.
func advanceClock(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (fixture *loopFixture) replicaCount(i int) int {
	return fixture.Topology().Public().Loads()[nodeID(i)].Replicas
}

func TestLoop_Converges(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 3)
		fixture.run(t, func() {
			if fixture.replicaCount(0)+fixture.replicaCount(1)+fixture.replicaCount(2) != 16 {
				t.Errorf("loads = %+v, want 16 replicas in total", fixture.topo.Public().Loads())
			}
			advanceClock(time.Minute)
			for _, p := range fixture.Topology().Partitions {
				if p.Primary == "" || p.InSync() != 2 || p.Move != nil {
					t.Errorf("got %+v, want a primary, 2 in-sync replicas and no move", p)
				}
			}
			for _, e := range fixture.entries {
				if now := time.Now().UnixMilli(); e.At > now || e.At < now-61_000 {
					t.Errorf("entry timestamp = %d, want within 61 s before %d", e.At, now)
				}
			}
		})
	})
}

func TestLoop_DelaysCanBeSkippedOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(32, 2)
		roles := func(node int) int { return fsm.PrimaryCounts(fixture.Topology())[nodeID(node)] }
		fixture.run(t, func() {
			advanceClock(30 * time.Second)
			fixture.update(func() { fixture.join(2) })
			advanceClock(time.Second)
			fixture.update(func() { fixture.join(3) })
			if roles(2) == 0 || roles(3) != 0 {
				t.Fatalf("two nodes of a series have %d and %d roles, want only the second to wait", roles(2), roles(3))
			}
			fixture.loop.PlanNow()
			synctest.Wait()
			if roles(3) != 8 {
				t.Errorf("the fourth node has %d roles, want 8 without a delay", roles(3))
			}
			fixture.update(func() { fixture.join(4) })
			if roles(4) != 0 {
				t.Error("the next join also skipped the delay")
			}
		})
	})
}

func TestLoop_FailsOverOnLeaseExpiry(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 3)
		fixture.run(t, func() {
			advanceClock(time.Minute)
			// Gossip reports a node dead while it renews its lease. The loop only logs one warning.
			fixture.update(func() {
				fixture.members = slices.Clone(fixture.members)
				fixture.members[1].State = topology.MemberDead
				fixture.members[1].Evidence = topology.EvidenceSilence
				fixture.leases["u-"+nodeID(1)] = Lease{Renewing: true, Remaining: time.Second}
			})
			advanceClock(10 * time.Second)
			if n := strings.Count(fixture.log.String(), "is UDP blocked?"); n != 1 ||
				!fixture.Topology().Active(nodeID(1)) {
				t.Errorf("got %d warnings and active = %v, want 1 warning and an active node",
					n, fixture.Topology().Active(nodeID(1)))
			}
			fixture.update(func() { fixture.leases["u-"+nodeID(1)] = Lease{Expired: true} })
			if fixture.Topology().Active(nodeID(1)) {
				t.Error("the node is still active after its lease expired")
			}
			for _, p := range fixture.Topology().Partitions {
				if p.Primary == nodeID(1) || p.Primary == "" {
					t.Errorf("%s has primary %q, want a surviving node", p.ID, p.Primary)
				}
			}
		})
	})
}

// The loop logs a mass failure pause every minute, so that recent logs explain why nothing heals.
func TestLoop_LogsPauseEveryMinute(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 5)
		fixture.run(t, func() {
			advanceClock(time.Minute)
			fixture.update(func() {
				for i := 3; i < 5; i++ {
					fixture.apply(fsm.FailNode{
						Node: nodeID(i), UUID: "u-" + nodeID(i), Incarnation: 1, Reason: topology.DownCrash,
					})
				}
			})
			advanceClock(150 * time.Second)
			if n := strings.Count(fixture.log.String(), "healing is paused"); n != 3 {
				t.Errorf("got %d pause warnings in two and a half minutes, want 3", n)
			}
		})
	})
}

// A problem that is resolved and then recurs is logged again, despite the hourly rate limit.
func TestLoop_LogsRecurringProblem(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 3)
		fixture.run(t, func() {
			for i := range 4 {
				fixture.update(func() {
					fixture.members = slices.Clone(fixture.members)
					fixture.members[1].State, fixture.members[1].Evidence = topology.MemberAlive, ""
					if i%2 == 1 {
						fixture.members[1].State = topology.MemberDead
						fixture.members[1].Evidence = topology.EvidenceSilence
					}
				})
				advanceClock(10 * time.Second)
			}
			if n := strings.Count(fixture.log.String(), "is UDP blocked?"); n != 2 {
				t.Errorf("got %d warnings, want 2", n)
			}
		})
	})
}

func TestLoop_ActsOnlyOnLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 3)
		fixture.term = 0
		fixture.run(t, func() {
			advanceClock(time.Minute)
			if len(fixture.entries) != 0 {
				t.Fatalf("a follower committed %+v", fixture.entries)
			}
			fixture.update(func() { fixture.term = 7 })
			if fixture.replicaCount(0) == 0 {
				t.Error("the new leader placed no replicas")
			}
		})
	})
}

// A new term resets the loop's memory, so the HealAfter timer restarts.
func TestLoop_NewTermResetsTimers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 4)
		fixture.run(t, func() {
			advanceClock(time.Minute)
			fixture.update(func() {
				fixture.apply(fsm.FailNode{
					Node: nodeID(1), UUID: "u-" + nodeID(1), Incarnation: 1, Reason: topology.DownCrash,
				})
			})
			advanceClock(50 * time.Second)
			fixture.update(func() { fixture.term++ })
			downNodeHasReplicas := func() bool {
				return slices.ContainsFunc(fixture.Topology().Partitions, func(p *topology.Partition) bool {
					return p.Replica(nodeID(1)) != nil
				})
			}
			advanceClock(50 * time.Second)
			if !downNodeHasReplicas() {
				t.Error("healed although the new leader saw the loss 50 s ago")
			}
			advanceClock(20 * time.Second)
			if downNodeHasReplicas() {
				t.Error("the partitions did not heal after HealAfter")
			}
		})
	})
}

func TestLoop_RetriesFailedCommit(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 3)
		fixture.commitErr = errors.New("no quorum")
		fixture.run(t, func() {
			advanceClock(time.Second)
			if n := len(fixture.entries); n < 10 || n > 25 {
				t.Errorf("got %d attempts in a second, want one every 50 ms", n)
			}
			fixture.update(func() { fixture.commitErr = nil })
			advanceClock(100 * time.Millisecond)
			if fixture.replicaCount(0) == 0 {
				t.Error("the loop placed no replicas after commits began to succeed")
			}
		})
	})
}

// The source of a move keeps its data until every node has applied the move, or until settleTimeout.
func TestLoop_CompletesMoveAfterAllNodesApply(t *testing.T) {
	t.Parallel()
	for _, behind := range []bool{false, true} {
		t.Run(fmt.Sprintf("behind %v", behind), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				fixture := newLoopFixture(4, 3)
				fixture.run(t, func() {
					advanceClock(time.Minute)
					fixture.update(func() {
						fixture.behind = behind
						p := fixture.topo.Partitions[0]
						to := ""
						for i := range 3 {
							if p.Replica(nodeID(i)) == nil {
								to = nodeID(i)
							}
						}
						m, err := ManualMove(fixture.topo, p.ID, "", to)
						if err != nil {
							t.Fatal(err)
						}
						fixture.apply(m)
						d := dryRun{topo: fixture.topo, index: fixture.topo.Version}
						d.acknowledgeHooks()
						d.acknowledgeHooks()
						fixture.topo = d.topo
						if q := fixture.topo.Partitions[0]; q.Move == nil || q.Move.Stage != topology.StageSettle {
							t.Fatalf("got %+v, want a move in StageSettle", q)
						}
					})
					settled := func() bool { return fixture.Topology().Partitions[0].Move == nil }
					advanceClock(9 * time.Second)
					if settled() == behind || fixture.waitCalls == 0 {
						t.Errorf("settled = %v after %d WaitVersion calls, want %v after at least one call",
							settled(), fixture.waitCalls, !behind)
					}
					advanceClock(2 * time.Second)
					if !settled() {
						t.Error("the move did not complete after settleTimeout")
					}
				})
			})
		})
	}
}
