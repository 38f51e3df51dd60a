package systemtest

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// seedCluster runs the programs of seed_programs_test.go with default options.
type seedCluster struct {
	*clustertest.Cluster[*DistributedKV]
	t    *testing.T
	keys []string // the acknowledged writes; each value equals its key
}

// newSeedCluster returns three nodes with about 15 keys in each partition. A copy takes about 1.5 s.
func newSeedCluster(t *testing.T, minCopyTime time.Duration) *seedCluster {
	c := newEmptySeedCluster(t, minCopyTime, (*DistributedKV).handler)
	for range 240 {
		c.write()
	}
	time.Sleep(time.Minute) // A new cluster takes shortcuts.
	return c
}

// newEmptySeedCluster returns three nodes without keys. A copy takes 100 ms for each key of its partition.
func newEmptySeedCluster(
	t *testing.T, minCopyTime time.Duration, handlerOf func(*DistributedKV) http.Handler,
) *seedCluster {
	var network clusterkit.Network // of the node that starts
	c := &seedCluster{t: t}
	c.Cluster = clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) *DistributedKV {
		kv := &DistributedKV{
			ck: ck, store: make(map[string]string), client: clientOn(network), printf: func(string, ...any) {},
		}
		kv.client.Timeout = time.Second
		handler := handlerOf(kv)
		ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/get" {
				time.Sleep(100 * time.Millisecond)
			}
			handler.ServeHTTP(w, r)
		}))
		kv.registerHook()
		return kv
	}, func(_ int, o *clusterkit.Options) { network, o.Config, o.MinCopyTime = o.Network, nil, minCopyTime })
	return c
}

// primaryOf returns nil during a failover.
func (c *seedCluster) primaryOf(key string) *DistributedKV {
	for _, i := range c.Running() {
		kv := c.App(i)
		if p, err := kv.ck.GetPartition(key); err == nil && kv.ck.IsPrimary(p) {
			return kv
		}
	}
	return nil
}

func (c *seedCluster) write() {
	key := fmt.Sprint("key-", len(c.keys))
	if kv := c.primaryOf(key); kv != nil && kv.Set(key, key) == nil && c.primaryOf(key) == kv {
		c.keys = append(c.keys, key)
	}
}

// missesDuring writes to the primaries during an event, and counts the reads in which a primary lacks a key.
func (c *seedCluster) missesDuring(event func(*seedCluster)) (misses int) {
	readAll := func() {
		for _, key := range c.keys {
			if kv := c.primaryOf(key); kv != nil {
				if value, _ := kv.Get(key); value != key {
					misses++
				}
			}
		}
	}
	ctx, stop := context.WithCancel(c.t.Context())
	defer stop()
	var client sync.WaitGroup
	client.Go(func() {
		for wakeup.Sleep(ctx, 230*time.Millisecond) {
			c.write()
			readAll()
		}
	})
	event(c)
	c.WaitHealthy()
	time.Sleep(5 * time.Second) // The goroutines of the hook end.
	stop()
	client.Wait()
	readAll()
	return misses
}

func (c *seedCluster) restartInTurn() {
	for _, i := range c.Running() {
		must(c.t, c.Stop(i))
		c.Restart(i)
		must(c.t, c.Node(i).WaitReady(c.t.Context()))
	}
}

func TestOriginalPrograms_KeepTheirKeys(t *testing.T) {
	for name, event := range map[string]func(*seedCluster){
		"join":            func(c *seedCluster) { c.Restart(3) },
		"kill":            func(c *seedCluster) { c.Kill(1) },
		"restart":         func(c *seedCluster) { c.Restart(1) },
		"rolling restart": (*seedCluster).restartInTurn,
		"a source stops during a copy": func(c *seedCluster) {
			c.Restart(3)
			eventually(c.t, "a copy", func() bool { return len(learnersOf(c.Node(3))) > 0 })
			must(c.t, c.Stop(1))
			c.Restart(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				if misses := newSeedCluster(t, 0).missesDuring(event); misses > 0 {
					t.Errorf("%d reads have missed an acknowledged write", misses)
				}
			})
		})
	}
}

func TestOriginalPrograms_LoseKeysWithoutMinCopyTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if newSeedCluster(t, -1).missesDuring((*seedCluster).restartInTurn) == 0 {
			t.Error("no read has missed a key, so the test with MinCopyTime proves nothing")
		}
	})
}
