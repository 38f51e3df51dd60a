package replica

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
)

type reconcileFunc = func(ctx context.Context, key string, value int) (time.Duration, error)

// reconciledBy returns a declaration of one table with a Reconcile function.
func reconciledBy(f reconcileFunc) func(*clusterkit.ClusterKit) *Table[int] {
	return func(node *clusterkit.ClusterKit) *Table[int] {
		table := New[int](node, "jobs", Options{})
		table.Reconcile(f)
		table.service.SetReconcileQueueLimit(reconcileQueueLimit)
		return table
	}
}

// reconcileQueueLimit is the number of keys that fill the queue of a reconciler in these tests.
var reconcileQueueLimit = inputSize(reconcile.MaxQueuedKeys, 1024)

// pollUntil fails the test unless the condition holds within a minute.
func pollUntil(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func setOrFail[V any](t *testing.T, table *Table[V], key string, value V, options ...WriteOption) {
	t.Helper()
	if err := table.Set(t.Context(), key, value, options...); err != nil {
		t.Fatalf("Set(%q): %v", key, err)
	}
}

func TestReconcile_HandlesEveryValueThroughCrashes(t *testing.T) {
	type job struct{ Want, Done int }
	var attempted sync.Map
	declare := func(node *clusterkit.ClusterKit) *Table[job] {
		jobs := New[job](node, "jobs", Options{})
		jobs.Reconcile(func(ctx context.Context, key string, j job) (time.Duration, error) {
			if j.Done == j.Want {
				return 0, nil
			}
			time.Sleep(20 * time.Millisecond)
			if _, retry := attempted.LoadOrStore(key, true); !retry {
				return 0, errors.New("the first attempt fails")
			}
			_, err := jobs.Update(ctx, key, func(current *job, _ *KeyState) error { current.Done = j.Want; return nil })
			return 0, err
		})
		return jobs
	}
	runLab(t, 4, false, declare, func(l *lab[*Table[job]]) {
		const keys = 40
		jobs := l.Running()[4].App
		for round := 1; round <= 3; round++ {
			for i := range keys {
				setOrFail(l.T, jobs, fmt.Sprint(i), job{Want: round})
				if i == keys/2 {
					l.Crash(round)
				}
			}
			for i := range keys {
				pollUntil(l.T, fmt.Sprint("job ", i, " is done"), func() bool {
					j, _ := jobs.Get(l.T.Context(), fmt.Sprint(i))
					return j.Done == round
				})
			}
			l.Start(round)
			l.Healthy()
		}
	})
}

func TestReconcile_FencesOldPrimary(t *testing.T) {
	type call struct {
		ctx  context.Context
		node string
		jobs *Table[int]
	}
	var latest atomic.Pointer[call]
	declare := func(node *clusterkit.ClusterKit) *Table[int] {
		jobs := New[int](node, "jobs", Options{})
		jobs.Reconcile(func(ctx context.Context, _ string, _ int) (time.Duration, error) {
			latest.Store(&call{ctx, node.GetMyNodeID(), jobs})
			<-ctx.Done()
			return 0, nil
		})
		return jobs
	}
	runLab(t, 3, true, declare, func(l *lab[*Table[int]]) {
		setOrFail(l.T, l.Running()[1].App, "k", 1)
		pollUntil(l.T, "the function runs", func() bool {
			return latest.Load() != nil && latest.Load().ctx.Err() == nil
		})
		old := latest.Load()
		l.Net.Isolate(nodeIP(int(old.node[len(old.node)-1] - '0')))
		pollUntil(l.T, "another node takes over", func() bool { return latest.Load().node != old.node })
		if cause := context.Cause(old.ctx); !errors.Is(cause, ErrFenced) {
			l.T.Errorf("the old context has the cause %v, want ErrFenced", cause)
		}
		l.Net.Heal()
		l.Healthy()
		// A paused process has not seen the cancellation yet.
		for _, ctx := range []context.Context{old.ctx, context.WithoutCancel(old.ctx)} {
			for _, key := range strings.Split("kabcdef", "") {
				_, updateErr := old.jobs.Update(ctx, key, func(n *int, _ *KeyState) error { *n = -1; return nil })
				for name, err := range map[string]error{
					"Set": old.jobs.Set(ctx, key, -1), "Delete": old.jobs.Delete(ctx, key), "Update": updateErr,
					"SetMany": old.jobs.SetMany(ctx, map[string]int{key: -1}),
				} {
					if !errors.Is(err, ErrFenced) {
						l.T.Errorf("%s(%q) with the old context: %v, want ErrFenced", name, key, err)
					}
				}
			}
		}
	})
}

func TestReconcile_CallsDoNotOverlapAcrossSplit(t *testing.T) {
	var running, calls atomic.Int64
	declare := reconciledBy(func(context.Context, string, int) (time.Duration, error) {
		if running.Add(1) > 1 {
			t.Error("two calls run for one key")
		}
		defer running.Add(-1)
		calls.Add(1)
		time.Sleep(4 * time.Second)
		return 0, nil
	})
	runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
		node := l.Running()[1]
		setOrFail(l.T, node.App, "k", 1)
		pollUntil(l.T, "the function runs", func() bool { return calls.Load() == 1 })
		if err := node.Kit.Admin().SplitPartitions(l.T.Context(), 12); err != nil {
			l.T.Fatal(err)
		}
		time.Sleep(time.Minute)
		if calls.Load() != 2 {
			l.T.Errorf("got %d calls, want one in each epoch", calls.Load())
		}
	})
}

func TestReconcile_SchedulesRepeatsAndRetries(t *testing.T) {
	calls := map[string]*atomic.Int64{"once": {}, "again": {}, "error": {}, "panic": {}, "goexit": {}}
	declare := reconciledBy(func(_ context.Context, key string, _ int) (time.Duration, error) {
		calls[key].Add(1)
		switch key {
		case "again":
			return time.Second, nil
		case "error":
			return 0, errors.New("failed")
		case "panic":
			panic("failed")
		case "goexit":
			runtime.Goexit()
		}
		return 0, nil
	})
	runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
		jobs := l.Running()[1].App
		time.Sleep(2 * reconcile.PollTimeout) // The changes must also arrive after an idle poll.
		for key := range calls {
			setOrFail(l.T, jobs, key, 1)
		}
		time.Sleep(20500 * time.Millisecond)
		for key := range calls {
			if err := jobs.Delete(l.T.Context(), key); err != nil {
				l.T.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		for key, want := range map[string][2]int64{
			"once": {1, 1}, "again": {21, 21}, "error": {6, 11}, "panic": {6, 11}, "goexit": {6, 11},
		} {
			if got := calls[key].Load(); got < want[0] || got > want[1] {
				l.T.Errorf("key %q got %d calls, want %d to %d", key, got, want[0], want[1])
			}
		}
		if backlog, ok := jobs.service.Backlogs()[jobs.Name()]; !ok || backlog.Keys != 0 {
			l.T.Errorf("%d tasks remain for deleted keys", backlog.Keys)
		}
	})
}

func TestReconcile_BlockedCallsDoNotStopOtherTables(t *testing.T) {
	var blocked, served atomic.Int64
	declare := func(node *clusterkit.ClusterKit) [2]*Table[int] {
		other := New[int](node, "other", Options{})
		other.Reconcile(func(context.Context, string, int) (time.Duration, error) {
			served.Add(1)
			return 0, nil
		})
		return [2]*Table[int]{other, reconciledBy(func(context.Context, string, int) (time.Duration, error) {
			blocked.Add(1)
			time.Sleep(30 * time.Second)
			return 0, nil
		})(node)}
	}
	runLab(t, 1, true, declare, func(l *lab[[2]*Table[int]]) {
		tables := l.Running()[1].App
		for i := range 3 * reconcile.MaxCalls {
			setOrFail(l.T, tables[1], fmt.Sprint(i), 1)
		}
		setOrFail(l.T, tables[0], "k", 1)
		time.Sleep(time.Second)
		if blocked.Load() != 64 || served.Load() != 1 {
			l.T.Errorf("%d calls block and %d of the other table ran, want 64 and 1", blocked.Load(), served.Load())
		}
		l.Await(time.Minute, "the next 64 keys have their calls", func() bool { return blocked.Load() == 128 })
		started := time.Now()
		l.Stop(1)
		if took := time.Since(started); took > 20*time.Second {
			l.T.Errorf("Stop took %v", took)
		}
	})
}

func TestReconcile_ScansMoreKeysThanTheQueueHolds(t *testing.T) {
	keys := reconcileQueueLimit + inputSize(10_000, 4000)
	var calls atomic.Int64
	var unblocked atomic.Bool
	declare := reconciledBy(func(ctx context.Context, _ string, _ int) (time.Duration, error) {
		if !unblocked.Load() {
			<-ctx.Done()
			return 0, nil
		}
		calls.Add(1)
		return 0, nil
	})
	runLab(t, 1, false, declare, func(l *lab[*Table[int]]) {
		values := make(map[string]int)
		for i := range keys {
			values[fmt.Sprint(i)] = i
		}
		if err := l.Running()[1].App.SetMany(l.T.Context(), values); err != nil {
			l.T.Fatal(err)
		}
		l.Stop(1)
		unblocked.Store(true)
		l.Start(1)
		pollUntil(l.T, "every key had its call", func() bool { return calls.Load() == int64(keys) })
	})
}
