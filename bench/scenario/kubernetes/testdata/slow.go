package main

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// slowDownScaleIn stands in for much data; see scripts/kubernetes.sh. While the cluster has more than three nodes, each
// copy to one of the first three pods takes 4 s longer.
func slowDownScaleIn(ck *clusterkit.ClusterKit) {
	stays := slices.Contains([]string{"app-0", "app-1", "app-2"}, ck.GetMyNodeID())
	ck.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		if t.After != clusterkit.RoleLearner || !stays || len(ck.Snapshot().Nodes) <= 3 {
			return nil
		}
		select {
		case <-time.After(4 * time.Second):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}
