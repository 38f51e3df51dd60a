package main

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// slowDownLeaves stands in for much data; see scripts/kubernetes.sh. While a node leaves, each copy takes 4 s longer.
func slowDownLeaves(ck *clusterkit.ClusterKit) {
	isLeaving := func(n *clusterkit.Node) bool { return n.Intent == topology.IntentLeave }
	ck.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		if t.After != clusterkit.RoleLearner || !slices.ContainsFunc(ck.Snapshot().Nodes, isLeaving) {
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
