package strangers

import (
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// slow is a connection whose other end takes nothing until it is closed.
type slow struct {
	caller
	once   sync.Once
	closed chan struct{}
}

func (s *slow) Write([]byte) (int, error) { <-s.closed; return 0, net.ErrClosed }
func (s *slow) Close() error              { s.once.Do(func() { close(s.closed) }); return nil }

// TestLargeAnswersHaveFewPlaces: who takes nothing of his gives his place away, to the
// newest of those who wait. Who is known waits for nobody.
func TestLargeAnswersHaveFewPlaces(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, _ := room(1000)
		const size = maxCarried / 2
		var reading sync.WaitGroup
		var mu sync.Mutex
		var served []int
		ask := func(i int, conn net.Conn) {
			c := r.Enter(conn)
			reading.Go(func() {
				done, ok := c.Carry(size)
				if !ok {
					return
				}
				mu.Lock()
				served = append(served, i)
				mu.Unlock()
				_, _ = c.Write(make([]byte, size))
				done()
			})
			synctest.Wait()
		}
		greedy := func(i int) { ask(i, &slow{caller: caller{from: "10.0.0.1:1"}, closed: make(chan struct{})}) }
		began := time.Now()
		for i := range 4 {
			greedy(i)
		}
		if !slices.Equal(served, []int{0, 1}) {
			t.Errorf("%v are served, of places for two", served)
		}
		ask(4, &caller{from: "10.0.0.2:1"})
		friend := r.Enter(&caller{from: "10.0.0.2:1"})
		friend.Known()
		if done, ok := friend.Carry(size); !ok || time.Since(began) > 0 {
			t.Errorf("who is known waits: %v, for %v", ok, time.Since(began))
		} else {
			done()
		}
		time.Sleep(stalledAfter)
		synctest.Wait()
		if mu.Lock(); !slices.Contains(served, 4) { // 2 and 3 would take nothing for as long again
			t.Errorf("served in the order %v: the newest comes first", served)
		}
		mu.Unlock()
		time.Sleep(3 * stalledAfter)
		synctest.Wait()
		if mu.Lock(); len(served) != 5 {
			t.Errorf("%v are served in the end", served)
		}
		mu.Unlock()
		for _, c := range slices.Clone(r.in) { // nobody waits for the places of the last
			_ = c.Close()
		}
		reading.Wait()
		if r.carried != 0 || len(r.carrying) != 0 || len(r.waiting) != 0 {
			t.Errorf("left: %d bytes, %v, %v", r.carried, r.carrying, r.waiting)
		}
	})
}

// TestAPlaceIsWaitedForNotForEver: an answer that is long in the making keeps its place.
func TestAPlaceIsWaitedForNotForEver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, _ := room(1000)
		first, second, gone := r.Enter(&caller{from: "10.0.0.1:1"}), r.Enter(&caller{from: "10.0.0.2:1"}),
			r.Enter(&caller{from: "10.0.0.3:1"})
		done, ok := first.Carry(maxCarried)
		if !ok {
			t.Fatal("no place in an empty room")
		}
		_ = gone.Close()
		began := time.Now()
		if _, ok := gone.Carry(1); ok || time.Since(began) > stalledAfter {
			t.Errorf("a closed connection: %v after %v", ok, time.Since(began))
		}
		if _, ok := second.Carry(1); ok || time.Since(began) < carryWithin {
			t.Errorf("a place that somebody has: %v after %v", ok, time.Since(began))
		}
		done()
		if done, ok = second.Carry(2 * maxCarried); !ok {
			t.Error("an answer that is larger than the room never comes")
		} else {
			done()
		}
	})
}
