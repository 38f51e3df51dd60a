package system

import (
	"context"
	"time"

	asyncclient "github.com/skshohagmiah/clusterkit/examples/async/client"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

// Async is examples/async. Its client sends each write immediately and waits for the acknowledgement.
var Async = example(
	cluster.System{Name: "async", Durability: "the primary's disk"}, "examples/async",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := DialAsync(c, 0)
		return exampleClient{client, asyncclient.ErrNotFound}, err
	})

// DialAsync returns a client of an Async cluster, which the caller must close. With a positive
// linger, the client queues writes for that long, and only Flush acknowledges them.
func DialAsync(c *cluster.Cluster, linger time.Duration) (*asyncclient.Client, error) {
	return asyncclient.NewClient(seeds(c), asyncclient.WithLinger(linger), asyncclient.WithCluster(clientOptions(c)...))
}
