// Package storetest runs the examples sync, async and server-side in virtual time, for their tests.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	sdk "github.com/skshohagmiah/clusterkit/client"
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
	return Cluster{clustertest.NewCluster(t, nodes, setup(t, open), append(options, AsInMain)...), t}
}

func setup(t *testing.T, open mapstore.OpenFunc) func(*clusterkit.ClusterKit) mapstore.API {
	return func(ck *clusterkit.ClusterKit) mapstore.API {
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			<-ck.Done()
			cancel()
		}()
		api, err := open(ctx, ck)
		Must(t, err)
		return api
	}
}

// ThroughNodes describes an example whose requests arrive at any node, as those of the HTTP API do.
func ThroughNodes(t *testing.T, open mapstore.OpenFunc) clustertest.Store[mapstore.API] {
	return clustertest.Store[mapstore.API]{
		Setup: setup(t, open),
		Write: func(api mapstore.API, ctx context.Context, key, value string) error {
			_, err := api.Set(ctx, key, []byte(value))
			return err
		},
		Read: func(api mapstore.API, ctx context.Context, key string) (string, bool, error) {
			value, found, err := api.Get(ctx, key)
			return string(value), found, err
		},
		Delete: func(api mapstore.API, ctx context.Context, key string) error {
			_, err := api.Delete(ctx, key)
			return err
		},
	}
}

// ThroughClient describes an example whose requests come from its Go client, which chooses the nodes itself.
func ThroughClient(
	t *testing.T, open mapstore.OpenFunc, newClient func(*sdk.Client) *wire.Client,
) clustertest.Store[mapstore.API] {
	var kv *wire.Client
	return clustertest.Store[mapstore.API]{
		Setup: setup(t, open),
		Connect: func(t *testing.T, cluster *clustertest.Cluster[mapstore.API]) {
			kv = newClient(cluster.Client())
			t.Cleanup(func() { Must(t, kv.Close()) })
		},
		Write: func(_ mapstore.API, ctx context.Context, key, value string) error {
			return kv.SetContext(ctx, key, value)
		},
		Read: func(_ mapstore.API, ctx context.Context, key string) (string, bool, error) {
			value, err := kv.GetContext(ctx, key)
			if errors.Is(err, wire.ErrNotFound) {
				return "", false, nil
			}
			return value, true, err
		},
		Delete: func(_ mapstore.API, ctx context.Context, key string) error { return kv.DeleteContext(ctx, key) },
	}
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

// AsInMain is a clustertest.Option that configures a node as the examples' programs do.
func AsInMain(_ int, options *clusterkit.Options) { mapstore.Configure(options) }
