package hooks_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// copyTo starts a copy of partition 0 from a to b.
func (w *world) copyTo() {
	w.t.Helper()
	w.commit(topology.MoveStart{
		Partition: 0, Version: w.Topology().Partitions[0].Version, From: "a", To: "b", Reason: topology.ReasonBalance,
	})
}

func (w *world) abort() {
	w.t.Helper()
	w.commit(topology.MoveAbort{Partition: 0, Session: w.Topology().Partitions[0].Move.Session})
}

// TestSupersededCallsAreNoFailures, so nobody is warned of them.
func TestSupersededCallsAreNoFailures(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, "a", "b")
		w.commit(topology.Place{Partition: 0, Replicas: []string{"a"}})
		var out lines
		var told calls
		c := w.config("b", 1)
		c.Logger = slog.New(slog.NewTextHandler(&out, nil))
		d := hooks.New(c)
		d.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			told.add(tr)
			if tr.After == topology.RoleLearner {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		defer run(t, d)()
		for range 2 {
			w.copyTo()
			pass(time.Second)
			w.abort()
			pass(time.Second)
		}
		expect(t, "calls", told.story(), []string{
			"0 none→learner #1", "0 learner→none #1", "0 none→learner #1", "0 learner→none #1",
		})
		if log := out.String(); log != "" {
			t.Errorf("calls that were superseded are warned of: %s", log)
		}
	})
}

// TestACopyThatIsSupersededBeforeItsFirstCall is not begun any more.
func TestACopyThatIsSupersededBeforeItsFirstCall(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 2, "a", "b")
		w.commit(topology.Place{Partition: 0, Replicas: []string{"a"}})
		w.commit(topology.Place{Partition: 1, Replicas: []string{"a", "b"}})
		c := w.config("b", 1)
		c.Parallel = 1
		d := hooks.New(c)
		block := make(chan struct{})
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.Partition == 0 {
				t.Errorf("told %s→%s of what is over", tr.Before, tr.After)
			}
			<-block
			return errors.New("not now")
		})
		defer run(t, d)()
		pass(time.Second) // partition 1 holds the only slot
		w.copyTo()
		pass(time.Second)
		w.abort()
		pass(time.Second)
		close(block)
		pass(time.Second)
	})
}
