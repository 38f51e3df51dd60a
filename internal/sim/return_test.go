package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// onFive runs a test on five nodes that have come to rest.
func onFive(t *testing.T, lease time.Duration, test func(w *World) error) {
	dir := memory(t)
	bubble.Test(t, func(t *testing.T) {
		w := New(dir, 1, 10, 3, logger())
		w.lease = lease
		var err error
		for i := range 5 {
			err = errors.Join(err, w.Start(i+1))
		}
		if err = errors.Join(err, w.Await(time.Minute, "settled", w.Settled)); err == nil {
			time.Sleep(5 * time.Second) // all vote, and know of all leases that there are
			err = test(w)
		}
		if err := errors.Join(err, w.Close()); err != nil {
			t.Error(err)
		}
	})
}

// TestReturnAfterLong: however long a node was away, it has the present map within a second.
func TestReturnAfterLong(t *testing.T) {
	onFive(t, 0, func(w *World) error {
		for i, away := range []time.Duration{25 * time.Second, 40 * time.Second, 55 * time.Second} {
			if err := w.Crash(i + 2); err != nil {
				return err
			}
			w.Buried()
			time.Sleep(away)
			before, began := w.Topology(1).Version, time.Now()
			back := func(t *topology.Topology) bool { return t.Version > before && t.Active(Name(i+2)) }
			err := errors.Join(w.Start(i+2), w.Await(time.Second, "back", back))
			if took := time.Since(began); took > time.Second {
				return fmt.Errorf("a node that was away for %v has the map %v after its start", away, took)
			}
			if err := errors.Join(err, w.Await(time.Minute, "settled", w.Settled)); err != nil {
				return err
			}
		}
		return nil
	})
}

// TestMinLease: a node that falls silent is replaced when a short lease is over, and not before it
// has stopped serving, which the world looks at with each commit.
func TestMinLease(t *testing.T) {
	for silent, within := range map[int]time.Duration{3: 100 * time.Millisecond, 1: 200 * time.Millisecond} {
		onFive(t, 60*time.Millisecond, func(w *World) error { // the first node leads, and takes an election
			w.Net.Isolate(ip(silent))
			defer w.Net.Heal()
			return w.Await(within, "over "+Name(silent), func(*topology.Topology) bool {
				return failedOver(w.Topology(2), Name(silent))
			})
		})
	}
}
