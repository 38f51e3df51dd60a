package clustertest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// testSessionExpires would be named TestSession_Expires in your package.
func testSessionExpires(t *testing.T) {
	cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *replica.Table[string] {
		return replica.New[string](node, "sessions", replica.Options{TTL: time.Hour})
	})
	if err := cluster.App(0).Set(t.Context(), "token", "ann"); err != nil {
		t.Fatal(err)
	}

	cluster.Kill(0)
	if user, err := cluster.App(1).Get(t.Context(), "token"); user != "ann" || err != nil {
		t.Fatalf("after a crash, Get returned %q, %v", user, err)
	}

	cluster.AdvanceTime(time.Hour)
	if _, err := cluster.App(1).Get(t.Context(), "token"); !errors.Is(err, replica.ErrNotFound) {
		t.Fatalf("after an hour, Get returned %v", err)
	}
}

func Example_tables() {
	_ = testSessionExpires // "go test" calls a test function with its *testing.T.
}
