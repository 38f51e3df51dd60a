// Package storetest runs the examples sync, async and server-side in virtual time, for their tests.
package storetest

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/mapstore"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

// Cluster is a cluster of one example.
type Cluster struct {
	*clustertest.Cluster[mapstore.API]
	t *testing.T
}

// Start starts a cluster. Call it inside a bubble.
func Start(t *testing.T, nodes int, open mapstore.OpenFunc, options ...clustertest.Option) Cluster {
	setup := func(ck *clusterkit.ClusterKit) mapstore.API {
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			<-ck.Done()
			cancel()
		}()
		api, err := open(ctx, ck)
		Must(t, err)
		return api
	}
	volatile := func(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageVolatile }
	return Cluster{clustertest.NewCluster(t, nodes, setup, append(options, volatile)...), t}
}

// Must ends the test after an error.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Locate returns a key's partition and the numbers of its nodes, with the primary first.
func (c Cluster) Locate(key string) (p *clusterkit.Partition, nodes []int) {
	ck := c.Node(c.Running()[0])
	p, err := ck.GetPartition(key)
	Must(c.t, err)
	nodes = make([]int, len(ck.GetNodes(p)))
	for i, node := range ck.GetNodes(p) {
		_, err := fmt.Sscanf(node.ID, "node-%d", &nodes[i])
		Must(c.t, err)
	}
	return p, nodes
}

// Merge stores records in one node's replica, past the protocol. It returns a copy of the replica.
func (c Cluster) Merge(node int, p *clusterkit.Partition, records ...wire.Record) (all mapstore.Records) {
	Must(c.t, c.App(node).Store.With(p.ID, func(_ *clusterkit.Partition, stored mapstore.Records) error {
		stored.Merge(records...)
		all = maps.Clone(stored)
		return nil
	}))
	return all
}

// UnderLoad runs each event while it sets and deletes keys, and waits until the cluster is healthy. An empty value
// stands for a delete. Every write must succeed. UnderLoad then reads all keys, and returns their values.
func (c Cluster) UnderLoad(put func(key, value string) error, events ...func()) map[string]string {
	const writers, interval = 4, 7 * time.Millisecond
	var mu sync.Mutex
	want := make(map[string]string)
	ctx, stop := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for writer := range writers {
		running.Go(func() {
			for i := 0; wire.Sleep(ctx, interval); i++ {
				key, value := fmt.Sprint(writer, "/", i), fmt.Sprint(i)
				if i%3 == 0 {
					key, value = fmt.Sprint(writer, "/", i/2), ""
				}
				if err := put(key, value); err != nil {
					c.t.Errorf("write %s: %v", key, err)
					return
				}
				mu.Lock()
				want[key] = value
				mu.Unlock()
			}
		})
	}
	for _, event := range events {
		wire.Sleep(ctx, 30*interval)
		event()
		c.WaitHealthy()
	}
	stop()
	running.Wait()
	for key, value := range want {
		got, found, err := c.App(c.Running()[0]).Get(c.t.Context(), key)
		if err != nil || string(got) != value || found != (value != "") {
			c.t.Fatalf("read %s: got %q, %v, %v, want %q", key, got, found, err, value)
		}
	}
	return want
}

// PutWith adapts a client to UnderLoad.
func PutWith(client *wire.Client) func(key, value string) error {
	return func(key, value string) error {
		if value == "" {
			return client.Delete(key)
		}
		return client.Set(key, value)
	}
}
