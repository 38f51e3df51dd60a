package hooks

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Lifecycle tells the application what happens to nodes and to the cluster.
//
// When: after each commit that this node has applied, on every node alike.
// What was so at the first look is state, and not news; see Run for when
// that is. Where: on a goroutine of its own, one call at a time. May it block:
// yes; what happens meanwhile is told afterwards, merged. What may be skipped:
// steps between two states, such as a node that went and came; never the last
// one. A panic is logged, and is the end of that call only. Nothing is told
// again after a restart.
//
// Its memory is bounded: it keeps the topology that it has told of, and reads
// the newest when it is free.
type Lifecycle struct {
	source Source
	logger *slog.Logger

	mu        sync.Mutex
	listeners []func(event Event) // only ever appended to
}

// NewLifecycle returns one without listeners; Run runs it.
func NewLifecycle(source Source, logger *slog.Logger) *Lifecycle {
	return &Lifecycle{source: source, logger: logger}
}

// eventType is one of the events, so that a listener for anything else does
// not compile.
type eventType interface {
	NodeJoin | NodeRejoin | NodeLeave | RebalanceStart | RebalanceComplete | HealthChange | DataLoss
}

// On registers a function for one type of event. It may be called at any
// time, from listeners too; what has happened before is not told.
func On[E eventType](l *Lifecycle, f func(E)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listeners = append(l.listeners, func(event Event) {
		if e, ok := event.(E); ok {
			f(e)
		}
	})
}

// Run tells until ctx ends, and returns when no listener runs any more, or after
// StopWithin; one that holds it up is named in the log.
//
// self names this node by ID, UUID and Incarnation: the first look is at the first
// topology in which this incarnation is registered. A node that restarts applies what
// happened while it was away, its own end among it, and that is no news to it.
func (l *Lifecycle) Run(ctx context.Context, self topology.Node) error {
	changed, unsubscribe := l.source.Subscribe()
	defer unsubscribe()
	var told *topology.Topology
	for ctx.Err() == nil {
		if now := l.source.Topology(); told != nil || registered(now, self) {
			l.tell(ctx, told, now)
			told = now
		}
		wakeup.Wait(ctx, changed)
	}
	return nil
}

// registered reports whether the topology knows this very incarnation.
func registered(t *topology.Topology, self topology.Node) bool {
	n := t.Node(self.ID)
	return n != nil && n.UUID == self.UUID && n.Incarnation == self.Incarnation
}

// tell calls every listener with what has happened between two topologies.
func (l *Lifecycle) tell(ctx context.Context, before, after *topology.Topology) {
	l.mu.Lock()
	listeners := l.listeners
	l.mu.Unlock()
	if len(listeners) == 0 {
		return
	}
	for _, event := range Events(before, after) {
		for _, f := range listeners {
			if ctx.Err() == nil {
				l.call(ctx, f, event)
			}
		}
	}
}

// call runs one listener, and logs it if that fails or holds up the stop.
func (l *Lifecycle) call(ctx context.Context, f func(Event), event Event) {
	kind := fmt.Sprintf("%T", event)
	returned := await(ctx, func() {
		if _, err := guard(func() error { f(event); return nil }); err != nil {
			l.logger.Error("lifecycle hook failed", "event", kind, "error", err)
		}
	})
	if !returned {
		l.logger.Warn("a lifecycle hook still runs: it should return soon when the node stops", "event", kind)
	}
}
