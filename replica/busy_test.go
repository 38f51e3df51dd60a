package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
)

// crowd has so many call at once, for 200 ms at most, and returns how many were told to come again.
func crowd(n int, call func(context.Context) error) int {
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	var callers sync.WaitGroup
	var busy atomic.Int64
	for range n {
		callers.Go(func() {
			if b, _ := errors.AsType[BusyError](call(ctx)); b.After > pause {
				busy.Add(1)
			}
		})
	}
	callers.Wait()
	return int(busy.Load())
}

// TestShares: while a replica does not answer, a partition takes no more than the node has room
// for, and says when to come again. Another one still has its share.
func TestShares(t *testing.T) {
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Table[[]byte] {
		table := New[[]byte](ck, "table", Options{})
		table.asker.way.(*core).host.UseDisk(disk.NewLossy(), nodelog.MinSize)
		return table
	}, func(l *lab.Lab[*Table[[]byte]]) {
		time.Sleep(10 * time.Second) // roles are shared
		n := l.Running()[1]
		var keys []string
		for p := range 6 {
			if key, _ := n.App.asker.way.(*core).keyIn(p); l.Primary(p) == n {
				keys = append(keys, key)
			}
		}
		set := func(key string) func(context.Context) error {
			return func(ctx context.Context) error { return n.App.Set(ctx, key, make([]byte, 100<<10)) }
		}
		l.Net.Cut(lab.IP(3), lab.IP(1))
		var other sync.WaitGroup
		other.Go(func() {
			if time.Sleep(time.Millisecond); crowd(1, set(keys[1])) > 0 {
				l.T.Error("another partition is busy as well")
			}
		})
		if taken := 30 - crowd(30, set(keys[0])); taken != 11 {
			l.T.Errorf("%d changes of 100 KiB wait, want a mebibyte of them", taken)
		}
		other.Wait()
		l.Net.Heal()
		is(l.T, "afterwards", set(keys[0])(l.T.Context()), nil)
	})
}

// TestCallersWhoHaveLeft: nothing is done for them, whether they had left before they called or
// while they waited for their key, where there is room for so many.
func TestCallersWhoHaveLeft(t *testing.T) {
	lab.Run(t, 1, true, func(ck *clusterkit.ClusterKit) Call[time.Duration, int] {
		return Method(New[int](ck, "table", Options{}), "add", func(n *int, _ *Tx, takes time.Duration) (int, error) {
			time.Sleep(takes)
			*n++
			return *n, nil
		})
	}, func(l *lab.Lab[Call[time.Duration, int]]) {
		add := l.Running()[1].App
		gone, cancel := context.WithCancel(l.T.Context())
		cancel()
		is(l.T, "who has left", errorOf(add(gone, "k", 0)), ErrUnavailable, context.Canceled)
		crowd(1, func(ctx context.Context) error { return errorOf(add(ctx, "k", 600*time.Millisecond)) })
		busy := crowd(waitingRoom+5, func(ctx context.Context) error { return errorOf(add(ctx, "k", 0)) })
		if busy != 5 {
			l.T.Errorf("%d were sent away, want 5", busy)
		}
		if n, err := add(l.T.Context(), "k", 0); n != 2 || err != nil {
			l.T.Errorf("%d calls were carried out, %v, want the one that had begun, and this one", n, err)
		}
	})
}
