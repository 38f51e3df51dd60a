package system

import (
	"context"

	asyncclient "github.com/skshohagmiah/clusterkit/examples/async/client"
	syncclient "github.com/skshohagmiah/clusterkit/examples/sync/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Sync is examples/sync, whose client writes to a quorum.
var Sync = example(
	cluster.System{Name: "sync", Durability: "memory of 2 nodes"}, "examples/sync",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := syncclient.NewClient(seeds(c), clientOptions(c)...)
		return exampleClient{client, syncclient.ErrNotFound}, err
	})

// Async is examples/async, whose client writes to the primary.
var Async = example(
	cluster.System{Name: "async", Durability: "the primary's memory", Asynchronous: true}, "examples/async",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := asyncclient.NewClient(seeds(c), clientOptions(c)...)
		return exampleClient{client, asyncclient.ErrNotFound}, err
	})

// ServerSide is examples/server-side with an HTTPClient.
var ServerSide = example(
	cluster.System{Name: "server-side", Durability: "the primary's memory", Asynchronous: true}, "examples/server-side",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) { return HTTPClient(c.Nodes()), nil })
