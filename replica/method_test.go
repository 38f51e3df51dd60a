package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

const errSoldOut = Error("sold out")

type till struct {
	Left    int
	Sold    int
	Numbers []uint64
}

// sell sells some of what is left, and returns how many were sold so far.
func sell(s *till, tx *Tx, n int) (int, error) {
	s.Numbers = append(s.Numbers, tx.Seq) // also by who has too little
	if n < 0 {
		panic("a refund")
	}
	if s.Left < n {
		return 0, fmt.Errorf("%d: %w", n, errSoldOut)
	}
	s.Left, s.Sold = s.Left-n, s.Sold+n
	return s.Sold, nil
}

type shop struct {
	tills *Table[till]
	sell  Call[int, int]
}

// TestMethod: callers on all nodes and outside call for one key while its primary dies, is cut
// off and stops, and some try again with the same ID. Each call counts once, with a Seq of its
// own, and what fails changes nothing.
func TestMethod(t *testing.T) {
	declare := func(ck *clusterkit.ClusterKit) shop {
		s := shop{tills: New[till](ck, "tills", Options{})}
		s.sell = Method(s.tills, "sell", sell)
		return s
	}
	lab.Run(t, 4, true, declare, func(l *lab.Lab[shop]) {
		c := outsider(l)
		defer c.Close()
		far, err := Dial[till](c, "tills", Options{})
		if err != nil {
			l.T.Fatal(err)
		}
		outside := Method(far, "sell", sell)
		ctx := l.T.Context()
		const callers, each = 12, 40
		if err := far.Set(ctx, "k", till{Left: callers * each}); err != nil {
			l.T.Fatal(err)
		}
		var all sync.WaitGroup
		var mu sync.Mutex
		var sums []int
		for who := range callers {
			all.Go(func() {
				for i := range each {
					id := ID(fmt.Sprint(who, "/", i), time.Now())
					for sum, err := 0, errors.New(""); err != nil; {
						sell := outside
						if n := l.Running()[1+(who+i)%4]; n != nil && who%3 > 0 {
							sell = n.App.sell
						}
						short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
						sum, err = sell(short, "k", 1, id)
						if cancel(); err == nil {
							mu.Lock()
							sums = append(sums, sum)
							mu.Unlock()
						} else if !errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrUnknown) {
							l.T.Error(err)
							return
						}
					}
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		time.Sleep(time.Second)
		l.Crash(2)
		time.Sleep(time.Second)
		l.Start(2)
		l.Healthy()
		l.Net.Isolate(lab.IP(3))
		time.Sleep(time.Second)
		l.Net.Heal()
		l.Healthy()
		l.Stop(4)
		all.Wait()
		slices.Sort(sums)
		for i, sum := range sums {
			if sum != i+1 {
				l.T.Fatalf("the sums are %v, want each from 1 to %d once", sums, callers*each)
			}
		}
		for name, sell := range map[string]Call[int, int]{"a node": l.Running()[1].App.sell, "outside": outside} {
			if _, err := sell(ctx, "k", 1); !errors.Is(err, errSoldOut) || err.Error() != "1: sold out" {
				l.T.Errorf("%s: %v, want %v", name, err, errSoldOut)
			}
			if _, err := sell(ctx, "k", -1); err == nil || !strings.Contains(err.Error(), "panicked: a refund") {
				l.T.Errorf("%s: a panic is %v", name, err)
			}
		}
		s, err := far.Get(ctx, "k")
		if err != nil || s.Sold != callers*each || len(s.Numbers) != callers*each || !slices.IsSorted(s.Numbers) ||
			len(slices.Compact(s.Numbers)) != callers*each {
			l.T.Errorf("%+v, %v: want %d numbers that rise", s, err, callers*each)
		}
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := Method(far, "buy", sell)(short, "k", 1); !errors.Is(err, ErrUnavailable) ||
			!strings.Contains(err.Error(), `no method "buy"`) {
			l.T.Errorf("a method that no node has: %v", err)
		}
	})
}

// TestStopUnderWay: a primary that is cut off ends, though the change of a method waits for its replicas.
func TestStopUnderWay(t *testing.T) {
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) Call[int, int] {
		return Method(New[till](ck, "table", Options{}), "add", func(*till, *Tx, int) (int, error) { return 0, nil })
	}, func(l *lab.Lab[Call[int, int]]) {
		primary, _ := roles(l, "k")
		add := l.Running()[primary].App
		is(l.T, "before", errorOf(add(l.T.Context(), "k", 1)), nil)
		l.Net.Isolate(lab.IP(primary))
		ctx, cancel := context.WithTimeout(l.T.Context(), 10*time.Millisecond)
		defer cancel()
		is(l.T, "cut off", errorOf(add(ctx, "k", 1)), ErrUnknown)
		l.Stop(primary)
	})
}

// TestOldCallBesideNewOne: a call has the answer to another one of the same change forgotten before that is
// kept. The partition's snapshot can be read all the same.
func TestOldCallBesideNewOne(t *testing.T) {
	virtual(t, 2, Options{}, func(l *lab.Lab[*Table[int]]) {
		primary, _ := roles(l, "k")
		table, ctx := l.Running()[primary].App, l.T.Context()
		add := Method(table, "add", func(n *int, _ *Tx, by int) (int, error) {
			time.Sleep(10 * time.Millisecond) // the next ones go together
			*n += by
			return *n, nil
		})
		is(l.T, "the first call", errorOf(add(ctx, "k", 1)), nil)
		time.Sleep(3 * sweepEvery) // two nodes agree on the date
		var all sync.WaitGroup
		old := ID("old", time.Now().Add(-remember-time.Second))
		for _, o := range [][]Option{nil, {old}, {ID("new", time.Now())}} {
			all.Go(func() { is(l.T, "a call", errorOf(add(ctx, "k", 1, o...)), nil) })
			time.Sleep(time.Millisecond)
		}
		all.Wait()
		c := table.asker.way.(*core)
		p, _ := c.partition("k")
		var b bytes.Buffer
		c.host.Look(p, 0, func(s host.State) { is(l.T, "writing", s.Snapshot()(&b), nil) })
		is(l.T, "reading", newRows(nil).Restore(&b), nil)
		is(l.T, "a repeat", errorOf(add(ctx, "k", 1, old)), ErrTooLate)
	})
}
