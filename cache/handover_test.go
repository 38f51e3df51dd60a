package cache

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

func TestHandover_DeploymentsKeepTheCacheWarm(t *testing.T) {
	rollingRestart := func(c cluster[[]byte]) {
		for _, node := range []int{1, 2, 1} {
			must(c.t, c.Stop(node))
			c.Restart(node)
			c.WaitHealthy()
		}
	}
	for name, test := range map[string]struct {
		replicas int
		deploy   func(cluster[[]byte])
	}{
		"rolling restart":                  {3, rollingRestart},
		"rolling restart with one replica": {1, rollingRestart},
		"leave":                            {3, func(c cluster[[]byte]) { must(c.t, c.Node(2).Leave(c.t.Context())) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				const keys = 200
				var loads atomic.Int64
				c := newCluster(t, Options{MaxBytes: 64 << 20}, func(context.Context, string) ([]byte, error) {
					loads.Add(1)
					return make([]byte, 16<<10), nil // A partition takes several batches.
				}, func(_ int, o *clusterkit.Options) { o.Config.ReplicationFactor = test.replicas })
				reader := c.App(0)
				read := func(i int) {
					if _, err := reader.Get(t.Context(), fmt.Sprint(i%keys)); err != nil {
						t.Error(err)
					}
				}
				for i := range keys {
					read(i)
				}
				ctx, cancel := context.WithCancel(t.Context())
				var readers sync.WaitGroup
				readers.Go(func() {
					for i := 0; wakeup.Sleep(ctx, 2*time.Millisecond); i++ {
						read(i)
					}
				})
				test.deploy(c)
				cancel()
				readers.Wait()
				for i := range keys {
					read(i)
				}
				if loads.Load() != keys {
					t.Errorf("%d keys took %d loads", keys, loads.Load())
				}
			})
		})
	}
}

func TestHandover_RestartOfEveryNodeLoadsFewKeysAgain(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const keys = 300
		var loads atomic.Int64
		c := newCluster(t, testOptions, func(context.Context, string) (bool, error) {
			loads.Add(1)
			return true, nil
		})
		readAll := func(node int) {
			for i := range keys {
				c.expect(node, fmt.Sprint(i), true)
			}
		}
		readAll(0)
		for node := range c.Len() {
			must(t, c.Stop(node))
			readAll((node + 1) % c.Len())
			c.Restart(node)
			c.WaitHealthy()
			readAll(node)
		}
		if again := loads.Load() - keys; again > keys*3/10 {
			t.Errorf("%d keys took %d more loads, want at most 0.3 for each", keys, again)
		}
	})
}

func TestHandover_FollowsMovesInQuickSuccession(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(0))
		key := keyOwnedBy(t, c.Node(2))
		c.expect(1, key, 1) // It opens the connection.
		// The request of node 1 reaches node 2 after the key has moved on, and later than a Get would wait.
		simnet.Of(c.Cluster).Cut("10.0.0.2", "10.0.0.3")
		c.move(key, 1)
		c.move(key, 0)
		time.Sleep(700 * time.Millisecond)
		c.Heal()
		s := c.App(0).service
		c.await("the copy", func() bool { return s.inbox.pending(s.locate(key).term) == nil })
		c.expect(0, key, 1)
	})
}

// fixedView is the view of node "a", whose topology the test sets.
type fixedView struct {
	attach.View
	topology *topology.Topology
}

func (*fixedView) ID() string                     { return "a" }
func (v *fixedView) Topology() *topology.Topology { return v.topology }

// numberedItem returns an item of 1,000 bytes.
func numberedItem(number int) item {
	const keyBytes = 8
	return item{id: entryID{key: fmt.Sprintf("%08d", number)}, value: make([]byte, 1000-entryOverhead-keyBytes)}
}

func TestHandover_CopyEndsAtItsLimits(t *testing.T) {
	const batchDelay = 100 * time.Millisecond
	for name, test := range map[string]struct {
		maxBytes int64
		entries  int
		duration time.Duration
	}{
		"bytes": {25_000, 25, 3 * batchDelay},
		"time":  {1 << 20, 490, copyTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				in := &inbox{
					shard: newShard(testOptions, new(counters)), tasks: wakeup.NewTaskGroup(clusterkit.ErrStopped),
					maxBytes: test.maxBytes,
				}
				defer in.shard.close()
				defer in.tasks.Close()
				sent := 0
				in.fetch = func(ctx context.Context, _ route) (items []item) { // The old owner never runs out.
					if wakeup.Sleep(ctx, batchDelay+time.Microsecond) && sent < 1000 {
						for range 10 {
							items = append(items, numberedItem(sent))
							sent++
						}
					}
					return items
				}
				began := time.Now()
				in.copyEntries(new(incomingCopy), route{}, term{epoch: 2})
				entries, duration := in.shard.entries.EstimatedSize(), time.Since(began).Truncate(time.Millisecond)
				if entries != test.entries || duration != test.duration {
					t.Errorf("copied %d entries in %v, want %d in %v", entries, duration, test.entries, test.duration)
				}
			})
		})
	}
}

func TestHandover_OffersEndAtTheirLimits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const maxEntries = 10_000
		moved := []*topology.Partition{{Primary: "b", Epoch: 2}, {Primary: "b", Epoch: 2}}
		out := newOutbox(&fixedView{topology: &topology.Topology{Partitions: moved}}, maxEntries*1000)
		out.shard = newShard(Options{MaxBytes: 64 << 20}, new(counters))
		defer out.shard.close()
		offered := 0
		for partition := range moved { // The shard fills up again, and loses another partition.
			ended := term{partition: partition, epoch: 1}
			for i := range maxEntries * 2 / 3 {
				out.shard.adopt(numberedItem(i), ended)
			}
			out.collect()
			out.offers.Take(ended, func(items []item) (used int) {
				offered += len(items)
				return 0
			})
		}
		if offered != maxEntries {
			t.Errorf("the offers have %d entries, want %d", offered, maxEntries)
		}

		var successor sync.WaitGroup
		defer successor.Wait()
		successor.Go(func() { // It is slow, but never stops asking.
			for len(out.take(term{epoch: 1})) > 1 {
				time.Sleep(offerTimeout / 2)
			}
		})
		began := time.Now()
		out.flush(t.Context())
		if waited := time.Since(began); waited != copyTimeout {
			t.Errorf("a stopping node has waited %v, want %v", waited, copyTimeout)
		}
	})
}

func TestHandover_SkipsAKeyThatIsInvalidatedDuringTheCopy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(0))
		key := keyOwnedBy(t, c.Node(1))
		c.expect(1, key, 1)
		c.move(key, 2)
		c.expect(2, key, 1)

		c.expect(1, key, 1) // It opens the connection.
		network := simnet.Of(c.Cluster)
		network.Cut("10.0.0.3", "10.0.0.2") // The entries are on their way to node 1 until the link heals.
		c.move(key, 1)
		must(t, c.App(1).Invalidate(t.Context(), key))
		c.Heal()
		time.Sleep(time.Second)
		c.expect(1, key, 2)
	})
}

func TestHandover_KeepsTheTimeToLive(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, Options{MaxBytes: 1 << 20, TTL: 20 * time.Second}, countingLoader(0))
		key := keyOwnedBy(t, c.Node(1))
		c.expect(1, key, 1)
		expiry := time.Now().Add(20 * time.Second) // The load may have waited for the copy of an earlier move.
		time.Sleep(10 * time.Second)
		c.move(key, 2)
		time.Sleep(time.Until(expiry) - 100*time.Millisecond)
		c.expect(2, key, 1)
		time.Sleep(100 * time.Millisecond)
		c.expect(2, key, 2)
	})
}

func TestInherits(t *testing.T) {
	for _, test := range []struct {
		owner, next string
		epoch       uint64
		want        bool
	}{
		{"a", "b", 8, true},
		{"a", "b", 9, false}, // A third node may have confirmed an Invalidate in epoch 8.
		{"a", "b", 7, false},
		{"a", "a", 8, false}, // a split or a restart
		{"a", "", 8, false},
		{"", "b", 8, false},
	} {
		p := &topology.Partition{Primary: test.next, Epoch: test.epoch}
		if got := inherits(test.owner, 7, p); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}
