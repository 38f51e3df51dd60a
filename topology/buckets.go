package topology

// MaxBuckets is the upper limit of Topology.Buckets.
const MaxBuckets = MaxPartitions
