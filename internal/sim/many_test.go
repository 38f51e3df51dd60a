package sim

import (
	"context"
	"errors"
	"flag"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

var many = flag.Int("many", 10, "how many nodes TestManyNodes has")

// TestManyNodes: virtual time shows what nodes wait for, and not what they cost the
// machine. A cluster settles soon after its last node has started, and a crash, of the
// leader as well, is over within the bar, however many nodes there are.
func TestManyNodes(t *testing.T) {
	dir := memory(t)
	if *many > 100 {
		dir = t.TempDir() // the nodes need the memory
	}
	bubble.Test(t, func(t *testing.T) {
		w := New(dir, 1, 16, 3, logger())
		err := crowd(t, w)
		for _, i := range w.Running() { // a farewell of each would take the others a while
			err = errors.Join(err, w.Crash(i))
		}
		if err := errors.Join(err, w.Close()); err != nil {
			t.Error(err)
		}
	})
}

// present is how many nodes run while the others join.
const present = 5

// enrol has all nodes join, and those that are not present go at once. Raft sends the list of all
// servers to all that run when one joins: with a thousand that is more than one machine can carry.
func enrol(w *World) error {
	for i := 1; i <= *many; i++ {
		err := w.Start(i)
		if err == nil {
			err = w.Await(time.Minute, "joined", func(t *topology.Topology) bool { return t.Active(Name(i)) })
		}
		if err == nil && i == present {
			err = w.Await(time.Minute, "settled", w.Settled)
			err = errors.Join(err, w.nodes[1].Kit.Admin().Pause(context.Background(), 0, "nodes join"))
		}
		if err == nil && i > present {
			err = w.Crash(i)
		}
		if err != nil {
			return err
		}
	}
	w.Buried()
	return nil
}

func crowd(t *testing.T, w *World) error {
	w.unwatched = func(node int) bool { return node > 2*present } // each look is one at all nodes
	if err := enrol(w); err != nil {
		return err
	}
	t.Logf("%d nodes: all have joined after %v", *many, time.Since(w.start))
	began := time.Now()
	var starting sync.WaitGroup
	errs := make([]error, *many+1)
	for i := present + 1; i <= *many; i++ {
		starting.Go(func() { errs[i] = w.Start(i) })
	}
	starting.Wait()
	t.Logf("%d nodes: all run %v after they were started together", *many, time.Since(began))
	if err := errors.Join(errors.Join(errs...), w.nodes[1].Kit.Admin().Resume(context.Background())); err != nil {
		return err
	}
	if err := w.Await(time.Minute, "settled", w.Settled); err != nil {
		return err
	}
	t.Logf("%d nodes: at rest after %v", *many, time.Since(began))
	owner := 0
	for _, p := range w.Topology(1).Partitions {
		owner = max(owner, indexOf(p.Primary))
	}
	for _, victim := range []int{owner, 1} { // the first node leads
		began := time.Now()
		if err := w.Crash(victim); err != nil {
			return err
		}
		err := w.Await(500*time.Millisecond, "over "+Name(victim), func(t *topology.Topology) bool {
			return failedOver(t, Name(victim))
		})
		if err != nil {
			return err
		}
		t.Logf("%d nodes: over the crash of %s after %v", *many, Name(victim), time.Since(began))
	}
	return nil
}
