package topology

import "testing"

func TestDefaultBuckets_LeavesRoomForSplits(t *testing.T) {
	for partitions, want := range map[int]int{
		1: 1024, 3: 1536, 16: 1024, 64: 1024, 100: 1600, 256: 4096, 5000: 40000, 40000: 40000, 65536: 65536,
	} {
		if got := DefaultBuckets(partitions); got != want {
			t.Errorf("DefaultBuckets(%d) = %d, want %d", partitions, got, want)
		}
	}
}

func TestConfig_ValidatesBuckets(t *testing.T) {
	for buckets, valid := range map[int]bool{
		0: true, 6: true, 48: true, 49152: true, -6: false, 3: false, 18: false, 1024: false, 98304: false,
	} {
		err := Config{ClusterName: "c", PartitionCount: 6, ReplicationFactor: 1, Buckets: buckets}.Validate()
		if (err == nil) != valid {
			t.Errorf("Buckets %d: got %v, want valid = %t", buckets, err, valid)
		}
	}
}
