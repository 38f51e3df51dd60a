package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// job is done by whoever leads its key.
type job struct{ Want, Done int }

// world is what jobs change: how often each was done, by whom, and what runs.
type world struct {
	mu      sync.Mutex
	did     map[string][]int // the wishes, in the order in which they were seen
	running map[string]context.Context
	// last is how the function was called last for each key.
	last map[string]call
}

type call struct {
	ctx  context.Context
	node string
	jobs *Table[job]
}

// TestReconcile: while nodes are killed and stopped, every value is brought about at least
// once, by one node at a time, and who was deposed changes nothing.
func TestReconcile(t *testing.T) {
	w := &world{did: make(map[string][]int), running: make(map[string]context.Context), last: make(map[string]call)}
	lab.Run(t, 4, false, func(ck *clusterkit.ClusterKit) *Table[job] {
		jobs := New[job](ck, "jobs", Options{})
		jobs.Reconcile(func(ctx context.Context, key string, j job) (time.Duration, error) {
			if j.Done == j.Want {
				return 0, nil
			}
			w.mu.Lock()
			if other := w.running[key]; other != nil && other.Err() == nil {
				t.Errorf("%s runs twice", key)
			}
			w.running[key], w.last[key] = ctx, call{ctx, ck.GetMyNodeID(), jobs}
			w.did[key] = append(w.did[key], j.Want)
			first := len(w.did[key]) == 1
			w.mu.Unlock()
			time.Sleep(20 * time.Millisecond)
			w.mu.Lock()
			delete(w.running, key)
			w.mu.Unlock()
			if first {
				return 0, errors.New("the first try fails")
			}
			_, err := jobs.Update(ctx, key, func(now *job, _ *Tx) error { now.Done = j.Want; return nil })
			return 0, err
		})
		return jobs
	}, func(l *lab.Lab[*Table[job]]) {
		const keys = 40
		for round := 1; round <= 4; round++ {
			for i := range keys {
				on := l.Running()[4].App
				if _, err := on.Update(l.T.Context(), fmt.Sprint(i),
					func(j *job, _ *Tx) error { j.Want = round; return nil }); err != nil {
					l.T.Fatal(err)
				}
				switch {
				case i != keys/2:
				case round < 4:
					l.Crash(round)
				default:
					l.Healthy()
				}
			}
			if round < 4 {
				time.Sleep(time.Second)
				l.Start(round)
				l.Healthy()
			}
		}
		time.Sleep(5 * time.Second)
		for i := range keys {
			key := fmt.Sprint(i)
			if j, err := l.Running()[1].App.Get(l.T.Context(), key); err != nil || j.Done != 4 {
				l.T.Errorf("%s is %+v, %v", key, j, err)
			}
			w.mu.Lock()
			if did := w.did[key]; len(did) == 0 || did[len(did)-1] != 4 {
				l.T.Errorf("%s: %v was brought about, want 4 last", key, did)
			}
			w.mu.Unlock()
		}
		w.mu.Lock()
		old := w.last["0"]
		w.mu.Unlock()
		p, err := l.Running()[1].Kit.GetPartition("0")
		if err != nil {
			l.T.Fatal(err)
		}
		for _, r := range p.Replicas {
			if r.Node != old.node && l.Running()[1].Kit.Admin().MovePartition(l.T.Context(), p.ID, "", r.Node) == nil {
				break
			}
		}
		time.Sleep(time.Second)
		set := func(j *job, _ *Tx) error { j.Done = -1; return nil }
		if _, err := old.jobs.Update(context.WithoutCancel(old.ctx), "0", set); !errors.Is(err, ErrDeposed) {
			l.T.Errorf("a node that leads the key no more changes it: %v, want ErrDeposed", err)
		}
	})
}

// TestReconcileCutOff: a node that is cut off does not hear that another one leads. The context of
// its function ends all the same, and no key is changed with it any more.
func TestReconcileCutOff(t *testing.T) {
	var calls chan call
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Table[job] {
		if calls == nil {
			calls = make(chan call, 100)
		}
		jobs := New[job](ck, "jobs", Options{})
		jobs.Reconcile(func(ctx context.Context, _ string, _ job) (time.Duration, error) {
			calls <- call{ctx, ck.GetMyNodeID(), jobs}
			<-ctx.Done()
			return 0, nil
		})
		return jobs
	}, func(l *lab.Lab[*Table[job]]) {
		time.Sleep(10 * time.Second) // roles are shared
		if err := l.Running()[1].App.Set(l.T.Context(), "k", job{Want: 1}); err != nil {
			l.T.Fatal(err)
		}
		old := <-calls
		l.Net.Isolate(lab.IP(int(old.node[5] - '0')))
		next := <-calls
		if time.Sleep(leadAgain); old.ctx.Err() == nil {
			l.T.Errorf("the function runs on %s, and goes on on %s", next.node, old.node)
		}
		l.Net.Heal()
		l.Healthy()
		for _, key := range []string{"k", "a", "b", "c"} {
			if err := old.jobs.Set(context.WithoutCancel(old.ctx), key, job{}); !errors.Is(err, ErrDeposed) {
				l.T.Errorf("it changes %s: %v, want ErrDeposed", key, err)
			}
		}
	})
}

// TestReconcileOnceAtATime: also when the key's partition has become two, and the function takes its time.
func TestReconcileOnceAtATime(t *testing.T) {
	var running sync.Map
	var runs atomic.Int64
	lab.Run(t, 1, true, func(ck *clusterkit.ClusterKit) *Table[int] {
		table := New[int](ck, "table", Options{})
		table.Reconcile(func(_ context.Context, key string, _ int) (time.Duration, error) {
			if _, twice := running.LoadOrStore(key, true); twice {
				t.Errorf("two functions run for %s", key)
			}
			defer running.Delete(key)
			runs.Add(1)
			time.Sleep(2 * time.Second)
			return 0, nil
		})
		return table
	}, func(l *lab.Lab[*Table[int]]) {
		n := l.Running()[1]
		is(l.T, "Set", n.App.Set(l.T.Context(), "k", 1), nil)
		time.Sleep(time.Second)
		is(l.T, "the split", n.Kit.Admin().SplitPartitions(l.T.Context(), 12), nil)
		if time.Sleep(5 * time.Second); runs.Load() != 2 {
			l.T.Errorf("it has run %d times, want once in each epoch", runs.Load())
		}
	})
}
