package fsm

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestRevisionRange_ExceedsTheEpochsThatARecoveryHasLost(t *testing.T) {
	t.Parallel()
	const missed = 10_000
	for _, offsets := range []topology.Offsets{{}, {Epoch: 1<<50 - 7, Revision: 1 << 60}} {
		survivor := offsets.Epoch + 5
		for range 100 {
			recovered := survivor + RecoveryGap + 1
			got, _ := RevisionRange(offsets, recovered)
			lost, size := RevisionRange(offsets, survivor+missed)
			if got < lost+size {
				t.Fatalf("epoch %d starts at revision %d, but the lost majority had reached %d", recovered, got, lost)
			}
			survivor = recovered
		}
	}
}

func TestRaiseTokens_RaisesEveryTokenWithAnyClock(t *testing.T) {
	t.Parallel()
	const today = 1_800_000_000_000
	steps := []struct {
		at    int64
		floor uint64
	}{{0, 0}, {today, 1 << 41}, {today, 0}, {today / 2, 0}, {today, 1 << 62}}
	for seed := range uint64(100) {
		h := newHistory(rand.New(rand.NewPCG(seed, 4)).IntN)
		if err := h.run(20); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		before := h.topo
		for _, step := range steps {
			entry := Entry{At: step.at, Commands: []Command{RaiseTokens{Revision: step.floor}}}
			after, _ := Apply(before, before.Version+1, entry)
			if err := errors.Join(Check(after), topologytest.CheckStep(before, after)); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			for i, p := range before.Partitions {
				epoch := after.Partitions[i].Epoch
				limit, _ := RevisionRange(before.Offsets, p.Epoch+1)
				first, _ := RevisionRange(after.Offsets, epoch)
				if (p.Epoch > 0 && epoch <= p.Epoch) || first < limit || first <= step.floor {
					t.Fatalf("seed %d, %+v: epoch %d ended at %d, and epoch %d starts at %d",
						seed, step, p.Epoch, limit, epoch, first)
				}
			}
			before = after
		}
	}
}

func TestRestoreSettings_NeitherWeakensNorBlocksTheCluster(t *testing.T) {
	t.Parallel()
	type settings = topology.Settings
	replicas := func(factor, minimum int) settings {
		return settings{ReplicationFactor: factor, MinInSyncReplicas: minimum}
	}
	aMinute := settings{HealAfter: time.Minute}
	tuned := settings{HealAfter: time.Hour, CopyTimeout: math.MaxInt64, NodeCopies: 7, MaxVoters: 7}
	for name, test := range map[string]struct {
		nodes, factor     int
		own, backup, want settings
	}{
		"three nodes into one":    {nodes: 1, factor: 3, backup: replicas(3, 2)},
		"three nodes into two":    {nodes: 2, factor: 3, backup: replicas(3, 2)},
		"one node into three":     {nodes: 3, factor: 3, backup: replicas(1, 1)},
		"five replicas":           {nodes: 3, factor: 3, backup: replicas(5, 3)},
		"too few replicas so far": {nodes: 3, factor: 1, backup: replicas(3, 3), want: replicas(3, 0)},
		"capped minimum":          {nodes: 3, factor: 1, own: replicas(0, 2), backup: replicas(3, 2)},
		"higher factor":           {nodes: 3, factor: 2, backup: replicas(3, 2), want: replicas(3, 0)},
		"higher minimum":          {nodes: 3, factor: 3, backup: replicas(3, 3), want: replicas(0, 3)},
		"one voter, no healing":   {nodes: 3, factor: 3, backup: settings{MaxVoters: 1, HealAfter: -time.Second}},
		"slower healing":          {nodes: 3, factor: 3, own: settings{HealAfter: time.Second}, backup: aMinute},
		"explicit minute":         {nodes: 3, factor: 3, backup: aMinute, want: aMinute},
		"default healing":         {nodes: 3, factor: 3, own: settings{HealAfter: time.Hour}},
		"tuning":                  {nodes: 1, factor: 3, backup: tuned, want: tuned},
	} {
		p := &topology.Partition{}
		target := &topology.Topology{Settings: test.own, Partitions: []*topology.Partition{p}}
		target.Config.ReplicationFactor = test.factor
		for i := range test.nodes {
			target.Nodes = append(target.Nodes, &topology.Node{ID: fmt.Sprint(i), State: topology.NodeActive})
			if i < test.factor {
				p.Replicas = append(p.Replicas, topology.Replica{Node: fmt.Sprint(i), State: topology.ReplicaInSync})
			}
		}
		source := &topology.Topology{Settings: test.backup}
		source.Config.ReplicationFactor = test.backup.ReplicationFactor
		got := RestoreSettings(target, api.NewSettingsDocument(source.EffectiveSettings()).Settings()).Settings
		if got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

func TestBootstrap_StartsAboveTheTokensOfAnEarlierCluster(t *testing.T) {
	t.Parallel()
	bootstrap := func(at time.Time) topology.Offsets {
		d := newDraft(new(topology.Topology), 1, 0)
		config := topology.Config{ClusterName: "shop", PartitionCount: 2, ReplicationFactor: 1}
		cmd := Bootstrap{ClusterID: "c", Config: config, Hash: "xxhash64", TokensAt: at.UnixMilli()}
		if outcome := cmd.apply(d); !outcome.Changed() {
			t.Fatalf("bootstrap at %v: %+v", at, outcome)
		}
		return d.next.Offsets
	}
	const failovers = 100
	for _, year := range []int{2001, 2027, 2250} {
		founded := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
		old, next := bootstrap(founded), bootstrap(founded.Add(failovers*68*time.Millisecond))
		unusedRevision, _ := RevisionRange(old, old.Epoch+failovers)
		if next.Epoch <= old.Epoch+failovers || next.Revision < unusedRevision {
			t.Errorf("%d: got %+v after %d epochs from %+v, want higher tokens", year, next, failovers, old)
		}
		if next.Epoch+RecoveryGap >= 1<<53 {
			t.Errorf("%d: JavaScript would round the epoch %d", year, next.Epoch)
		}
	}
}
