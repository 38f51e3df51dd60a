// Package nodetest starts nodes on loopback and sends requests, for the tests of the examples.
package nodetest

import (
	"cmp"
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// Start starts a node on loopback, waits until it is ready, and stops it when the test finishes.
// It calls declare first, so that the test can declare tables.
// NodeID defaults to "node-1", and DataDir to a temporary directory.
func Start(t *testing.T, o clusterkit.Options, declare func(*clusterkit.ClusterKit)) *clusterkit.ClusterKit {
	t.Helper()
	o.NodeID = cmp.Or(o.NodeID, "node-1")
	o.DataDir = cmp.Or(o.DataDir, t.TempDir())
	o.HTTPAddr, o.RaftAddr, o.GossipAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	o.Failover.Profile = clusterkit.ProfileLocal
	o.Logger = slog.New(slog.DiscardHandler)
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		t.Fatal(err)
	}
	declare(ck)
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() }) // the test may have stopped it already
	// Start returns after five seconds even if the node is not a member yet.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := ck.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	return ck
}
