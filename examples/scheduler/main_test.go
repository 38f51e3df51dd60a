package main

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// TestSchedule: a job runs again and again, each run until it has succeeded, and ends when it
// is removed.
func TestSchedule(t *testing.T) {
	t.Parallel()
	runs, tries := make(chan uint64, 100), 0
	work := func(_ context.Context, name string, run uint64) error {
		if name != "report" {
			t.Errorf("%s runs", name)
		}
		if tries++; tries == 2 {
			return errors.New("the first try of the second run fails")
		}
		runs <- run
		return nil
	}
	var jobs *replica.Table[job]
	nodetest.Start(t, clusterkit.Options{}, func(ck *clusterkit.ClusterKit) { jobs = schedule(ck, work) })
	do := func(method, path string) int {
		w := httptest.NewRecorder()
		routes(jobs).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, nil))
		return w.Code
	}
	if code := do("PUT", "/jobs/report?every=never"); code != 400 {
		t.Errorf("a job that is never due: %d", code)
	}
	if code := do("PUT", "/jobs/report?every=10ms"); code != 200 {
		t.Fatal(code)
	}
	last := <-runs
	for range 4 {
		if last++; <-runs != last {
			t.Errorf("another run came than %d", last)
		}
	}
	if code := do("PUT", "/jobs/report?every=1h"); code != 200 {
		t.Error(code)
	}
	if j, err := jobs.Get(t.Context(), "report"); err != nil || j.Run <= last {
		t.Errorf("after run %d the job is set anew, and is %+v, %v", last, j, err)
	}
	if code := do("DELETE", "/jobs/report"); code != 200 {
		t.Error(code)
	}
	if j, err := jobs.Get(t.Context(), "report"); err != nil || j != (job{}) {
		t.Errorf("the removed job is %+v, %v", j, err)
	}
}
