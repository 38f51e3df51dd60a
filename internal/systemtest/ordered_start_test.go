package systemtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

func withInitialMembers(all []int) clustertest.Option {
	var members []string
	for _, i := range all {
		members = append(members, fmt.Sprintf("%s=10.0.0.%d:8080", nodeID(i), i+1))
	}
	return func(i int, o *clusterkit.Options) {
		o.Bootstrap, o.JoinAddr, o.InitialMembers = false, "", members
		o.RaftAddr = fmt.Sprintf("10.0.0.%d:9001", i+1)
	}
}

// An operator starts three of five nodes, which are a quorum, and each further one only when all earlier ones are
// ready. Some partitions are offline until the last node is back.
func TestReady_LetsFiveNodesStartInOrderAfterAPowerFailure(t *testing.T) {
	t.Run("durable", func(t *testing.T) { startInOrder(t, clusterkit.StorageDurable) })
	t.Run("volatile", func(t *testing.T) { startInOrder(t, clusterkit.StorageVolatile) })
}

func startInOrder(t *testing.T, storage clusterkit.Storage) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		all := []int{0, 1, 2, 3, 4}
		c := clustertest.NewCluster(t, 0, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
			return replica.New[int](ck, "numbers", replica.Options{})
		}, withInitialMembers(all), func(_ int, o *clusterkit.Options) { o.Storage = storage })
		c.Restart(all...)
		c.WaitHealthy()
		time.Sleep(15 * time.Second) // All nodes get their votes.
		c.Kill(all...)

		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second) // No node may wait for HealAfter.
		defer cancel()
		c.Restart(all[:2]...)
		for _, i := range all[2:] {
			c.Restart(i)
			for _, started := range all[:i+1] {
				if err := c.Node(started).WaitReady(ctx); err != nil {
					t.Fatalf("after the start of %s, %s: %v", nodeID(i), nodeID(started), err)
				}
			}
		}
		c.WaitHealthy()
	})
}
