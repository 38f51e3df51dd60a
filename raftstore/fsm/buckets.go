package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

const (
	// A scan that misses the cache seeks in every bucket, so the default has no more than the splits need.
	minDefaultBuckets = 256
	defaultSplits     = 4 // the number of splits for which the default leaves room
)

// DefaultBuckets returns the default of Config.Buckets for a partition count from 1 to MaxPartitions. It doubles the
// count until the result is at least 256 and allows four splits, or until another doubling would exceed MaxBuckets.
func DefaultBuckets(partitions int) int {
	target := max(minDefaultBuckets, partitions<<defaultSplits)
	buckets := max(partitions, 1)
	for buckets < target && 2*buckets <= topology.MaxBuckets {
		buckets *= 2
	}
	return buckets
}

// checkBuckets verifies that splits lead from InitialPartitions to the partition count, and from there to Buckets.
func checkBuckets(t *topology.Topology, report reportFunc) {
	config := t.Config
	config.Buckets = t.Buckets
	validInitial := t.InitialPartitions > 0 && config.IsSplitOf(t.InitialPartitions)
	validBuckets := t.Buckets > 0 && config.Validate() == nil && t.Config.Buckets == 0
	if !validInitial || !validBuckets {
		report("%d partitions do not fit %d initial partitions and %d buckets",
			t.Config.PartitionCount, t.InitialPartitions, t.Buckets)
	}
}
