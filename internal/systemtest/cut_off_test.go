package systemtest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

func withoutVote(node int) clustertest.Option {
	return func(i int, o *clusterkit.Options) { o.NonVoter = i == node }
}

func (c ownerCluster) cutBothWays(a, b int) {
	c.Cut(a, b)
	c.Cut(b, a)
}

// awaitReplacement returns the time at which the node observer sees that a key has left its owner.
func (c ownerCluster) awaitReplacement(key string, owner, observer int) time.Time {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if p, err := c.Node(observer).GetPartition(key); err == nil && p.Primary != nodeID(owner) {
			return time.Now()
		}
	}
	c.t.Fatalf("%s still owns %q", nodeID(owner), key)
	return time.Time{}
}

func TestCutOff_WorkEndsBeforeItsSuccessorCanStart(t *testing.T) {
	const (
		margin = -25 * time.Millisecond
		// A node that reaches a majority learns of its replacement with its next question.
		nextQuestion = 21 * time.Millisecond
	)
	fromLeader := func(c workCluster) { c.cutBothWays(0, 1) }
	for name, test := range map[string]struct {
		owner, observer int
		options         []clustertest.Option
		// leaderDelay makes the other voters store an entry long before they learn that it is committed.
		leaderDelay time.Duration
		cut         func(workCluster)
		overlap     time.Duration
	}{
		"follower":    {owner: 1, cut: func(c workCluster) { c.Partition(1) }, overlap: margin},
		"leader":      {observer: 2, cut: func(c workCluster) { c.Partition(0) }, overlap: margin},
		"two of five": {owner: 1, cut: func(c workCluster) { c.Partition(1, 2) }, overlap: margin},
		"two of five with the leader": {
			owner: 1, observer: 2, cut: func(c workCluster) { c.Partition(0, 1) }, overlap: margin,
		},
		"non-voter": {
			owner: 1, options: []clustertest.Option{withoutVote(1)},
			cut: func(c workCluster) { c.Partition(1) }, overlap: margin,
		},
		"receives nothing": {owner: 1, overlap: margin, cut: func(c workCluster) {
			for _, i := range []int{0, 2, 3, 4} {
				c.Cut(i, 1)
			}
		}},
		"only from the leader": {owner: 1, cut: fromLeader, overlap: nextQuestion},
		"only from a distant leader": {
			owner: 1, leaderDelay: 50 * time.Millisecond, cut: fromLeader, overlap: nextQuestion,
		},
		"from the leader, and then from all": {owner: 1, overlap: 300 * time.Millisecond, cut: func(c workCluster) {
			fromLeader(c)
			time.Sleep(300 * time.Millisecond)
			c.Partition(1)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newWorkCluster(t, 0, test.options...)
				c.Delay(0, test.leaderDelay)
				time.Sleep(2 * time.Second)
				key := c.keyOn(test.owner)
				c.holdLock(test.owner, "lock")
				c.openStream(test.owner, test.owner)
				time.Sleep(time.Second)
				failed := time.Now()
				test.cut(c)
				replaced := c.awaitReplacement(key, test.owner, test.observer)
				time.Sleep(5 * time.Second)
				for _, name := range []string{"stream", "lock", c.partitionOf(key).ID} {
					runs := c.log.list(name)
					i := slices.IndexFunc(runs, func(r workRun) bool {
						return r.node == nodeID(test.owner) && r.ended.After(failed)
					})
					if i < 0 || runs[i].ended.Sub(replaced) > test.overlap {
						t.Errorf("the node was replaced at %v, and the runs of %s are %v", replaced, name, runs)
					}
				}
			})
		})
	}
}

func TestCutOff_StoreIsDemotedBeforeItsSuccessorIsPromoted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		revoked := make(chan time.Time, 100)
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			ck.OnTransition(func(_ context.Context, change clusterkit.Transition) error {
				if ck.GetMyNodeID() == nodeID(1) && change.After == clusterkit.RoleRevoked {
					revoked <- time.Now()
				}
				return nil
			})
		})
		time.Sleep(15 * time.Second) // The nodes become voters.
		for len(revoked) > 0 {
			<-revoked
		}
		key := c.keyOn(1)
		c.Partition(1)
		c.awaitReplacement(key, 1, 0)
		if len(revoked) == 0 {
			t.Error("the partition has a new primary, and the former one has not been revoked")
		}
	})
}

// A handshake with a distant voter outlasts the rest of the lease, so the connection must be open already.
func TestCutOff_LostLeaderEndsNoWorkAmongDistantVoters(t *testing.T) {
	const ms = time.Millisecond
	secret := authority.NewSecret()
	withSecret := func(_ int, o *clusterkit.Options) { o.Security = clusterkit.Security{Secret: secret} }
	for name, test := range map[string]struct {
		delays   []time.Duration // of each node's messages
		isKilled bool
		sudden   time.Duration // the followers' delay from the loss on
	}{
		"one of three":            {delays: []time.Duration{0, 0, 150 * ms}},
		"one of three, in a kill": {delays: []time.Duration{0, 0, 150 * ms}, isKilled: true},
		"two of five":             {delays: []time.Duration{0, 0, 0, 150 * ms, 150 * ms}},
		"three of five":           {delays: []time.Duration{0, 0, 100 * ms, 100 * ms, 100 * ms}},
		"a sudden delay":          {delays: []time.Duration{0, 0, 0}, sudden: 90 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := workCluster{log: new(workLog)}
				c.ownerCluster = newOwnerCluster(t, len(test.delays), func(ck *clusterkit.ClusterKit) {
					job := func(ctx context.Context, _ int, token clusterkit.FencingToken) error {
						c.log.run(ctx, ck.GetMyNodeID(), token.PartitionID)
						return nil
					}
					workload.RunOnPrimary(ck, "work", job)
				}, withSecret, withoutStorage)
				time.Sleep(15 * time.Second) // The nodes become voters.
				for step := range time.Duration(5) {
					for i, delay := range test.delays {
						c.Delay(i, delay*(step+1)/5)
					}
					time.Sleep(time.Second)
				}
				time.Sleep(20 * time.Second)
				failed := time.Now()
				if test.isKilled {
					c.Kill(0)
				} else {
					c.Partition(0)
				}
				for i := 1; i < len(test.delays); i++ {
					c.Delay(i, test.delays[i]+test.sudden)
				}
				// Each lease has ended by then. Later, a planned move or a very long election may rightly end work.
				time.Sleep(1500 * ms)
				if ended := c.endedSince(failed); len(ended) > 0 {
					t.Errorf("work has ended on healthy nodes: %q", ended)
				}
			})
		})
	}
}

// In each case the leases end, but no node can be replaced without a voter that it still reaches.
func TestCutOff_WorkContinuesWhileTheVotersAnswer(t *testing.T) {
	for name, test := range map[string]struct {
		nodes   int
		options []clustertest.Option
		cut     func(ownerCluster)
		endsIn  time.Duration // 0 if the work must continue
	}{
		"two nodes": {nodes: 2, cut: func(c ownerCluster) { c.Partition(0) }},
		"non-voter whose voters cannot elect": {
			nodes: 4, options: []clustertest.Option{withoutVote(1)},
			cut: func(c ownerCluster) { c.Partition(0); c.cutBothWays(2, 3) },
		},
		"non-voter that reaches one of three": {
			nodes: 4, options: []clustertest.Option{withoutVote(1)}, endsIn: 500 * time.Millisecond,
			cut: func(c ownerCluster) { c.Partition(0, 2) },
		},
		"non-voter that loses the only voter": {
			nodes: 2, options: []clustertest.Option{withoutVote(1)}, endsIn: 500 * time.Millisecond,
			cut: func(c ownerCluster) { c.Partition(0) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				log := new(workLog)
				c := newOwnerCluster(t, test.nodes, func(ck *clusterkit.ClusterKit) {
					stream := func(w http.ResponseWriter, r *http.Request) {
						fmt.Fprintln(w)
						_ = http.NewResponseController(w).Flush()
						log.run(r.Context(), ck.GetMyNodeID(), "stream")
					}
					ck.Mount(workload.Route(ck, "test", queryKey, http.HandlerFunc(stream)))
				}, test.options...)
				time.Sleep(15 * time.Second) // The nodes become voters.
				own := c.partitionOf(c.keyOn(1))
				workCluster{ownerCluster: c}.openStream(1, 1)
				failed := time.Now()
				test.cut(c)
				time.Sleep(2 * time.Second)
				if c.Node(1).IsPrimary(own) {
					t.Fatal("the node still has a lease")
				}
				ended := log.list("stream")[0].ended
				if ended.IsZero() != (test.endsIn == 0) || ended.Sub(failed) > test.endsIn {
					t.Errorf("the cut was at %v and the end at %v, want one within %v", failed, ended, test.endsIn)
				}
				time.Sleep(2 * time.Second)
				if log.list("stream")[0].ended.IsZero() {
					t.Error("the stream has outlasted the ride-through")
				}
			})
		})
	}
}
