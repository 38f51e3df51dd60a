package cache

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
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
