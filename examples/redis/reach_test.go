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
func startStores(t *testing.T, option clustertest.Option) *clustertest.Cluster[*store] {
	services := map[string]map[string]string{} // by node ID
	return clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *store {
		s, err := newStore(node, services[node.GetMyNodeID()])
		must(t, err)
		return s
	}, option, func(_ int, options *clusterkit.Options) {
		options.Services = map[string]string{"redis": startServer(t).Options().Addr}
		services[options.NodeID] = options.Services
	})
}

// writeOnPrimary writes the key "color", and returns the node that has accepted it.
func writeOnPrimary(ctx context.Context, t *testing.T, c *clustertest.Cluster[*store]) (primary int) {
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

// blockOtherServers lets a node reach only its own server, which the other nodes still reach too.
func blockOtherServers(t *testing.T, c *clustertest.Cluster[*store], node int) {
	blocked := redis.NewClient(&redis.Options{})
	must(t, blocked.Close())
	for i := range c.Len() {
		if i != node {
			c.App(node).clients.Store(c.App(i).self.Service("redis"), blocked)
		}
	}
}

func TestRedis_AMoveDoesNotHideFailingWrites(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	c := startStores(t, func(_ int, o *clusterkit.Options) { o.Config.ReplicationFactor = 2 })
	primary := writeOnPrimary(ctx, t, c)
	blockOtherServers(t, c, primary)
	node := c.Node(primary)
	partition, err := node.GetPartition("color")
	must(t, err)
	for _, target := range node.Snapshot().Nodes {
		if partition.Replica(target.ID) == nil {
			must(t, node.Admin().MovePartition(ctx, partition.ID, node.GetReplicas(partition)[0].ID, target.ID))
		}
	}

	err = c.App(primary).write(ctx, "color", "=red")

	if health := node.Health(); !errors.Is(err, errTooFewCopies) || health.Status == clusterkit.Healthy {
		t.Errorf("got the error %v and the health %v, want a refusal and a problem", err, health)
	}
}

func TestRedis_APrimaryThatReachesNoReplicaIsReportedAndCanBeReplaced(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	t.Cleanup(func() { _ = logFile.Close() })
	c := startStores(t, func(_ int, o *clusterkit.Options) { o.Logger = slog.New(slog.NewTextHandler(logFile, nil)) })
	primary := writeOnPrimary(ctx, t, c)
	blockOtherServers(t, c, primary)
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
	writeOnPrimary(ctx, t, c)
}
