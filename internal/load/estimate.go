package load

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

const (
	// SampleInterval is the time between two samples of a node.
	SampleInterval = 10 * time.Second
	// RecentRounds is the length of Estimate.Recent once a minute has passed.
	RecentRounds = 6
	// halfLife is the age at which a sample has half its weight in Estimate.Rates. A shorter one follows noise.
	halfLife = 5 * time.Minute
	// meanAge is that of the samples in an exponential average with halfLife: halfLife / ln 2.
	meanAge = halfLife * 1443 / 1000
	// idleRate is the load for each active node, in requests a second, below which a round counts as idle.
	idleRate = 1
	// priorRequests is the number of requests for each node that Estimate.Smoothed assumes on top of the measured ones.
	// With it, the chance variation of a node's count is at most 2 % of its load, however few requests there are.
	priorRequests = 400
)

// Estimate is what the leader knows about the load of the cluster. It is immutable. The zero Estimate has no rounds.
// All rates are in requests a second.
type Estimate struct {
	// Rates has the load of each partition, as an exponential average with a half-life of five minutes.
	Rates []float64
	// Recent has the last RecentRounds rounds, oldest first.
	Recent []Round
	// Observed is the total length of all rounds.
	Observed time.Duration
	// IdleFor is the total length of the rounds since the last one that was not idle.
	IdleFor time.Duration
}

// Round is the sum of one sample from each node.
type Round struct {
	// Rates has the load of each partition.
	Rates []float64
	// Keys has the busiest keys of each node. Their Load is a rate.
	Keys []Key
	// IsIdle reports whether the cluster had less than one request a second for each active node.
	IsIdle bool
}

// Next returns e after another round. samples has the responses by node ID, and elapsed, which must be positive, is the
// time since the previous round. Next is pure.
//
// The load of a partition is the sum over all nodes, because its role may have moved during the period. A partition
// whose primary has sent no sample keeps its average. It would otherwise look idle, and attract more load.
func (e *Estimate) Next(t *topology.Topology, samples map[string]Sample, elapsed time.Duration) *Estimate {
	e = e.Resized(len(t.Partitions))
	round, isMeasured := sum(t, samples)
	total, active := 0.0, 0.0
	for i, p := range t.Partitions {
		if !isMeasured[p.Primary] {
			round.Rates[i] = e.Rates[i]
		}
		total += round.Rates[i]
	}
	for _, n := range t.Nodes {
		if n.State == topology.NodeActive {
			active++
		}
	}
	round.IsIdle = total < idleRate*active

	kept := e.Recent[max(0, len(e.Recent)-RecentRounds+1):]
	next := &Estimate{Rates: slices.Clone(e.Rates), Recent: append(slices.Clone(kept), round)}
	next.Observed = e.Observed + elapsed
	if round.IsIdle {
		next.IdleFor = e.IdleFor + elapsed
	}
	// A young estimate is the plain mean of its rounds, or the first one would count for minutes.
	weight := max(1-math.Exp2(-elapsed.Seconds()/halfLife.Seconds()), elapsed.Seconds()/next.Observed.Seconds())
	for i, rate := range round.Rates {
		next.Rates[i] += weight * (rate - next.Rates[i])
	}
	return next
}

// sum adds up the samples that fit t, and reports from which nodes they are.
func sum(t *topology.Topology, samples map[string]Sample) (round Round, isMeasured map[string]bool) {
	round.Rates, isMeasured = make([]float64, len(t.Partitions)), make(map[string]bool, len(samples))
	exists := func(partition int) bool { return partition >= 0 && partition < len(t.Partitions) }
	for _, node := range slices.Sorted(maps.Keys(samples)) { // The order of the additions affects their rounding.
		sample := samples[node]
		if sample.Period <= 0 || sample.PartitionCount != len(t.Partitions) {
			continue
		}
		isMeasured[node] = true
		// One request in the first millisecond of a node is no evidence of a thousand in a second.
		seconds := max(sample.Period, time.Second).Seconds()
		for partition, cost := range sample.Costs {
			if exists(partition) && cost > 0 {
				round.Rates[partition] += cost / seconds
			}
		}
		for _, key := range sample.Keys {
			if key.Load /= seconds; exists(key.Partition) {
				round.Keys = append(round.Keys, key)
			}
		}
	}
	return round, isMeasured
}

// Resized returns e for the given number of partitions. After a split, it divides the load of each partition evenly
// among its parts, and forgets the keys.
func (e *Estimate) Resized(partitions int) *Estimate {
	if len(e.Rates) == partitions {
		return e
	}
	divide := func(rates []float64) []float64 {
		divided := make([]float64, partitions)
		for i := 0; i < partitions && len(rates) > 0; i++ {
			divided[i] = rates[i%len(rates)] * float64(len(rates)) / float64(partitions)
		}
		return divided
	}
	resized := &Estimate{Rates: divide(e.Rates), Observed: e.Observed, IdleFor: e.IdleFor}
	for _, round := range e.Recent {
		resized.Recent = append(resized.Recent, Round{Rates: divide(round.Rates), IsIdle: round.IsIdle})
	}
	return resized
}

// Smoothed returns the load by which to place each partition on the given number of nodes. e must have a round.
//
// It is Rates plus an equal amount for every partition. Suppose that a cluster has served five requests, all in one
// partition. That says little about the next ones, so the partitions remain almost equal. After 100,000 requests, the
// added amount no longer matters.
func (e *Estimate) Smoothed(nodes int) []float64 {
	prior := priorRequests * float64(nodes) / min(e.Observed, meanAge).Seconds() / float64(len(e.Rates))
	smoothed := slices.Clone(e.Rates)
	for i := range smoothed {
		smoothed[i] += prior
	}
	return smoothed
}
