package main

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

func TestSchedule_RepeatsAndRetriesUntilRemoved(t *testing.T) {
	// A job runs at least once. In virtual time no lease expires, so it runs exactly once.
	bubble.Test(t, testScheduleRepeatsAndRetriesUntilRemoved)
}

func testScheduleRepeatsAndRetriesUntilRemoved(t *testing.T) {
	runs := make(chan uint64, 100)
	tries := 0
	work := func(_ context.Context, name string, run uint64) error {
		if name != "report" {
			t.Errorf("job name = %s, want report", name)
		}
		tries++
		if tries == 2 {
			return errors.New("the first try of the second run fails")
		}
		runs <- run
		return nil
	}
	jobs := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) *replica.Table[job] {
		return schedule(ck, work)
	}).App(0)
	nodetest.Expect(t, routes(jobs), "PUT /jobs/report?every=never", 400)
	nodetest.Expect(t, routes(jobs), "PUT /jobs/report?every=10ms", 200)
	last := <-runs
	for range 4 {
		last++
		if got := <-runs; got != last {
			t.Errorf("got run %d, want %d", got, last)
		}
	}
	nodetest.Expect(t, routes(jobs), "PUT /jobs/report?every=1h", 200)
	if j, err := jobs.Get(t.Context(), "report"); err != nil || j.Run <= last {
		t.Errorf("replaced job = %+v, %v; want Run above %d", j, err, last)
	}
	nodetest.Expect(t, routes(jobs), "DELETE /jobs/report", 200)
	if j, err := jobs.Get(t.Context(), "report"); !errors.Is(err, replica.ErrNotFound) {
		t.Errorf("removed job = %+v, %v; want ErrNotFound", j, err)
	}
}
