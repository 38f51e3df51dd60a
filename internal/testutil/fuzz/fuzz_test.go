package fuzz_test

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// failureRecorder is a testing.TB that records a failure instead of reporting it.
type failureRecorder struct {
	testing.TB
	failed bool
}

func (r *failureRecorder) Helper()               {}
func (r *failureRecorder) Errorf(string, ...any) { r.failed = true }

var sink []byte

func TestAllocationCheck_FailsOnlyAboveBudget(t *testing.T) {
	if bubble.RaceEnabled {
		t.Skip("the race detector adds allocations of its own; make test runs this test without it")
	}
	for size, want := range map[int]bool{100: false, 1 << 20: true} {
		recorder := &failureRecorder{TB: t}
		fuzz.CheckAllocations(recorder, 8, 100, func() { sink = make([]byte, size) })
		if recorder.failed != want {
			t.Errorf("allocating %d bytes for 8 bytes of input: failed = %v, want %v", size, recorder.failed, want)
		}
	}
}
