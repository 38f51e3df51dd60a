package system

import (
	"context"
	"time"

	asyncclient "github.com/skshohagmiah/clusterkit/examples/async/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Async is examples/async. Its client sends each write immediately and waits for the acknowledgement.
var Async = example(
	cluster.System{Name: "async", Durability: "the primary's disk"}, "examples/async",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := dialAsync(c, 0)
		return exampleClient{client, asyncclient.ErrNotFound}, err
	})

// AsyncBatched is examples/async with the default linger of its client, which sends concurrent writes in batches.
// A write counts only when its batch is acknowledged.
var AsyncBatched = example(
	cluster.System{Name: "async-batched", Durability: "the primary's disk"}, "examples/async",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := dialAsync(c, time.Millisecond)
		return exampleClient{flushingClient{client}, asyncclient.ErrNotFound}, err
	})

// flushingClient waits for the acknowledgement of each queued write. The first caller that flushes after a
// failed batch gets its error, so this client suits only measurements without faults.
type flushingClient struct{ *asyncclient.Client }

func (c flushingClient) SetContext(ctx context.Context, key, value string) error {
	if err := c.Client.SetContext(ctx, key, value); err != nil {
		return err
	}
	return c.FlushContext(ctx)
}

func (c flushingClient) DeleteContext(ctx context.Context, key string) error {
	if err := c.Client.DeleteContext(ctx, key); err != nil {
		return err
	}
	return c.FlushContext(ctx)
}

// dialAsync returns a client of an Async cluster, which the caller must close. With a positive
// linger, the client queues writes for that long, and only Flush acknowledges them.
func dialAsync(c *cluster.Cluster, linger time.Duration) (*asyncclient.Client, error) {
	return asyncclient.NewClient(seeds(c), asyncclient.WithLinger(linger), asyncclient.WithCluster(clientOptions(c)...))
}
