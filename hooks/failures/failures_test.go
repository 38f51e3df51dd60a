package failures

import (
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var (
	start = time.Now()
	job   = topology.Workload{Kind: topology.WorkloadJob, Name: "import"}
)

func TestRun_IsAProblemFromAStreakUntilALongerCall(t *testing.T) {
	t.Parallel()
	const s, m, h = time.Second, time.Minute, time.Hour
	for name, tc := range map[string]struct {
		failedCalls []time.Duration // how long each has lasted
		running     time.Duration   // how long the next call has run
		want        bool
	}{
		"one failure":                  {[]time.Duration{s}, 0, false},
		"two failures":                 {[]time.Duration{3 * s, 3 * s}, 0, false},
		"a burst":                      {[]time.Duration{0, 0, 0, 0, s}, 0, false},
		"a streak":                     {[]time.Duration{s, s, s}, 4 * s, true},
		"a recovery":                   {[]time.Duration{s, s, s}, 5 * s, false},
		"a failure after a recovery":   {[]time.Duration{s, s, s, 5 * s}, 0, false},
		"a failure each minute":        {[]time.Duration{m, m, m}, m, true},
		"its recovery":                 {[]time.Duration{m, m, m}, 2 * m, false},
		"a failure each hour":          {[]time.Duration{h, h, h}, 0, false},
		"an outage after a good hour":  {[]time.Duration{h, s, s}, s, true},
		"the recovery from the outage": {[]time.Duration{h, s, s}, 5 * s, false},
	} {
		var run Run
		now := start
		for _, lasted := range tc.failedCalls {
			run.Begin(now)
			now = now.Add(lasted)
			run.Fail(now, "no disk")
		}
		run.Begin(now)
		if _, got := JobProblem(now.Add(tc.running), "a", job, map[int]*Run{0: &run}); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

func TestJobProblem_IsValidWithAnyError(t *testing.T) {
	t.Parallel()
	texts := []string{"", "two\nlines", "\xff", "x" + strings.Repeat("é", 300), strings.Repeat("\t", 300)}
	for _, text := range texts {
		runs := map[int]*Run{2: {}, 5: {}, 7: {}}
		for i := range 3 {
			now := start.Add(time.Duration(i) * time.Second)
			for _, partition := range []int{5, 7} {
				runs[partition].Begin(now)
				runs[partition].Fail(now, text)
			}
		}
		p, _ := JobProblem(start.Add(time.Hour), "a", job, runs)
		err := topology.ValidateProblems("a", []topology.ServiceProblem{p})
		if err != nil || p.Partition != 5 || p.Partitions != 2 || p.Failures != 6 {
			t.Errorf("with the error %q: got %+v, %v", text, p, err)
		}
	}
}

func TestNeedsReport_DelaysOnlyNewerCounts(t *testing.T) {
	t.Parallel()
	failed := func(partitions int, failures uint64) []topology.ServiceProblem {
		return []topology.ServiceProblem{{Workload: job, Partitions: partitions, Failures: failures}}
	}
	for i, tc := range []struct {
		committed, current []topology.ServiceProblem
		age                time.Duration
		want               bool
	}{
		{nil, nil, time.Hour, false},
		{nil, failed(1, 3), 0, true},
		{failed(1, 3), nil, 0, true},
		{failed(1, 3), failed(2, 6), 0, true},
		{failed(1, 3), failed(1, 9), time.Second, false},
		{failed(1, 3), failed(1, 9), time.Minute, true},
		{failed(1, 3), failed(1, 3), time.Hour, false},
	} {
		if got := NeedsReport(tc.committed, tc.current, tc.age); got != tc.want {
			t.Errorf("case %d: got %v, want %v", i, got, tc.want)
		}
	}
}
