package systemtest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/workload"
)

func withoutRideThrough(_ int, o *clusterkit.Options) { o.Failover.RideThrough = -1 }

// workLog records when jobs, locks and handlers begin and end. It is safe for concurrent use.
type workLog struct {
	mu   sync.Mutex
	runs []*workRun
}

type workRun struct {
	node, name   string
	began, ended time.Time
}

// run records work that lasts until ctx is done.
func (l *workLog) run(ctx context.Context, node, name string) {
	r := &workRun{node: node, name: name, began: time.Now()}
	l.mu.Lock()
	l.runs = append(l.runs, r)
	l.mu.Unlock()
	<-ctx.Done()
	l.mu.Lock()
	defer l.mu.Unlock()
	r.ended = time.Now()
}

// list returns the runs with the name, or all runs for "", oldest first.
func (l *workLog) list(name string) (runs []workRun) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.runs {
		if name == "" || r.name == name {
			runs = append(runs, *r)
		}
	}
	return runs
}

// workCluster has five voters, of which node 0 is the Raft leader. Each runs a job in its partitions, and serves an
// event stream at /stream and its ID at /id.
type workCluster struct {
	ownerCluster
	log   *workLog
	locks map[string]*lock.Table
}

func newWorkCluster(t *testing.T, rideThrough time.Duration, options ...clustertest.Option) workCluster {
	options = append(options, func(_ int, o *clusterkit.Options) { o.Failover.RideThrough = rideThrough })
	c := workCluster{log: new(workLog), locks: make(map[string]*lock.Table)}
	c.ownerCluster = newOwnerCluster(t, 5, func(ck *clusterkit.ClusterKit) {
		id := ck.GetMyNodeID()
		c.locks[id] = lock.New(ck, "locks")
		workload.RunOnPrimary(ck, "work", func(ctx context.Context, _ int, token clusterkit.FencingToken) error {
			c.log.run(ctx, id, token.PartitionID)
			return nil
		})
		ck.Mount(workload.Route(ck, "test", queryKey, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprintln(w, id)
			if r.URL.Path == "/stream" {
				_ = http.NewResponseController(w).Flush()
				c.log.run(r.Context(), id, "stream")
			}
		})))
	}, options...)
	time.Sleep(15 * time.Second) // The nodes become voters.
	return c
}

// holdLock makes node i wait for a lock, and then hold it for as long as it can.
func (c workCluster) holdLock(i int, name string) {
	locks := c.locks[nodeID(i)]
	go func() {
		if held, err := locks.Lock(c.t.Context(), name); err == nil {
			c.log.run(held.Context(), nodeID(i), name)
		}
	}()
	time.Sleep(50 * time.Millisecond)
}

// openStream opens a stream through the node entry to the node owner.
func (c workCluster) openStream(entry, owner int) {
	c.t.Helper()
	response, err := c.open(entry, "GET /stream?key="+c.keyOn(owner), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = response.Body.Close() })
	if _, err := bufio.NewReader(response.Body).ReadString('\n'); err != nil {
		c.t.Fatal(err)
	}
}

// startWork gives each follower a lock, a stream of its own and one that another follower forwards.
func (c workCluster) startWork() {
	for i := 1; i <= 4; i++ {
		c.holdLock(i, fmt.Sprint("lock-", i))
		c.openStream(i, i)
		c.openStream(i%4+1, i)
	}
}

// endedSince returns the work on the followers that has ended since a time.
func (c workCluster) endedSince(since time.Time) (ended []string) {
	for _, r := range c.log.list("") {
		if r.node != nodeID(0) && !r.ended.Before(since) {
			ended = append(ended, fmt.Sprintf("%s on %s after %v", r.name, r.node, r.ended.Sub(since)))
		}
	}
	return ended
}

// loseLeader isolates the leader, and delays the messages of the followers for a while, as on a busy machine.
func (c workCluster) loseLeader(delay, duration time.Duration) {
	c.Partition(0)
	for i := 1; i <= 4; i++ {
		c.Delay(i, delay)
	}
	time.Sleep(duration)
	for i := 1; i <= 4; i++ {
		c.Delay(i, 0)
	}
}

func TestRideThrough_LostLeaderEndsNoWorkElsewhere(t *testing.T) {
	const ms = time.Millisecond
	// A round trip of 100 ms or more outlasts the stagger of the campaigns, so the votes split. One that suddenly
	// outlasts the rest of the lease looks like a cut, so the longer delays begin before the leader is lost.
	for name, test := range map[string]struct {
		before, after time.Duration
		options       []clustertest.Option
	}{
		"no delay":        {},
		"sudden delay":    {after: 50 * ms},
		"non-voters":      {after: 50 * ms, options: []clustertest.Option{withoutVote(1)}},
		"delay of 25 ms":  {before: 25 * ms, after: 25 * ms},
		"delay of 50 ms":  {before: 50 * ms, after: 50 * ms},
		"delay of 100 ms": {before: 100 * ms, after: 100 * ms},
		"growing delay":   {before: 100 * ms, after: 150 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newWorkCluster(t, 0, test.options...)
				c.startWork()
				for _, i := range c.Running() {
					c.Delay(i, test.before)
				}
				time.Sleep(3 * time.Second)
				failed := time.Now()
				c.loseLeader(test.after, 1500*time.Millisecond)
				time.Sleep(15 * time.Second)
				if ended := c.endedSince(failed); len(ended) > 0 {
					t.Errorf("work has ended on healthy nodes: %q", ended)
				}
			})
		})
	}
}

// This is the control of the test above: its elections do outlast the leases.
func TestRideThrough_NegativeValueEndsWorkWithTheLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWorkCluster(t, -1)
		c.startWork()
		failed := time.Now()
		c.loseLeader(50*time.Millisecond, time.Second)
		if ended := c.endedSince(failed); len(ended) < 4*4 {
			t.Errorf("got the ends %q, want those of a job, a lock and two streams on each follower", ended)
		}
	})
}

func TestRideThrough_SuccessorsWaitButRequestsDoNot(t *testing.T) {
	const rideThrough = 5 * time.Second
	// Each event follows the failover of node 1, while its work may still run. The successor is the new primary.
	for name, event := range map[string]func(c workCluster, successor int){
		"nothing else":      func(workCluster, int) {},
		"successor crashes": func(c workCluster, successor int) { c.Kill(successor) },
		"Raft leader stops": func(c workCluster, _ int) { _ = c.Stop(0) },
		"node is removed":   func(c workCluster, _ int) { c.removeNode(1) },
		"partitions split":  func(c workCluster, _ int) { c.removeNode(1); c.splitWhenHealed() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newWorkCluster(t, rideThrough)
				key := c.keyOn(1)
				partition := c.partitionOf(key).ID
				c.holdLock(1, "lock")
				for i := 2; i <= 4; i++ {
					c.holdLock(i, "lock")
				}
				c.openStream(1, 1)
				failed := time.Now()
				c.Partition(1)
				time.Sleep(600 * time.Millisecond)
				successor := c.partitionOf(key).Primary
				wantReply(t, c.send(2, "GET /id?key="+key, ""), 200, successor)
				if took := time.Since(failed); successor == nodeID(1) || took > 700*time.Millisecond {
					t.Fatalf("%s has responded after %v, want a new primary within 700ms", successor, took)
				}
				event(c, int(successor[len(successor)-1]-'0'))
				if time.Since(failed) > rideThrough-time.Second {
					t.Fatal("the event has not happened during the ride-through")
				}
				time.Sleep(2*rideThrough + time.Second)

				took := c.log.list("stream")[0].ended.Sub(failed)
				if took < 0 || took > 500*time.Millisecond {
					t.Errorf("the stream on the isolated node has ended after %v", took)
				}
				// The cluster cannot know that, so it waits for the whole ride-through.
				for _, r := range append(c.log.list("lock"), c.log.list(partition)...) {
					if waited := r.began.Sub(failed); waited > 0 && waited < rideThrough {
						t.Errorf("%s has begun on %s after only %v", r.name, r.node, waited)
					}
				}
				c.expectSuccession("lock", "lock", failed)
				c.expectSuccession(partition, partition, failed)
				if t := raftState(c.Node(2)); t.SplitAt > 0 {
					c.expectSuccession(partition, t.Partitions[c.partitionOf(key).Index%6+6].ID, failed)
				}
			})
		})
	}
}

func (c workCluster) removeNode(i int) {
	if err := c.Node(0).Admin().RemoveNode(c.t.Context(), nodeID(i), true); err != nil {
		c.t.Fatal(err)
	}
}

func (c workCluster) splitWhenHealed() {
	eventually(c.t, "the split", func() bool { return c.Node(0).Admin().SplitPartitions(c.t.Context(), 12) == nil })
}

// expectSuccession checks that the work next has begun after the failure of node 1, but only once the work previous
// had ended there.
func (c workCluster) expectSuccession(previous, next string, failed time.Time) {
	c.t.Helper()
	var ended time.Time
	for _, r := range c.log.list(previous) {
		if r.node == nodeID(1) && !r.began.After(failed) { // The work may have returned to node 1 since.
			ended = r.ended
		}
	}
	for _, r := range c.log.list(next) {
		if r.began.After(failed) {
			if ended.Before(failed) || r.began.Before(ended.Add(100*time.Millisecond)) {
				c.t.Errorf("%s began after %v, and its predecessor ended after %v", next, r.began.Sub(failed),
					ended.Sub(failed))
			}
			return
		}
	}
	c.t.Errorf("%s has no successor", previous)
}

func TestRideThrough_CrashCausesNoWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWorkCluster(t, time.Minute)
		partition := c.partitionOf(c.keyOn(1)).ID
		before := len(c.log.list(partition))
		c.Kill(1)
		time.Sleep(200 * time.Millisecond)
		if len(c.log.list(partition)) == before {
			t.Error("the job has no successor yet")
		}
	})
}

func TestFailover_LeavesTheRolesOfHealthyNodesInPlace(t *testing.T) {
	// With two replicas, each partition has only one successor, so the failover leaves the primaries uneven.
	manyPartitions := func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 32 }
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 5, func(ck *clusterkit.ClusterKit) {
			workload.Route(ck, "test", queryKey, http.NotFoundHandler())
		}, withReplicas(2), manyPartitions)
		time.Sleep(15 * time.Second)
		before := c.Node(0).Snapshot()
		c.Kill(1)
		time.Sleep(50 * time.Second)
		for i, p := range c.Node(0).Snapshot().Partitions {
			if old := before.Partitions[i]; old.Primary != nodeID(1) && p.Epoch != old.Epoch {
				t.Errorf("%s has moved from %s to %s", p.ID, old.Primary, p.Primary)
			}
		}
	})
}

func TestRideThrough_EndsWhenTheNodeLearnsOfItsFailover(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWorkCluster(t, time.Minute)
		held, err := c.locks[nodeID(1)].Lock(t.Context(), "lock", lock.WithTTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		c.openStream(1, 1)
		failed := time.Now()
		c.Partition(1)
		time.Sleep(time.Second)
		c.Heal()
		time.Sleep(10 * time.Second)
		for _, r := range c.log.list("") {
			if r.node == nodeID(1) && !r.began.After(failed) && r.ended.IsZero() {
				t.Errorf("%s still runs", r.name)
			}
		}
		if cause := context.Cause(held.Context()); !errors.Is(cause, lock.ErrLost) {
			t.Errorf("the lock's context has the cause %v, want ErrLost", cause)
		}
	})
}

// The handler responds a second after the fault, when its node has no lease. It is still the owner only if the voters
// have lost each other, and it has not lost them.
func TestRideThrough_RespondsOnlyWithALease(t *testing.T) {
	responses := map[string]func(http.ResponseWriter){
		"nothing": func(http.ResponseWriter) {},
		"header":  func(w http.ResponseWriter) { w.WriteHeader(http.StatusNoContent) },
		"body":    func(w http.ResponseWriter) { fmt.Fprint(w, "done") },
		"hijacked": func(w http.ResponseWriter) {
			conn, buffered, _ := http.NewResponseController(w).Hijack()
			fmt.Fprint(buffered, "HTTP/1.1 204 No Content\r\n\r\n")
			_ = errors.Join(buffered.Flush(), conn.Close())
		},
	}
	for _, isCutOff := range []bool{false, true} {
		t.Run(fmt.Sprint("cut off: ", isCutOff), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 4, func(ck *clusterkit.ClusterKit) {
					serve := func(w http.ResponseWriter, r *http.Request) {
						time.Sleep(time.Second)
						if p, _ := ck.GetPartition(queryKey(r)); ck.IsPrimary(p) {
							t.Error("the node still has a lease")
						}
						responses[r.URL.Path[1:]](w)
					}
					ck.Mount(workload.Route(ck, "test", queryKey, http.HandlerFunc(serve)))
				}, withoutStorage, withoutVote(1))
				time.Sleep(15 * time.Second) // The nodes become voters.
				replies := make(map[string]<-chan reply)
				for name := range responses {
					replies[name] = c.sendAsync(1, "GET /"+name+"?key="+c.keyOn(1), "")
				}
				time.Sleep(10 * time.Millisecond)
				if isCutOff {
					c.Partition(1)
				} else {
					c.Partition(0)
					c.cutBothWays(2, 3)
					time.Sleep(1100 * time.Millisecond)
					c.Heal()
				}
				for name, pending := range replies {
					if got := <-pending; (got.status/100 == 2) == isCutOff {
						t.Errorf("%s: got status %d and %q", name, got.status, got.body)
					}
				}
			})
		})
	}
}
