package rebalance

import (
	"cmp"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/load"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

const (
	// overloadedShare is the share above which a summary explains why a node is not relieved. Balancing often leaves
	// one slightly above primaries.Tolerance, and that needs no advice.
	overloadedShare = 1 + 2*primaries.Tolerance
	// minDeviations is by how many standard deviations a count of requests must exceed a share to be more than chance.
	minDeviations = 3
)

// SummarizeLoad describes the recent rounds of an estimate, which must have at least one. settings apply where t
// records no value. It gives the nodes the same shares, and the roles the same candidates, as the planner does.
// SummarizeLoad is pure and does not modify its arguments.
func SummarizeLoad(t *topology.Topology, settings topology.Settings, estimate *load.Estimate) *load.Summary {
	in := &Input{Topology: t, Settings: t.Settings.Or(settings).WithDefaults(), Load: estimate}
	view := newLoadView(in)
	summary := &load.Summary{
		WindowSeconds: view.seconds, RequestsPerSecond: rounded(view.total),
		BalanceBy: in.Settings.BalanceBy, BalancedBy: topology.BalanceByCount,
		Nodes: []load.NodeLoad{}, BusiestPartitions: view.busiestPartitions(), Limit: view.limit(),
	}
	if t.PrimariesFollowLoad {
		summary.BalancedBy = topology.BalanceByLoad
	}
	for _, rate := range view.recent.Rates {
		summary.PartitionRates = append(summary.PartitionRates, rounded(rate))
	}
	for k, n := range view.nodes {
		if view.hasShare[k] {
			node := load.NodeLoad{
				ID: n.ID, RequestsPerSecond: rounded(view.rates[k]), ShareRatio: rounded(view.ratios[k]),
			}
			summary.Nodes = append(summary.Nodes, node)
			summary.Imbalance = max(summary.Imbalance, node.ShareRatio)
		}
	}
	return summary
}

// rounded keeps two decimals. More would only be noise, and would make the summary of many partitions large.
func rounded(x float64) float64 { return math.Round(x*100) / 100 }

// loadView is the recent load of a cluster, as the balancer of the primaries sees it.
type loadView struct {
	in      *Input
	recent  load.Round
	seconds float64 // the length of recent
	problem primaries.Problem
	// total is the load of the partitions that have a primary, and meanLevel is the share of a node with weight 1.
	total, meanLevel float64

	// These slices have an element for each node of problem. A ratio is the node's rate divided by its share.
	nodes         []*topology.Node
	hasShare      []bool
	rates, ratios []float64
}

func newLoadView(in *Input) *loadView {
	b := newPrimaryBalancer(in, newPlacementModel(in))
	v := &loadView{
		in: in, recent: b.estimate().RecentMean(),
		seconds: float64(len(in.Load.Recent)) * load.SampleInterval.Seconds(),
		nodes:   b.nodes, hasShare: make([]bool, len(b.nodes)), rates: make([]float64, len(b.nodes)),
	}
	v.problem = b.withLoads(v.recent.Rates)
	v.ratios = primaries.Shares(v.problem)
	for _, p := range v.problem.Partitions {
		if p.Primary < 0 {
			continue
		}
		v.total += p.Load
		v.rates[p.Primary] += p.Load
		v.hasShare[p.Primary] = true
		for _, node := range p.Candidates {
			v.hasShare[node] = true
		}
	}
	totalWeight := 0
	for k, weight := range v.problem.Weights {
		if v.hasShare[k] {
			totalWeight += weight
		}
	}
	v.meanLevel = v.total / float64(max(totalWeight, 1))
	return v
}

// share returns the rate that a node would have if the load were even.
func (v *loadView) share(node int32) float64 { return v.meanLevel * float64(v.problem.Weights[node]) }

// exceeds reports whether a rate is above the given multiple of a node's share, and is not so by chance. A count of n
// independent requests has a standard deviation of √n.
func (v *loadView) exceeds(rate, multiple float64, node int32) bool {
	share := v.share(node)
	return rate > multiple*share && (rate-share)*v.seconds > minDeviations*math.Sqrt(share*v.seconds)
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

// limit returns what keeps the load uneven, or nil. A partition comes first, because no setting would help with it.
func (v *loadView) limit() *load.Limit {
	if v.recent.IsIdle || v.total == 0 {
		return nil
	}
	return cmp.Or(v.partitionLimit(), v.nodeLimit())
}

// partitionLimit returns the busiest partition that would overload every node that could be its primary, or nil.
func (v *loadView) partitionLimit() *load.Limit {
	hottest := -1
	for i, p := range v.problem.Partitions {
		fits := func(node int32) bool { return !v.exceeds(p.Load, 1+primaries.Tolerance, node) }
		if p.Primary < 0 || fits(p.Primary) || slices.ContainsFunc(p.Candidates, fits) {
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
		Cause: load.CausePartition, Node: v.nodes[p.Primary].ID, Partition: topology.PartitionID(hottest),
		RequestsPerSecond: rounded(p.Load), ShareRatio: rounded(p.Load / v.share(p.Primary)),
	}
	for _, key := range v.recent.Keys {
		if key.Partition == hottest && key.Load > p.Load/2 {
			// The load of a key is sampled, so it can exceed that of its partition.
			limit.Cause, limit.Key, limit.KeyFraction = load.CauseKey, key.Key, rounded(min(key.Load/p.Load, 1))
			break
		}
	}
	return limit
}

// nodeLimit returns why the planner will not relieve the busiest node, or nil if it will or need not.
func (v *loadView) nodeLimit() *load.Limit {
	busiest := int32(slices.Index(v.ratios, slices.Max(v.ratios))) //#nosec G115 -- at most topology.MaxNodes
	if !v.exceeds(v.rates[busiest], overloadedShare, busiest) {
		return nil
	}
	limit := &load.Limit{
		Node: v.nodes[busiest].ID, RequestsPerSecond: rounded(v.rates[busiest]), ShareRatio: rounded(v.ratios[busiest]),
	}
	switch t := v.in.Topology; {
	case t.Config.ReplicationFactor == 1:
		limit.Cause = load.CauseOneReplica
	case v.in.Settings.BalanceBy == topology.BalanceByCount:
		limit.Cause = load.CauseBalanceByCount
	case t.Pause != nil:
		limit.Cause = load.CausePaused
	case v.exceeds(v.fixedLoad(busiest), overloadedShare, busiest):
		limit.Cause = load.CauseFixedRoles
	case len(primaries.Relieve(v.problem, func(node int32) bool { return node == busiest }, 1)) == 0:
		limit.Cause = load.CauseNoBetterMove
	default:
		return nil
	}
	return limit
}

// fixedLoad returns the load of the roles of a node that no other node may take.
func (v *loadView) fixedLoad(node int32) (rate float64) {
	isOther := func(candidate int32) bool { return candidate != node }
	for _, p := range v.problem.Partitions {
		if p.Primary == node && !slices.ContainsFunc(p.Candidates, isOther) {
			rate += p.Load
		}
	}
	return rate
}
