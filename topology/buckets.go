package topology

const (
	// MaxBuckets is the upper limit of Topology.Buckets.
	MaxBuckets = MaxPartitions

	minDefaultBuckets = 1024
	defaultSplits     = 4 // the number of splits for which the default leaves room
)

// DefaultBuckets returns the default of Config.Buckets for a partition count from 1 to MaxPartitions. It doubles the
// count until the result is at least 1,024 and allows four splits, or until another doubling would exceed MaxBuckets.
func DefaultBuckets(partitions int) int {
	target := max(minDefaultBuckets, partitions<<defaultSplits)
	buckets := max(partitions, 1)
	for buckets < target && 2*buckets <= MaxBuckets {
		buckets *= 2
	}
	return buckets
}
