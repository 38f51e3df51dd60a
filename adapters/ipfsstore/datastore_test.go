package ipfsstore_test

import (
	"context"
	"testing"
	"time"

	"github.com/ipfs/go-datastore/query"
	dstest "github.com/ipfs/go-datastore/test"
	"github.com/stretchr/testify/require"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/ipfsstore"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// newDatastore starts a cluster in real time, because testing/synctest does not allow the suite's subtests.
// The long timeout tolerates a busy machine.
func newDatastore(t *testing.T, nodes int) *ipfsstore.Datastore {
	cluster := clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) *ipfsstore.Datastore {
		return ipfsstore.New(replica.New[[]byte](node, "blocks", replica.Options{Timeout: time.Minute}))
	})
	return cluster.App(0)
}

func TestDatastore_PassesSuite(t *testing.T) {
	nodes := 3
	if testing.Short() {
		// The suite makes its writes one at a time. A short run has the same subtests, with fewer keys and replicas.
		nodes = 1
		dstest.ElemCount = 20 // the suite's minimum
	}
	dstest.SubtestAll(t, newDatastore(t, nodes))
}

func TestQuery_ReportsErrorOfScan(t *testing.T) {
	store := newDatastore(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, q := range []query.Query{{}, {KeysOnly: true}} {
		results, err := store.Query(ctx, q)
		require.NoError(t, err)
		_, err = results.Rest()
		require.ErrorIs(t, err, context.Canceled)
		require.NoError(t, results.Close())
	}
}
