//go:build redis

package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// startStores runs three nodes in the test process, where a test can break the connections of just one.
func startStores(t *testing.T, logger *slog.Logger) *clustertest.Cluster[*store] {
	services := map[string]map[string]string{} // by node ID
	return clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *store {
		s, err := newStore(node, services[node.GetMyNodeID()])
		must(t, err)
		return s
	}, func(_ int, options *clusterkit.Options) {
		options.Logger = logger
		options.Services = map[string]string{"redis": startServer(t).Options().Addr}
		services[options.NodeID] = options.Services
	})
}

func TestRedis_APrimaryThatReachesNoReplicaIsReportedAndCanBeReplaced(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	t.Cleanup(func() { _ = logFile.Close() })
	c := startStores(t, slog.New(slog.NewTextHandler(logFile, nil)))
	writeOnPrimary := func() (primary int) {
		must(t, cluster.Poll(ctx, "a write", func() (err error) {
			for _, primary = range c.Running() {
				if err = c.App(primary).write(ctx, "color", "=blue"); err == nil {
					break
				}
			}
			return err
		}))
		return primary
	}
	primary := writeOnPrimary()
	blocked := redis.NewClient(&redis.Options{})
	must(t, blocked.Close())
	for i := range c.Len() {
		if i != primary { // The other nodes still reach the primary's server.
			c.App(primary).clients.Store(c.App(i).self.Service("redis"), blocked)
		}
	}
	expectRefusal := func() {
		t.Helper()
		if err := c.App(primary).write(ctx, "color", "=red"); !errors.Is(err, errTooFewCopies) {
			t.Fatalf("got %v, want a refusal", err)
		}
		if partition, _ := c.Node(primary).GetPartition("color"); partition.InSync() < 2 {
			t.Fatal("no replica can replace the primary")
		}
	}

	expectRefusal()
	must(t, cluster.Poll(ctx, "the copy to fail", func() error {
		if c.Node(primary).Health().Status == clusterkit.Healthy {
			t.Fatal("the cluster is healthy, but its writes fail")
		}
		logged, err := os.ReadFile(logFile.Name())
		must(t, err)
		if !strings.Contains(string(logged), redis.ErrClosed.Error()) {
			return errors.New("no node has logged the cause")
		}
		return nil
	}))

	// Writes skip a learner whose store is down, so only the last in-sync replica misses the next one.
	partition, err := c.Node(primary).GetPartition("color")
	must(t, err)
	learner := c.Node(slices.IndexFunc(c.Running(), func(i int) bool {
		return partition.Replica(c.App(i).self.ID).State != clusterkit.ReplicaInSync
	}))
	must(t, learner.ReportImpairment(ctx, clusterkit.ImpairmentStoreDown))
	must(t, c.Node(primary).WaitVersion(ctx, learner.Snapshot().Version))
	expectRefusal()
	must(t, learner.ReportImpairment(ctx, clusterkit.ImpairmentNone))

	c.Kill(primary)
	writeOnPrimary()
}
