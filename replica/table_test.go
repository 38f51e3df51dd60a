package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

func virtual[S any](t *testing.T, n int, o Options, test func(l *lab.Lab[*Table[S]])) {
	lab.Run(t, n, true, func(ck *clusterkit.ClusterKit) *Table[S] { return New[S](ck, "table", o) }, test)
}

// countsOnce has callers on all nodes count while something befalls these, and try again
// with the same ID, on another node, what they have no answer to. Some answers get lost on the
// way to a caller. In the end each has counted once, and heard its own sum.
func countsOnce[A any](l *lab.Lab[A], nodes int, befalls func(),
	count func(ctx context.Context, app A, key string, once Option) (int, error)) {
	const each = 60
	var callers sync.WaitGroup
	keys := []string{"a", "b", "c"}
	var mu sync.Mutex
	sums := make(map[string][]int)
	call := func(order *rand.Rand, key, id string) {
		lost := order.IntN(10) == 0
		for first := time.Now(); ; time.Sleep(time.Millisecond) {
			n := l.Running()[1+order.IntN(nodes)]
			if n == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+order.IntN(200))*time.Millisecond)
			sum, err := count(ctx, n.App, key, ID(id, first))
			cancel()
			switch {
			case err == nil && !lost:
				mu.Lock()
				defer mu.Unlock()
				sums[key] = append(sums[key], sum)
				return
			case err == nil:
				lost = false
			case !errors.Is(err, ErrUnknown) && !errors.Is(err, ErrUnavailable):
				l.T.Errorf("%s: %v", id, err)
				return
			}
		}
	}
	for c := range 9 {
		order := rand.New(rand.NewPCG(uint64(c), 0)) //#nosec G404 -- histories are to be repeated
		callers.Go(func() {
			for i := range each {
				call(order, keys[c%len(keys)], fmt.Sprint(c, "/", i))
				time.Sleep(time.Duration(order.IntN(200)) * time.Millisecond)
			}
		})
	}
	befalls()
	callers.Wait()
	for _, key := range keys {
		slices.Sort(sums[key])
		for i, sum := range sums[key] {
			if sum != i+1 {
				l.T.Fatalf("%s: the sums are %v, want each from 1 to %d once", key, sums[key], 3*each)
			}
		}
	}
}

// TestCountsOnce: nothing counts twice, or is lost, while nodes are killed, cut off and
// stopped.
func TestCountsOnce(t *testing.T) {
	virtual(t, 4, Options{}, func(l *lab.Lab[*Table[int]]) {
		countsOnce(l, 4, func() {
			time.Sleep(time.Second)
			l.Crash(2)
			time.Sleep(time.Second)
			l.Start(2)
			l.Healthy()
			l.Net.Isolate(lab.IP(3))
			time.Sleep(2 * time.Second)
			l.Net.Heal()
			l.Healthy()
			l.Stop(4)
		}, func(ctx context.Context, t *Table[int], key string, once Option) (int, error) {
			return t.Update(ctx, key, func(n *int, _ *Tx) error { *n++; return nil }, once)
		})
	})
}

type session struct {
	User string
	Tags []string
	Seen time.Time
}

// TestSessions: values expire when nobody has changed them for so long, by a clock
// that stands still while nobody leads; and what a caller does to a value does not
// reach the table.
func TestSessions(t *testing.T) {
	virtual(t, 3, Options{Expire: 5 * time.Minute}, func(l *lab.Lab[*Table[session]]) {
		ctx := l.T.Context()
		on := func(i int) *Table[session] { return l.Running()[i].App }
		get := func(i int, key string) session {
			l.T.Helper()
			s, err := on(i).Get(ctx, key)
			if err != nil {
				l.T.Error(err)
			}
			return s
		}
		ann := session{User: "ann", Tags: []string{"x"}, Seen: time.Now()}
		for i := range 50 {
			if err := on(1+i%3).Set(ctx, fmt.Sprint(i), ann); err != nil {
				l.T.Fatal(err)
			}
		}
		ann.Tags[0] = "changed"
		got := get(2, "7")
		if got.User != "ann" || got.Tags[0] != "x" || !got.Seen.Equal(ann.Seen) {
			l.T.Errorf("another node has %+v, want %+v", got, ann)
		}
		if _, err := on(1).Update(ctx, "7", func(s *session, _ *Tx) error {
			s.User = "bob"
			panic("half-way")
		}); err == nil || get(3, "7").User != "ann" {
			l.T.Errorf("after a panic: %v, and %+v", err, get(3, "7"))
		}
		time.Sleep(4 * time.Minute)
		if err := on(2).Set(ctx, "8", ann); err != nil {
			l.T.Fatal(err)
		}
		l.Crash(1)
		time.Sleep(150 * time.Second) // a failover costs up to a minute of the partition's clock
		if get(3, "7").User != "" || get(3, "8").User != "ann" {
			l.T.Errorf("after six minutes: %+v and %+v, want one that has expired, and one that was changed",
				get(3, "7"), get(3, "8"))
		}
		if err := on(3).Set(ctx, "8", session{}); err != nil || get(2, "8").User != "" {
			l.T.Errorf("the zero value was set: %+v, %v", get(2, "8"), err)
		}
		left := 0
		for p := range 6 {
			n := l.Primary(p)
			_ = n.App.asker.way.(*core).host.Read(n.Kit.Snapshot().Partitions[p], func(s host.State) {
				left += s.(*rows).all.Len()
			})
		}
		if left != 0 {
			l.T.Errorf("%d expired rows are in memory", left)
		}
	})
}

// TestWatch: a watcher on any node sees the value, and the last one after changes, also
// when it was removed for a moment only, and when the primary has died.
func TestWatch(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[string]]) {
		ctx, stop := context.WithCancel(l.T.Context())
		defer stop()
		p, err := l.Running()[1].Kit.GetPartition("lock")
		if err != nil {
			l.T.Fatal(err)
		}
		watcher, primary := 0, 0
		for i, n := range l.Running() {
			if n == l.Primary(p.Index) {
				primary = i
			} else {
				watcher = i
			}
		}
		seen := make(chan string, 100)
		var watching sync.WaitGroup
		watching.Go(func() {
			for s, err := range l.Running()[watcher].App.Watch(ctx, "lock") {
				if err != nil {
					l.T.Error(err)
				}
				seen <- s
				time.Sleep(100 * time.Millisecond) // in which it misses changes
			}
		})
		last := uint64(0)
		seq := func() { // grows with each change, whether the key is there or not
			if _, err := l.Running()[watcher].App.Update(ctx, "lock", func(_ *string, tx *Tx) error {
				if tx.Seq <= last {
					l.T.Errorf("Seq is %d after %d", tx.Seq, last)
				}
				last = tx.Seq
				return nil
			}); err != nil {
				l.T.Error(err)
			}
		}
		set := func(values ...string) {
			for _, s := range values {
				if err := l.Running()[watcher].App.Set(ctx, "lock", s); err != nil {
					l.T.Error(err)
				}
				seq()
			}
		}
		await := func(want string) {
			l.T.Helper()
			for {
				select {
				case s := <-seen:
					if s == want {
						return
					}
				case <-time.After(time.Minute):
					l.T.Fatalf("the watcher does not see %q", want)
				}
			}
		}
		await("")
		set("ann")
		await("ann")
		set("", "ann")
		await("ann")
		time.Sleep(2 * watchWithin)
		l.Crash(primary)
		set("bob", "")
		await("")
		set("bob", "")
		await("")
		if stop(); len(seen) > 1 {
			l.T.Errorf("%d values more than changes", len(seen))
		}
		watching.Wait()
	})
}

// TestLostMemory: when all nodes lose their memory a table begins anew, and its numbers go
// on: whoever has seen a token refuses none of the new ones.
func TestLostMemory(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		count := func() (n int, seq uint64) {
			ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
			defer cancel()
			n, err := l.Running()[1].App.Update(ctx, "k", func(n *int, tx *Tx) error {
				*n++
				seq = tx.Seq
				return nil
			})
			if err != nil {
				l.T.Error(err)
			}
			return n, seq
		}
		count()
		n, before := count()
		for i := range 3 {
			l.Crash(i + 1)
		}
		for i := range 3 {
			l.Start(i + 1)
		}
		again, after := count()
		if n != 2 || again != 1 || after <= before {
			l.T.Errorf("the count went from %d to %d, want 2 and 1; Seq from %d to %d, want a higher one",
				n, again, before, after)
		}
	})
}

// TestMistakes: what cannot work is said when the table is declared, or by the call.
func TestMistakes(t *testing.T) {
	type hidden struct{ user string }
	type function struct{ Done func() }
	type tagged struct {
		Shown string `json:"-"`
		Kept  string `json:"-" cbor:"kept"`
		Out   func() `cbor:"-"`
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", DataDir: t.TempDir(),
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	New[hidden](ck, hidden{user: "a"}.user, Options{})
	New[function](ck, "b", Options{})
	New[tagged](ck, "d", Options{})
	New[int](ck, "c", Options{})
	New[int](ck, "c", Options{})
	err = ck.Start()
	for _, want := range []string{
		"hidden.user would be lost", "function.Done has type func()", "table c: another table has the same name",
		"table d: replica.tagged.Shown would be lost by its tag",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Start: %v, want %q", err, want)
		}
	}
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[[]byte]]) {
		a, ctx := l.Running()[1].App, l.T.Context()
		if err := a.Set(ctx, "k", make([]byte, 2<<20)); err == nil || !strings.Contains(err.Error(), "several keys") {
			l.T.Errorf("a value of 2 MiB: %v", err)
		}
		now := time.Now()
		if err := errors.Join(a.Set(ctx, "k", []byte("x"), ID("id", now)),
			a.Set(ctx, "k", []byte("x"), ID("id", now))); err != nil {
			l.T.Error(err)
		}
		time.Sleep(11 * time.Minute)
		if err := a.Set(ctx, "k", []byte("z"), ID("later", time.Now())); err != nil {
			l.T.Error(err)
		}
		if err := a.Set(ctx, "k", []byte("y"), ID("id", now)); !errors.Is(err, ErrTooLate) {
			l.T.Errorf("a repeat after eleven minutes: %v, want ErrTooLate", err)
		}
	})
}

// TestReusedID: another change under the same ID is not taken for a repeat, and changes
// nothing, whichever node it is made on; for another key the ID is a new one.
func TestReusedID(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		ctx, first := l.T.Context(), time.Now()
		add := func(node int, key string, by int) (int, error) {
			return l.Running()[node].App.Update(ctx, key, func(n *int, _ *Tx) error {
				*n += by
				return nil
			}, ID("id", first, by))
		}
		set := func(node int, value int) error { return l.Running()[node].App.Set(ctx, "set", value, ID("id", first)) }
		for _, c := range []struct {
			node int
			key  string
			by   int
			want int
			err  error
		}{{1, "a", 5, 5, nil}, {2, "a", 5, 5, nil}, {3, "a", 7, 0, ErrReused}, {1, "b", 7, 7, nil}} {
			if got, err := add(c.node, c.key, c.by); got != c.want || !errors.Is(err, c.err) {
				l.T.Errorf("%+v: %d, %v", c, got, err)
			}
		}
		if err := errors.Join(set(1, 5), set(2, 5)); err != nil {
			l.T.Error(err)
		}
		if err := set(3, 7); !errors.Is(err, ErrReused) {
			l.T.Errorf("another value under the same ID: %v, want ErrReused", err)
		}
		for key, want := range map[string]int{"a": 5, "b": 7, "set": 5} {
			if got, err := l.Running()[2].App.Get(ctx, key); got != want || err != nil {
				l.T.Errorf("%s is %d, %v, want %d", key, got, err, want)
			}
		}
		_, err := l.Running()[1].App.Update(ctx, "c", func(*int, *Tx) error { return nil },
			ID("other", first, func() {}))
		if err == nil || !strings.Contains(err.Error(), "depends on") {
			l.T.Errorf("a function as what a change depends on: %v", err)
		}
	})
}
