package fsm

import "testing"

func TestDefaultBuckets_LeavesRoomForSplits(t *testing.T) {
	for partitions, want := range map[int]int{
		1: 256, 3: 384, 16: 256, 64: 1024, 100: 1600, 256: 4096, 5000: 40000, 40000: 40000, 65536: 65536,
	} {
		if got := DefaultBuckets(partitions); got != want {
			t.Errorf("DefaultBuckets(%d) = %d, want %d", partitions, got, want)
		}
	}
}
