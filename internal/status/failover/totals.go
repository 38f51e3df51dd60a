package failover

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// bucketBounds are the upper bounds of the histogram, in seconds. They are dense around the two usual durations: tens
// of milliseconds for a crash, and half a second for a silent node.
var bucketBounds = [...]float64{.005, .01, .025, .05, .1, .25, .5, .75, 1, 2, 5, 15, 60, 300}

// Totals counts the failovers with one cause.
type Totals struct {
	// Failovers is their number.
	Failovers uint64
	// Served is the number of those whose partitions are served again, and Sum is the sum of their Timing.Served.
	// They omit the failovers that this node could not measure.
	Served uint64
	Sum    time.Duration

	buckets [len(bucketBounds)]uint64 // cumulative
}

// newTotals has an entry for every cause, so that a rate over the metrics includes the first failover.
// CauseCutOff has none, because the other nodes count that failover.
func newTotals() map[Cause]Totals {
	return map[Cause]Totals{
		Cause(topology.DownCrash): {}, Cause(topology.DownSilence): {}, Cause(topology.DownRestarted): {},
		Cause(topology.DownStopped): {}, CauseQuorumLost: {},
	}
}

func (t Totals) withFailover() Totals {
	t.Failovers++
	return t
}

func (t Totals) withDuration(served time.Duration) Totals {
	t.Served++
	t.Sum += served
	for i, bound := range bucketBounds {
		if served.Seconds() <= bound {
			t.buckets[i]++
		}
	}
	return t
}

// Buckets returns a cumulative histogram of Timing.Served, by upper bound in seconds.
func (t Totals) Buckets() map[float64]uint64 {
	buckets := make(map[float64]uint64, len(bucketBounds))
	for i, bound := range bucketBounds {
		buckets[bound] = t.buckets[i]
	}
	return buckets
}
