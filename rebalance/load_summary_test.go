package rebalance

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// summarize returns the summary of a steady minute. The partitions of node-00 have the rates in first, in the order of
// their indexes, and all others have the rate rest. The key "hot" has keyRate of the first of those rates.
func (sim *simCluster) summarize(first []float64, rest, keyRate float64) *load.Summary {
	sample := load.Sample{
		Period: load.SampleInterval, PartitionCount: len(sim.topo.Partitions), Costs: map[int]float64{},
	}
	seconds := load.SampleInterval.Seconds()
	for i, p := range sim.topo.Partitions {
		sample.Costs[i] = rest * seconds
		if p.Primary == nodeID(0) && len(first) > 0 {
			sample.Costs[i], first = first[0]*seconds, first[1:]
			if sample.Keys == nil {
				sample.Keys = []load.Key{{Key: []byte("hot"), Partition: i, Load: keyRate * seconds}}
			}
		}
	}
	samples := map[string]load.Sample{nodeID(0): sample}
	for _, n := range sim.topo.Nodes[1:] {
		samples[n.ID] = load.Sample{Period: load.SampleInterval, PartitionCount: sample.PartitionCount}
	}
	estimate := new(load.Estimate)
	for range load.RecentRounds {
		estimate = estimate.Next(sim.topo, samples, load.SampleInterval)
	}
	return SummarizeLoad(sim.topo, sim.settings, estimate)
}

func TestSummarizeLoad_NamesTheLimit(t *testing.T) {
	t.Parallel()
	busy := []float64{200, 200, 200}
	byCount := fsm.Configure{Settings: topology.Settings{BalanceBy: topology.BalanceByCount}}
	cordon := func(i int) fsm.Command { return fsm.SetIntent{Node: nodeID(i), Intent: topology.IntentCordon} }
	for _, test := range []struct {
		name          string
		replicas      int
		commands      []fsm.Command
		first         []float64
		rest, keyRate float64
		want          load.Cause
	}{
		{name: "even", replicas: 3, rest: 100},
		{name: "no requests", replicas: 3},
		{name: "idle", replicas: 3, first: []float64{2}, keyRate: 2},
		{name: "not busy", replicas: 1, first: []float64{20, 20, 20}, rest: 1},
		{name: "a move will help", replicas: 3, first: busy, rest: 100},
		{name: "key", replicas: 3, first: []float64{900}, rest: 100, keyRate: 500, want: load.CauseKey},
		{name: "partition", replicas: 3, first: []float64{900}, rest: 100, keyRate: 400, want: load.CausePartition},
		{name: "one replica", replicas: 1, first: busy, rest: 100, want: load.CauseOneReplica},
		{
			name: "off", replicas: 3, commands: []fsm.Command{byCount}, first: busy, rest: 100,
			want: load.CauseBalanceByCount,
		},
		{
			name: "paused", replicas: 3, first: busy, rest: 100, want: load.CausePaused,
			commands: []fsm.Command{fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}}},
		},
		{
			name: "no candidates", replicas: 3, commands: []fsm.Command{cordon(1), cordon(2)}, first: busy, rest: 100,
			want: load.CauseFixedRoles,
		},
	} {
		sim := newSimCluster(t, 9, test.replicas, 3)
		sim.converge()
		sim.apply(test.commands...)
		limit := sim.summarize(test.first, test.rest, test.keyRate).Limit
		switch {
		case limit == nil && test.want == "":
		case limit == nil || limit.Cause != test.want || limit.Node != nodeID(0):
			t.Errorf("%s: got %+v, want the cause %q on node-00", test.name, limit, test.want)
		case (string(limit.Key) == "hot") != (test.want == load.CauseKey):
			t.Errorf("%s: got the key %q", test.name, limit.Key)
		}
	}
}

func TestSummarizeLoad_SaysThatPartitionsAreTooLargeToBalance(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 4, 3, 3)
	sim.converge()
	// One of three nodes must have two of four equal partitions.
	s := sim.summarize(nil, 100, 0)
	if s.Imbalance != 1.5 || s.Limit == nil || s.Limit.Cause != load.CauseNoBetterMove {
		t.Errorf("got %+v with the limit %+v, want CauseNoBetterMove", s, s.Limit)
	}
}

func TestSummarizeLoad_DividesSharesByWeightAmongTheOwners(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 12, 3, 4)
	sim.apply(fsm.SetIntent{Node: nodeID(3), Intent: topology.IntentDrain})
	sim.converge()
	sim.apply(fsm.SetWeight{Node: nodeID(0), Weight: 3})

	// 900 requests/s exceed the share of a small node, but fit on the large one.
	s := sim.summarize([]float64{900}, 100, 900)
	want := []load.NodeLoad{
		{ID: nodeID(0), RequestsPerSecond: 1200, ShareRatio: 1},
		{ID: nodeID(1), RequestsPerSecond: 400, ShareRatio: 1},
		{ID: nodeID(2), RequestsPerSecond: 400, ShareRatio: 1},
	}
	if !slices.Equal(s.Nodes, want) || s.RequestsPerSecond != 2000 || s.Limit != nil || s.WindowSeconds != 60 {
		t.Errorf("got %+v with the limit %+v, want the nodes %+v", s, s.Limit, want)
	}
	busiest := s.BusiestPartitions
	if len(busiest) != load.MaxBusiestPartitions || busiest[0].RequestsPerSecond != 900 {
		t.Errorf("got the busiest partitions %+v", busiest)
	}
}
