package node

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestSettingsBelongToTheCluster: what the first leader's options say goes into
// the record, where it counts for all nodes, and is changed there.
func TestSettingsBelongToTheCluster(t *testing.T) { virtual(t, settingsOfTheCluster) }

func settingsOfTheCluster(t *testing.T, l *lab) {
	first := l.start(t, config.Options{NodeID: "node-1", HealAfter: 5 * time.Minute})
	second := l.start(t, config.Options{NodeID: "node-2", JoinAddr: first.httpAddr, HealAfter: time.Minute})
	await(t, second, "the first node's settings", func(top *topology.Topology) bool {
		return top.Settings.HealAfter == 5*time.Minute
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := second.Operate(ctx, topology.Configure{Settings: topology.Settings{NodeCopies: 4}}); err != nil {
		t.Fatal(err)
	}
	want := topology.Settings{HealAfter: 5 * time.Minute, NodeCopies: 4}
	await(t, first, "the change", func(top *topology.Topology) bool { return top.Settings == want })
	if err := first.Operate(ctx, topology.Configure{Settings: topology.Settings{MaxVoters: 4}}); !errors.Is(err,
		topology.ErrInvalid) || !strings.Contains(err.Error(), "MaxVoters") {
		t.Errorf("an even number of voters: %v", err)
	}
}

// TestTheReplicationFactorChanges: copies follow it up and down, and a node whose
// options have the old one still joins.
func TestTheReplicationFactorChanges(t *testing.T) { virtual(t, replicationFactorChanges) }

func replicationFactorChanges(t *testing.T, l *lab) {
	old := &topology.Config{ReplicationFactor: 1}
	first := l.start(t, config.Options{NodeID: "node-1", Config: old})
	l.start(t, config.Options{NodeID: "node-2", JoinAddr: first.httpAddr, Config: old})
	copies := func(want int) func(*topology.Topology) bool {
		return func(top *topology.Topology) bool {
			for _, p := range top.Partitions {
				if p.Move != nil || p.InSync() != want || len(p.Replicas) != want {
					return false
				}
			}
			return top.Founded()
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := first.Operate(ctx, topology.Configure{Settings: topology.Settings{ReplicationFactor: 17}}); !errors.Is(
		err, topology.ErrInvalid) || !strings.Contains(err.Error(), "1 to 16") {
		t.Errorf("a factor of 17: %v", err)
	}
	if err := first.Operate(ctx, topology.Configure{Settings: topology.Settings{ReplicationFactor: 3}}); err != nil {
		// more than there are nodes
		t.Fatal(err)
	}
	await(t, first, "two copies of each partition", copies(2))
	if c := first.Conflicts(); len(c) != 1 ||
		!strings.Contains(c[0], "3 replicas wanted, but the nodes allow only 2") {
		t.Errorf("conflicts: %q", c)
	}
	l.start(t, config.Options{NodeID: "node-3", JoinAddr: first.httpAddr, Config: old})
	await(t, first, "three copies", copies(3))
	if err := first.Operate(ctx, topology.Configure{Settings: topology.Settings{ReplicationFactor: 1}}); err != nil {
		t.Fatal(err)
	}
	await(t, first, "one copy", copies(1))
}

// TestOptionsWithoutEffectAreNamed: a member that is started with other options
// than the cluster was founded with says which do not count.
func TestOptionsWithoutEffectAreNamed(t *testing.T) {
	t.Parallel()
	top := &topology.Topology{
		ClusterID: "c", Hash: "xxhash64", Config: topology.Config{
			ClusterName: "c", PartitionCount: 64, ReplicationFactor: 3,
		}, Settings: topology.Settings{HealAfter: time.Minute},
	}
	for _, tc := range []struct {
		options config.Options
		say     []string
	}{
		{config.Options{}, nil},
		{
			config.Options{
				Hash: "xxhash64", HealAfter: time.Minute, MaxVoters: 3, Config: &topology.Config{PartitionCount: 64},
			}, nil,
		},
		{config.Options{Hash: "md5", Config: &topology.Config{PartitionCount: 128}},
			[]string{"Config.PartitionCount is 128", "64", "clusterkit split doubles it", "Hash is md5"}},
		{config.Options{Config: &topology.Config{PartitionCount: 16}},
			[]string{"were split", "asked_for=16 cluster=64"}},
		{config.Options{Config: &topology.Config{ReplicationFactor: 3}}, nil},
		{config.Options{Config: &topology.Config{ReplicationFactor: 5}},
			[]string{"ReplicationFactor:5", "ReplicationFactor:3", "clusterkit settings"}},
		{config.Options{HealAfter: 2 * time.Minute}, []string{"HealAfter:2m0s", "HealAfter:1m0s"}},
	} {
		var log strings.Builder
		tc.options.NodeID, tc.options.HTTPAddr, tc.options.Logger = "node-1", ":1",
			slog.New(slog.NewTextHandler(&log, nil))
		s, err := newNode(tc.options)
		if err != nil {
			t.Fatal(err)
		}
		s.logIgnoredOptions(top)
		for _, text := range tc.say {
			if !strings.Contains(log.String(), text) {
				t.Errorf("%+v: %q is missing in %s", tc.options, text, log.String())
			}
		}
		if len(tc.say) == 0 && log.Len() > 0 {
			t.Errorf("%+v: %s", tc.options, log.String())
		}
	}
}
