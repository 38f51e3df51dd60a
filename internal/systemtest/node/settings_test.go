package node_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestSettings_AreClusterWide checks that the first leader's options become the cluster's settings,
// and that only Configure changes them.
func TestSettings_AreClusterWide(t *testing.T) {
	run(t, testSettingsAreClusterWide)
}

func testSettingsAreClusterWide(t *testing.T, c *cluster) {
	c.configure = func(o *clusterkit.Options) { o.Config.HealAfter = 5 * time.Minute }
	first := c.add()
	c.configure = func(o *clusterkit.Options) { o.Config.HealAfter = time.Minute }
	second := c.add()
	awaitTopology(t, second, "the first node's settings", func(topo *topology.Topology) bool {
		return topo.Settings.HealAfter == 5*time.Minute
	})
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := second.Operator.Operate(ctx, fsm.Configure{Settings: topology.Settings{NodeCopies: 4}}); err != nil {
		t.Fatal(err)
	}
	want := topology.Settings{HealAfter: 5 * time.Minute, NodeCopies: 4}
	awaitTopology(t, first, "the change", func(topo *topology.Topology) bool { return topo.Settings == want })
	err := first.Operator.Operate(ctx, fsm.Configure{Settings: topology.Settings{MaxVoters: 4}})
	if !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), "MaxVoters") {
		t.Errorf("Configure with an even MaxVoters = %v, want ErrInvalid", err)
	}
}

// TestSettings_ChangeReplicationFactor checks that replicas are added and removed to match the factor,
// and that a node configured with the old factor can still join.
func TestSettings_ChangeReplicationFactor(t *testing.T) {
	run(t, testSettingsChangeReplicationFactor)
}

func testSettingsChangeReplicationFactor(t *testing.T, c *cluster) {
	c.configure = func(o *clusterkit.Options) { o.Config.ReplicationFactor = 1 }
	first := c.add()
	c.add()
	hasReplicaCount := func(want int) func(*topology.Topology) bool {
		return func(topo *topology.Topology) bool {
			for _, p := range topo.Partitions {
				if p.Move != nil || p.InSync() != want || len(p.Replicas) != want {
					return false
				}
			}
			return topo.Bootstrapped()
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	err := first.Operator.Operate(ctx, fsm.Configure{Settings: topology.Settings{ReplicationFactor: 17}})
	if !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), "1 to 16") {
		t.Errorf("Configure with replication factor 17 = %v, want ErrInvalid", err)
	}
	// The factor may exceed the number of nodes.
	raise := fsm.Configure{Settings: topology.Settings{ReplicationFactor: 3}}
	if err := first.Operator.Operate(ctx, raise); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, first, "two copies of each partition", hasReplicaCount(2))
	if c := first.Ownership.Conflicts(); len(c) != 1 ||
		!strings.Contains(c[0], "3 replicas wanted, but the nodes allow only 2") {
		t.Errorf("Conflicts = %q, want one about the missing third replica", c)
	}
	c.add()
	awaitTopology(t, first, "three copies", hasReplicaCount(3))
	lower := fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1}}
	if err := first.Operator.Operate(ctx, lower); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, first, "one copy", hasReplicaCount(1))
}

// TestSettings_LogsIgnoredOptions checks that a starting member logs the options that the cluster overrides.
func TestSettings_LogsIgnoredOptions(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.add()
		var log strings.Builder
		c.configure = func(o *clusterkit.Options) {
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
			o.Config = &clusterkit.Config{HealAfter: time.Minute, ReplicationFactor: 5}
			o.Failover.MinLease = time.Second
		}
		second := c.add()
		time.Sleep(5 * time.Second)
		if err := second.Stop(); err != nil { // A stopped node no longer writes to the log.
			t.Fatal(err)
		}
		for _, want := range []string{
			"option=Config.ReplicationFactor asked_for=5 cluster=3",
			"option=Config.HealAfter asked_for=1m0s cluster=default",
			"option=Failover.MinLease asked_for=1s cluster=400ms",
		} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("%q is missing in the log:\n%s", want, log.String())
			}
		}
	})
}
