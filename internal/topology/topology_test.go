package topology

import "testing"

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
