package system

import (
	"context"

	syncclient "github.com/skshohagmiah/clusterkit/examples/sync/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Sync is examples/sync, whose client runs the quorum protocol.
var Sync = example(
	cluster.System{Name: "sync", Durability: "2 of 3 disks"}, "examples/sync",
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := syncclient.NewClient(seeds(c), clientOptions(c)...)
		return exampleClient{client, syncclient.ErrNotFound}, err
	})
