package replica

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// jobTables has a table that tests follow, and one that they flood.
type jobTables struct {
	jobs *Table[int]
	data *Table[[]byte]
}

// jobsLab is a cluster with the least memory for its log.
type jobsLab struct{ *lab[jobTables] }

// runJobs runs a test in which f, unless it is nil, reconciles the jobs.
func runJobs(t *testing.T, nodes int, f reconcileFunc, test func(l jobsLab)) {
	declare := func(node *clusterkit.ClusterKit) jobTables {
		must(t, Configure(node, NodeOptions{RetainBytes: 1 << 20}))
		tables := jobTables{jobs: New[int](node, "jobs", Options{}), data: New[[]byte](node, "data", Options{})}
		if f != nil {
			tables.jobs.Reconcile(f)
			tables.jobs.service.SetReconcileQueueLimit(reconcileQueueLimit)
		}
		return tables
	}
	runLab(t, nodes, false, declare, func(l *lab[jobTables]) { test(jobsLab{l}) })
}

func (l jobsLab) jobs() *Table[int] { return l.Running()[1].App.jobs }

func (l jobsLab) addJobs(prefix string, n int) {
	values := make(map[string]int)
	for i := range n {
		values[fmt.Sprint(prefix, i)] = i
	}
	must(l.T, l.jobs().SetMany(l.T.Context(), values))
}

// flood writes three times RetainBytes to the other table.
func (l jobsLab) flood() {
	for i := range 96 {
		setOrFail(l.T, l.Running()[1].App.data, fmt.Sprint(i), make([]byte, 32<<10))
	}
}

func (l jobsLab) awaitNoBacklog() {
	l.Await(5*time.Minute, "no key needs a call", func() bool { return l.jobs().service.Backlogs()["jobs"].Keys == 0 })
}

// wantEvents reads n events of one type, and returns the cursor of the last one.
func (l jobsLab) wantEvents(next func() (Event[int], error, bool), kind EventType, n int) (cursor Cursor) {
	l.T.Helper()
	for i := range n {
		event, err, _ := next()
		if err != nil || event.Type != kind {
			l.T.Fatalf("event %d is %v, %v; want %v", i, event.Type, err, kind)
		}
		cursor = event.Cursor
	}
	return cursor
}

func TestWatchPrefix_OutlastsTrafficInAnotherTable(t *testing.T) {
	runJobs(t, 3, nil, func(l jobsLab) {
		const listed = 4 * watch.ListingPageRecords
		l.addJobs("{t}", listed)
		stalled, stop := iter.Pull2(l.jobs().WatchPrefix(l.T.Context(), ""))
		defer stop()
		l.wantEvents(stalled, EventPut, 1)
		l.flood()
		l.wantEvents(stalled, EventPut, listed-1)
		cursor := l.wantEvents(stalled, EventSynced, 1)

		for range 3 {
			l.addJobs("trickle", 20)
			l.flood()
		}
		l.Crash(3)
		l.addJobs("trickle", 20)
		l.flood()
		resumed, stop := iter.Pull2(l.jobs().WatchPrefix(l.T.Context(), "", ResumeFrom(cursor)))
		defer stop()
		l.wantEvents(resumed, EventPut, 80)
		l.wantEvents(stalled, EventPut, 80)
	})
}

func TestReconcile_RepeatsNoCallAfterTrafficInAnotherTable(t *testing.T) {
	early, late := reconcileQueueLimit+100, 8000
	var calls atomic.Int64
	var unblocked atomic.Bool
	count := func(ctx context.Context, key string, _ int) (time.Duration, error) {
		for !strings.HasPrefix(key, "done") && !unblocked.Load() && ctx.Err() == nil {
			time.Sleep(time.Second)
		}
		calls.Add(1)
		return 0, nil
	}
	runJobs(t, 1, count, func(l jobsLab) {
		l.addJobs("done", 100)
		pollUntil(l.T, "the first keys are done", func() bool { return calls.Load() == 100 })
		l.addJobs("early", early)
		// The queue is full, and these changes exceed what the node retains of the table.
		for i := range 4 {
			l.addJobs(fmt.Sprint("late", i, strings.Repeat("-", 50)), late/4)
		}
		l.flood()
		unblocked.Store(true)
		pollUntil(l.T, "every key had its call", func() bool { return calls.Load() >= int64(100+early+late) })
		l.awaitNoBacklog()
		if repeated := calls.Load() - int64(100+early+late); repeated != 0 {
			l.T.Errorf("%d calls were repeated", repeated)
		}
	})
}

func TestReconcile_ChangesOvertakeTheListing(t *testing.T) {
	const oldKeys, newKeys, work = 4000, 32, time.Second
	for name, test := range map[string]struct {
		nodes int
		fault func(jobsLab)
	}{
		"failover": {3, func(l jobsLab) { l.Crash(3) }},
		"restart":  {1, func(l jobsLab) { l.Stop(1); l.Start(1) }},
	} {
		t.Run(name, func(t *testing.T) {
			var oldCalls, newCalls atomic.Int64
			count := func(_ context.Context, key string, _ int) (time.Duration, error) {
				time.Sleep(work)
				if strings.HasPrefix(key, "old") {
					oldCalls.Add(1)
				} else {
					newCalls.Add(1)
				}
				return 0, nil
			}
			runJobs(t, test.nodes, count, func(l jobsLab) {
				l.addJobs("old", oldKeys)
				l.Await(5*time.Minute, "the old keys are done", func() bool { return oldCalls.Load() >= oldKeys })
				test.fault(l)
				// The first writes arrive as the new primaries start, and the others during their listings.
				for round := range int64(2) {
					l.addJobs(fmt.Sprint("recent", round), newKeys)
					written := l.Now()
					l.Await(5*time.Minute, "the new keys are done", func() bool {
						return newCalls.Load() >= (round+1)*newKeys
					})
					delay := l.Now() - written
					l.T.Logf("round %d took %v", round, delay)
					if delay > 3*work {
						l.T.Errorf("the new keys took %v, want at most %v", delay, 3*work)
					}
				}
			})
		})
	}
}

func TestReconcile_ReportsAFullPool(t *testing.T) {
	slow := func(context.Context, string, int) (time.Duration, error) {
		time.Sleep(40 * time.Second)
		return 0, nil
	}
	runJobs(t, 1, slow, func(l jobsLab) {
		wantGauges := func(running, queued, full int) {
			l.T.Helper()
			metrics := getFromNode(l.T, l.Running()[1].Kit, "/metrics")
			gauges := map[string]int{"running_calls": running, "queued_keys": queued, "pool_full": full}
			for name, value := range gauges {
				line := fmt.Sprintf("clusterkit_replica_reconcile_%s{table=\"jobs\"} %d\n", name, value)
				if !strings.Contains(metrics, line) {
					l.T.Errorf("the metrics lack %q", line)
				}
			}
		}
		warnings := func() int { return len(l.Logged("the Reconcile pool is full", "jobs")) }
		l.addJobs("k", 2*reconcile.MaxCalls+5)
		l.Await(10*time.Second, "the node warns", func() bool { return warnings() > 0 })
		wantGauges(reconcile.MaxCalls, reconcile.MaxCalls+5, 1)
		l.awaitNoBacklog()
		wantGauges(0, 0, 0)
		if warnings() != 2 {
			l.T.Errorf("the node has warned %d times in 80 s, want 2", warnings())
		}
	})
}
