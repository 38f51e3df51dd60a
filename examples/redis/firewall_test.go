//go:build redis

package main

import (
	"context"
	"errors"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// startStores runs three nodes in the test process, where a test can break the connections of just one.
func startStores(t *testing.T, replicas int) *clustertest.Cluster[*store] {
	services := map[string]map[string]string{} // by node ID
	return clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *store {
		s, err := newStore(node, services[node.GetMyNodeID()])
		must(t, err)
		return s
	}, func(_ int, options *clusterkit.Options) {
		options.Config.ReplicationFactor, options.StoreUsesWrite = replicas, true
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

func TestRedis_WithTwoReplicasTheMinimumDecides(t *testing.T) {
	t.Parallel()
	for minimum, want := range map[int]error{1: nil, 2: clusterkit.ErrUnknown} {
		t.Run(strconv.Itoa(minimum), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			c := startStores(t, 2)
			primary := writeOnPrimary(ctx, t, c)
			must(t, c.Node(primary).Admin().Configure(ctx, clusterkit.Settings{MinInSyncReplicas: minimum}))
			blockOtherServers(t, c, primary)

			must(t, cluster.Poll(ctx, "health to show the fault", func() error {
				if err := c.App(primary).write(ctx, "color", "=red"); !errors.Is(err, want) {
					t.Fatalf("got %v, want %v", err, want)
				}
				if c.Node(primary).Health().Status == clusterkit.Healthy {
					return errors.New("the cluster is healthy")
				}
				return nil
			}))
		})
	}
}

func TestRedis_APrimaryThatReachesNoReplicaIsReplaced(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	c := startStores(t, 3)
	blocked := writeOnPrimary(ctx, t, c)
	blockOtherServers(t, c, blocked)

	err := c.App(blocked).write(ctx, "color", "=red")
	if !errors.Is(err, clusterkit.ErrUnknown) || !errors.Is(err, redis.ErrClosed) {
		t.Fatalf("got %v, want ErrUnknown and its cause", err)
	}
	if partition, _ := c.Node(blocked).GetPartition("color"); partition.InSync() < 2 {
		t.Fatal("no replica can replace the primary")
	}
	if writeOnPrimary(ctx, t, c) == blocked {
		t.Fatal("a write was acknowledged that is on only one server")
	}
	if c.Node(blocked).Health().Status == clusterkit.Healthy {
		t.Error("health does not show the blocked node")
	}
}
