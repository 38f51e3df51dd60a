package load

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// SampleInterval is the time between two samples of a node.
	SampleInterval = 10 * time.Second
	// RecentRounds is the length of Estimate.Recent once a minute has passed.
	RecentRounds = 6
	// halfLife is the age at which a sample has half its weight in Estimate.Rates. A shorter one follows noise.
	halfLife = 5 * time.Minute
	// Busy is the [Work] from which a node is worth a role move. It is well below 1, so that the move comes before
	// the node saturates.
	Busy = 0.2
	// A request counts as at least minWork, because its latency leaves out the network and the decoding. It counts as
	// at most maxWork, because a longer one mostly waits. So 100 requests a second are always Busy.
	minWork, maxWork = 2 * time.Millisecond, 20 * time.Millisecond
	// busyInFlight is the mean number of active requests that is Busy at any rate. Above 1, they may be queuing.
	busyInFlight = 1.2
)

// Work returns the seconds that a node spends in requests each second. For 30 requests a second of 10 ms, it is 0.3.
// A node with slow handlers saturates at a low rate, so a queue counts too. active is Sample.Active.
func Work(rate float64, latency, active time.Duration) float64 {
	return rate * max(min(max(latency, minWork), maxWork).Seconds(), active.Seconds()*Busy/busyInFlight)
}

// Estimate is what the leader knows about the load of the cluster. It is immutable. The zero Estimate has no rounds.
// All rates are in requests a second.
type Estimate struct {
	// Rates has the load of each partition, as an exponential average with a half-life of five minutes.
	Rates []float64
	// Recent has the last RecentRounds rounds, oldest first.
	Recent []Round
	// Observed is the total length of all rounds.
	Observed time.Duration
	// IdleFor is how long all nodes together have had less than half of Busy. No placement could then make one busy.
	IdleFor time.Duration
}

// Round is the sum of one sample from each node.
type Round struct {
	// Rates has the load of each partition.
	Rates []float64
	// Keys has the busiest keys of each node. Their Load is a rate.
	Keys []Key
	// Latencies and Active have Sample.Latency and Sample.Active by node ID, for the nodes that have sent a sample.
	Latencies, Active map[string]time.Duration
}

// Next returns e after another round. samples has the responses by node ID, and elapsed, which must be positive, is the
// time since the previous round. Next is pure.
//
// The load of a partition is the sum over all nodes, because its role may have moved during the period. A partition
// whose primary has sent no sample keeps its average. It would otherwise look idle, and attract more load.
func (e *Estimate) Next(t *topology.Topology, samples map[string]Sample, elapsed time.Duration) *Estimate {
	e = e.Resized(len(t.Partitions))
	round, work := sum(t, samples), 0.0
	for i, p := range t.Partitions {
		latency, isMeasured := round.Latencies[p.Primary]
		if !isMeasured {
			round.Rates[i] = e.Rates[i]
		}
		work += Work(round.Rates[i], latency, round.Active[p.Primary])
	}

	kept := e.Recent[max(0, len(e.Recent)-RecentRounds+1):]
	next := &Estimate{Rates: slices.Clone(e.Rates), Recent: append(slices.Clone(kept), round)}
	next.Observed = e.Observed + elapsed
	if work < Busy/2 {
		next.IdleFor = e.IdleFor + elapsed
	}
	// A young estimate is the plain mean of its rounds, or the first one would count for minutes.
	weight := max(1-math.Exp2(-elapsed.Seconds()/halfLife.Seconds()), elapsed.Seconds()/next.Observed.Seconds())
	for i, rate := range round.Rates {
		next.Rates[i] += weight * (rate - next.Rates[i])
	}
	return next
}

// sum adds up the samples that fit t.
func sum(t *topology.Topology, samples map[string]Sample) Round {
	round := Round{Rates: make([]float64, len(t.Partitions))}
	round.Latencies, round.Active = make(map[string]time.Duration), make(map[string]time.Duration)
	exists := func(partition int) bool { return partition >= 0 && partition < len(t.Partitions) }
	for _, node := range slices.Sorted(maps.Keys(samples)) { // The order of the additions affects their rounding.
		sample := samples[node]
		if sample.Period <= 0 || sample.PartitionCount != len(t.Partitions) {
			continue
		}
		round.Latencies[node], round.Active[node] = sample.Latency, sample.Active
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
	return round
}

// Resized returns e for the given number of partitions. After a split, it divides the load of each partition evenly
// among its parts, and forgets the recent rounds.
func (e *Estimate) Resized(partitions int) *Estimate {
	if len(e.Rates) == partitions {
		return e
	}
	resized := &Estimate{Rates: make([]float64, partitions), Observed: e.Observed, IdleFor: e.IdleFor}
	for i := 0; i < partitions && len(e.Rates) > 0; i++ {
		resized.Rates[i] = e.Rates[i%len(e.Rates)] * float64(len(e.Rates)) / float64(partitions)
	}
	return resized
}

// RecentMean returns the mean of e.Recent. A key appears once for each sample that has it, and those loads add up.
func (e *Estimate) RecentMean() Round {
	mean := Round{Rates: make([]float64, len(e.Rates))}
	mean.Latencies, mean.Active = make(map[string]time.Duration), make(map[string]time.Duration)
	rounds := len(e.Recent)
	for _, round := range e.Recent {
		for i, rate := range round.Rates {
			mean.Rates[i] += rate / float64(rounds)
		}
		for node, latency := range round.Latencies {
			mean.Latencies[node] += latency / time.Duration(rounds)
			mean.Active[node] += round.Active[node] / time.Duration(rounds)
		}
		for _, key := range round.Keys {
			key.Load /= float64(rounds)
			mean.Keys = append(mean.Keys, key)
		}
	}
	return mean
}
