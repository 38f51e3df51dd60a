package clusterkit_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
)

func withInitialMembers(all []int) replicatest.Option {
	var members []string
	for _, i := range all {
		members = append(members, fmt.Sprintf("%s=10.0.0.%d:8080", nodeID(i), i+1))
	}
	return func(i int, o *clusterkit.Options) {
		o.Bootstrap, o.JoinAddr, o.InitialMembers = false, "", members
		o.RaftAddr = fmt.Sprintf("10.0.0.%d:9001", i+1)
	}
}

// A StatefulSet with the policy OrderedReady starts a pod only while all earlier ones are ready. The first two of five
// have no quorum.
func TestReady_LetsFiveNodesStartInOrderAfterAPowerFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		all := []int{0, 1, 2, 3, 4}
		c := replicatest.NewCluster(t, 0, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
			return replica.New[int](ck, "numbers", replica.Options{})
		}, withInitialMembers(all))
		c.Restart(all...)
		c.WaitHealthy()
		time.Sleep(15 * time.Second) // All nodes get their votes.
		c.Kill(all...)

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for _, i := range all {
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
