package failures

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// minRecovery and maxRecovery bound how long a call must run to end a streak.
const (
	minRecovery = 5 * time.Second
	maxRecovery = 10 * time.Minute
)

// Run follows the calls of a job in one partition. The zero value is ready to use. It is not safe for concurrent use.
//
// A healthy job may never return, so only time shows that it has recovered. Suppose that a job waits for a minute and
// then fails, again and again. A call that has run for 30 s proves nothing. A call therefore ends the streak when it
// has run twice as long as each of the last two failed calls.
type Run struct {
	// IsCopy means that the next call may wait for minutes, behind those of other partitions. One failure is then a
	// problem, unless a prompt call shows a recovery.
	IsCopy bool

	streak    Streak
	callStart time.Time        // zero between calls
	lasted    [2]time.Duration // of the last two failed calls
}

// Begin records the start of a call.
func (r *Run) Begin(now time.Time) { r.callStart = now }

// Fail records that the current call has failed.
func (r *Run) Fail(now time.Time, errorText string) {
	if r.hasRecovered(now) {
		r.streak = Streak{}
	}
	r.streak.Add(now, errorText)
	r.lasted = [2]time.Duration{now.Sub(r.callStart), r.lasted[0]}
	r.callStart = time.Time{}
}

// IsFailing reports whether the failures are a problem.
func (r *Run) IsFailing(now time.Time) bool {
	isOverdue := r.IsCopy && now.Sub(r.streak.first) >= minSpan+minRecovery
	return (r.streak.IsProblem() || isOverdue) && !r.hasRecovered(now)
}

func (r *Run) hasRecovered(now time.Time) bool {
	needed := min(max(minRecovery, 2*r.lasted[0], 2*r.lasted[1]), maxRecovery)
	return !r.callStart.IsZero() && now.Sub(r.callStart) >= needed
}

// JobProblem sums up the runs of one job on a node, which are keyed by partition. It returns false if none is failing.
func JobProblem(
	now time.Time, nodeID string, job topology.Workload, runs map[int]*Run,
) (problem topology.ServiceProblem, isFailing bool) {
	problem = topology.ServiceProblem{Kind: topology.ProblemJobFailing, Node: nodeID, Workload: job}
	for _, partition := range slices.Sorted(maps.Keys(runs)) {
		run := runs[partition]
		if !run.IsFailing(now) {
			continue
		}
		if problem.Partitions == 0 {
			problem.Partition, problem.Error = partition, run.streak.LastError()
		}
		problem.Partitions++
		problem.Failures += run.streak.Count
	}
	return problem, problem.Partitions > 0
}
