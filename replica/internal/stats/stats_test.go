package stats

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestNodeReport_MatchesTheGoldenFile(t *testing.T) {
	type exchange struct {
		Request  reportRequest
		Response nodeReport
	}
	request := reportRequest{MinVersion: 7, VersionOnly: true, Compare: "carts"}
	golden.JSON(t, "testdata/v4-report.json", map[string]exchange{ReportProtocol: {request, nodeReport{
		WindowSeconds: 10, Tables: []tableReport{{LogBytes: 9}}, Partitions: []api.PartitionStats{{}},
		OnProbation: []string{"node-2"}, Full: true, Stalled: true, Differences: []string{"TTL"},
		Replicas: []api.MachineReplica{{
			Applied: 1<<62 + 1, Problem: "a bug", FailedCommand: 1<<62 + 2,
			Copy: &api.CopyStats{Machine: "ledger", Bytes: 5},
		}},
	}}})
}

func TestHistogram_Quantile(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		durations []time.Duration
		q, want   float64
	}{
		{nil, 0.99, 0},
		{[]time.Duration{0, 32 * time.Microsecond}, 1, 32e-6},
		{[]time.Duration{32*time.Microsecond + 1}, 1, 64e-6},
		{[]time.Duration{0, time.Millisecond}, 0.75, 768e-6},
		{[]time.Duration{time.Hour}, 0.99, bucketBound(boundedBuckets - 1)},
	} {
		var h histogram
		for _, d := range test.durations {
			h.observe(d)
		}
		if got := h.counts().quantile(test.q); math.Abs(got-test.want) > 1e-12 {
			t.Errorf("quantile(%v) of %v = %v, want %v", test.q, test.durations, got, test.want)
		}
	}
}

func TestBusiest_IsBounded(t *testing.T) {
	t.Parallel()
	counts := []int64{0, 5, 9, 1, 5}
	if got := busiest(counts, 3); !slices.Equal(got, []int{2, 1, 4}) {
		t.Errorf("busiest = %v, want [2 1 4]", got)
	}
	if got := busiest(counts, 9); len(got) != 4 {
		t.Errorf("busiest = %v, want the 4 partitions with requests", got)
	}
}
