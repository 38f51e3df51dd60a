package wakeup_test

import (
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// signals drains c and returns the number of pending notifications.
func signals(c <-chan struct{}) int {
	n := 0
	for {
		select {
		case <-c:
			n++
		default:
			return n
		}
	}
}

func TestSet_WakesCurrentSubscribers(t *testing.T) {
	t.Parallel()
	var s wakeup.Set
	s.Wake() // no subscribers yet
	a, unsubscribeA := s.Subscribe()
	b, unsubscribeB := s.Subscribe()
	defer unsubscribeB()
	if signals(a) != 0 || signals(b) != 0 {
		t.Error("a subscriber received a notification from before it subscribed")
	}
	s.Wake()
	s.Wake()
	if got := signals(a); got != 1 {
		t.Errorf("got %d signals after two calls to Wake, want 1", got)
	}
	s.Wake()
	if signals(a) != 1 || signals(b) != 1 {
		t.Error("want one signal for each subscriber, whether or not it has read before")
	}
	unsubscribeA()
	unsubscribeA()
	s.Wake()
	if signals(a) != 0 || signals(b) != 1 {
		t.Error("after a unsubscribed, want a signal only for b")
	}
}

func TestSignal_Coalesces(t *testing.T) {
	t.Parallel()
	c := make(chan struct{}, 1)
	wakeup.Signal(c)
	wakeup.Signal(c) // must not block
	if got := signals(c); got != 1 {
		t.Errorf("got %d signals, want 1", got)
	}
}

// In every interleaving, the reader is woken after the last change.
func TestSet_NeverLosesLastWakeup(t *testing.T) {
	t.Parallel()
	var s wakeup.Set
	var mu sync.Mutex
	changes := 0
	woken, unsubscribe := s.Subscribe()
	defer unsubscribe()
	const wakers, changesPerWaker = 8, 1000
	for range wakers {
		go func() {
			for range changesPerWaker {
				mu.Lock()
				changes++
				mu.Unlock()
				s.Wake()
			}
		}()
	}
	for seen := 0; seen < wakers*changesPerWaker; {
		<-woken // a lost wake-up hangs here
		mu.Lock()
		seen = changes
		mu.Unlock()
	}
}
