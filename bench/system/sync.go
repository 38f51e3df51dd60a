package system

import (
	"context"

	syncclient "github.com/skshohagmiah/clusterkit/examples/sync/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const syncProgram = "examples/sync"

// Sync is examples/sync, whose client runs the quorum protocol.
var Sync = example(
	cluster.System{Name: "sync", Durability: "2 of 3 disks", Linearizable: true}, syncProgram,
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := syncclient.NewClient(seeds(c), clientOptions(c)...)
		return exampleClient{client, syncclient.ErrNotFound}, err
	})

// SyncBroken is examples/sync with a client that reads a single replica. Its stale reads show
// that the linearizability check can fail.
var SyncBroken = example(
	cluster.System{Name: "sync-broken", Durability: "2 of 3 disks"}, syncProgram,
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := syncclient.NewClient(seeds(c), clientOptions(c)...)
		return exampleClient{singleReplicaReader{client}, syncclient.ErrNotFound}, err
	})

type singleReplicaReader struct{ *syncclient.Client }

func (r singleReplicaReader) GetContext(ctx context.Context, key string) (string, error) {
	return r.GetAny(ctx, key)
}
