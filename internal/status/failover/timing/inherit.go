package timing

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// historySources is the number of nodes whose histories a process merges. One is too few, because a node does not
	// witness what happens while it is cut off.
	historySources = 3
	// maxHistoryDelay bounds the backoff between two rounds of requests. A partition can refuse writes for days.
	maxHistoryDelay = 30 * time.Second
)

// InheritFailovers gives the recorder the failovers from before this process's registration. Nothing waits for it. It
// repeats its requests while a node does not respond, or while one of those failovers is not served yet.
func (w *Stopwatch) InheritFailovers(ctx context.Context) error {
	var registration uint64
	err := w.Ownership.WaitUntil(ctx, func() (bool, error) {
		registration = w.Ownership.Registration()
		return registration != 0, nil
	})
	for round := 1; err == nil && !w.inherit(ctx, registration); round++ {
		wakeup.Sleep(ctx, wakeup.Backoff(round, minTimingDelay, maxHistoryDelay))
		err = ctx.Err()
	}
	return err
}

// inherit asks the nodes that have been active for the longest time, and reports whether nothing is left to ask for.
func (w *Stopwatch) inherit(ctx context.Context, registration uint64) (isComplete bool) {
	nodes := w.Ownership.Topology().ActiveNodes()
	nodes = slices.DeleteFunc(nodes, func(n *topology.Node) bool { return n.UUID == w.Self.UUID })
	slices.SortFunc(nodes, func(a, b *topology.Node) int { return cmp.Compare(a.StateIndex, b.StateIndex) })
	isComplete, sources := true, 0
	for _, n := range nodes {
		history, err := w.Client.FailoverHistory(ctx, n.RaftAddr)
		if err != nil {
			isComplete = isComplete && errors.Is(err, topology.ErrInvalid) // Release 0.1.0 will never have one.
			continue
		}
		isComplete = w.Recorder.Inherit(history, registration) && isComplete
		if sources++; sources == historySources {
			break
		}
	}
	return isComplete
}

// FailoverHistory implements peer.Handler.
func (w *Stopwatch) FailoverHistory() []failover.Failover { return w.Recorder.History() }
