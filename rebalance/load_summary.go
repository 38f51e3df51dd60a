package rebalance

import (
	"cmp"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// overloadedShare is the share above which a summary explains why a node is not relieved. Balancing often leaves one
// slightly above primaries.Tolerance, and that needs no advice.
const overloadedShare = 1 + 2*primaries.Tolerance

// SummarizeLoad describes the recent rounds of an estimate, which must have at least one. settings apply where t
// records no value. It gives the nodes the same shares, and the roles the same candidates, as the planner does.
// SummarizeLoad is pure and does not modify its arguments.
func SummarizeLoad(t *topology.Topology, settings topology.Settings, estimate *load.Estimate) *load.Summary {
	in := &Input{Topology: t, Settings: t.Settings.Or(settings).WithDefaults()}
	b := newPrimaryBalancer(in, newPlacementModel(in))
	recent := estimate.Resized(len(t.Partitions)).RecentMean()
	view := &loadView{in: in, recent: recent, problem: b.withLoads(recent.Rates), loads: b.nodeLoads(recent)}
	summary := &load.Summary{
		WindowSeconds: float64(len(estimate.Recent)) * load.SampleInterval.Seconds(),
		BalanceBy:     in.Settings.BalanceBy, BalancedBy: topology.BalanceByCount,
		Nodes: []load.NodeLoad{}, BusiestPartitions: view.busiestPartitions(),
	}
	if t.PrimariesFollowLoad {
		summary.BalancedBy = topology.BalanceByLoad
	}
	for _, rate := range view.recent.Rates {
		summary.PartitionRates = append(summary.PartitionRates, rounded(rate))
	}
	total := 0.0
	for _, l := range view.loads {
		if l.HasShare {
			node := load.NodeLoad{ID: l.id, RequestsPerSecond: rounded(l.Total), ShareRatio: rounded(l.Ratio)}
			summary.Nodes = append(summary.Nodes, node)
			summary.Imbalance = max(summary.Imbalance, node.ShareRatio)
			total += l.Total
		}
	}
	if summary.RequestsPerSecond = rounded(total); total > 0 {
		summary.Limit = cmp.Or(view.partitionLimit(), view.nodeLimit()) // No setting would help with a partition.
	}
	return summary
}

// rounded keeps two decimals. More would only be noise, and would make the summary of many partitions large.
func rounded(x float64) float64 { return math.Round(x*100) / 100 }

// loadView is the recent load of a cluster, as the balancer of the primaries sees it.
type loadView struct {
	in      *Input
	recent  load.Round
	problem primaries.Problem
	loads   []nodeLoad // for each node of problem
}

func (v *loadView) busiestPartitions() []load.PartitionLoad {
	rates := v.recent.Rates
	partitions := slices.DeleteFunc(slices.Clone(v.in.Topology.Partitions), func(p *topology.Partition) bool {
		return rates[p.Index] == 0
	})
	slices.SortStableFunc(partitions, func(a, b *topology.Partition) int {
		return cmp.Compare(rates[b.Index], rates[a.Index])
	})
	busiest := []load.PartitionLoad{}
	for _, p := range partitions[:min(len(partitions), load.MaxBusiestPartitions)] {
		rate := rounded(rates[p.Index])
		busiest = append(busiest, load.PartitionLoad{ID: p.ID, Primary: p.Primary, RequestsPerSecond: rate})
	}
	return busiest
}

// partitionLimit returns the busiest partition that would overload every node that could be its primary, or nil.
func (v *loadView) partitionLimit() *load.Limit {
	hottest := -1
	for i, p := range v.problem.Partitions {
		fits := func(node int32) bool { return p.Load <= (1+primaries.Tolerance)*v.loads[node].Share }
		if p.Primary < 0 || !v.loads[p.Primary].isBusy() || fits(p.Primary) || slices.ContainsFunc(p.Candidates, fits) {
			continue
		}
		if hottest < 0 || p.Load > v.problem.Partitions[hottest].Load {
			hottest = i
		}
	}
	if hottest < 0 {
		return nil
	}
	p := v.problem.Partitions[hottest]
	limit := &load.Limit{
		Cause: load.CausePartition, Node: v.loads[p.Primary].id, Partition: topology.PartitionID(hottest),
		RequestsPerSecond: rounded(p.Load), ShareRatio: rounded(p.Load / v.loads[p.Primary].Share),
	}
	keyRates, most := make(map[string]float64), p.Load/2
	for _, key := range v.recent.Keys {
		if key.Partition == hottest {
			keyRates[string(key.Key)] += key.Load
		}
		if rate := keyRates[string(key.Key)]; rate > most {
			most = rate // The load of a key is sampled, so it can exceed that of its partition.
			limit.Cause, limit.Key, limit.KeyFraction = load.CauseKey, key.Key, rounded(min(rate/p.Load, 1))
		}
	}
	return limit
}

// nodeLimit returns why the planner will not relieve the busiest node, or nil if it will or need not.
func (v *loadView) nodeLimit() *load.Limit {
	l := slices.MaxFunc(v.loads, func(a, b nodeLoad) int { return cmp.Compare(a.Ratio, b.Ratio) })
	if !l.isBusy() || l.Ratio <= overloadedShare {
		return nil
	}
	busiest := int32(slices.Index(v.loads, l)) //#nosec G115 -- at most topology.MaxNodes
	problem := v.in.restrict(v.problem, func(node int32) bool { return v.loads[node].pressure() > l.pressure() })
	limit := &load.Limit{Node: l.id, RequestsPerSecond: rounded(l.Total), ShareRatio: rounded(l.Ratio)}
	switch t := v.in.Topology; {
	case t.Config.ReplicationFactor == 1:
		limit.Cause = load.CauseOneReplica
	case v.in.Settings.BalanceBy == topology.BalanceByCount:
		limit.Cause = load.CauseBalanceByCount
	case t.Pause != nil:
		limit.Cause = load.CausePaused
	case l.Fixed > overloadedShare*l.Share:
		limit.Cause = load.CauseFixedRoles
	case len(primaries.Relieve(problem, func(node int32) bool { return node == busiest }, 1)) == 0:
		limit.Cause = load.CauseNoBetterMove
	default:
		return nil
	}
	return limit
}
