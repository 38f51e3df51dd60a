package main

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestReports_AreSharedUntilInvalidated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, newHandler)
		get := func(node int) string { return nodetest.Expect(t, cluster.App(node), "GET /reports/sales", 200) }
		first, second := get(0), get(1)
		nodetest.Expect(t, cluster.App(2), "DELETE /reports/sales", 200)
		if third := get(0); second != first || third == first {
			t.Errorf("got %q, %q and %q; want only the last report to be new", first, second, third)
		}
	})
}
