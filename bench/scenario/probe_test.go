package scenario

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

func TestLongestOutage(t *testing.T) {
	from := time.Now()
	endingAt := func(milliseconds time.Duration, err error) workload.Sample {
		latency := time.Second + milliseconds*time.Millisecond
		return workload.Sample{Start: from.Add(-time.Second), Latency: latency, Err: err}
	}
	for name, test := range map[string]struct {
		samples []workload.Sample
		want    float64
	}{
		"no writes":          {nil, 100},
		"between writes":     {[]workload.Sample{endingAt(10, nil), endingAt(30, nil), endingAt(90, nil)}, 60},
		"write before start": {[]workload.Sample{endingAt(-50, nil), endingAt(40, nil), endingAt(70, nil)}, 40},
		"write after end":    {[]workload.Sample{endingAt(20, nil), endingAt(150, nil)}, 80},
		"failed write":       {[]workload.Sample{endingAt(50, errors.New("timeout"))}, 100},
	} {
		got := longestOutage(workload.Result{Samples: test.samples}, from, from.Add(100*time.Millisecond))
		if math.Abs(got-test.want) > 1e-6 {
			t.Errorf("%s: %v ms, want %v", name, got, test.want)
		}
	}
}
