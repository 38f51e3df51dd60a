package hooks

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Lifecycle reports events about nodes and the cluster to the listeners registered with OnEvent. It is
// safe for concurrent use.
//
// Lifecycle does not queue events. It keeps the last topology that it reported, and reads the newest
// one when the listeners have returned. A slow listener therefore does not increase memory use.
type Lifecycle struct {
	source Source
	logger *slog.Logger

	mu        sync.Mutex
	listeners []func(public.Event) // append-only, so a copy of the slice can be read without holding mu
}

// NewLifecycle returns a Lifecycle with no listeners. It reports nothing until Run is called.
func NewLifecycle(source Source, logger *slog.Logger) *Lifecycle {
	return &Lifecycle{source: source, logger: logger}
}

// OnEvent registers a listener. It may be called at any time, also from a listener.
//
// When: after this node has applied the commit that causes the event. Every node reports the event.
//
// Goroutine: a background goroutine. All listeners of one Lifecycle run one at a time, in
// registration order.
//
// Blocking: allowed, but it delays every other listener. It does not delay Raft or partition hooks.
//
// Skipping: changes that happen while a listener runs are merged, as described for events.Between. The
// latest state is always reported. Events from before the listener was registered, or from before
// this run of the node registered with the cluster, are not replayed. A panic is logged, and the call
// is not retried.
func (l *Lifecycle) OnEvent(listener func(public.Event)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listeners = append(l.listeners, listener)
}

// Run reports events until ctx is canceled. It then waits up to StopTimeout for a running listener to
// return, and logs the event's kind if it does not. Run always returns nil.
//
// The ID, UUID and Incarnation of self identify this run of the node. The first topology in which that
// incarnation is registered is the baseline, and produces no events. A restarted node first applies
// the log entries that it missed, including its own failure, and must not report those as new.
// Only a data loss since the registration is reported, because no other node may be running to see it.
func (l *Lifecycle) Run(ctx context.Context, self topology.Node) error {
	changed, unsubscribe := l.source.Subscribe()
	defer unsubscribe()
	var reported *topology.Topology
	for ctx.Err() == nil {
		latest := l.source.Topology()
		if reported != nil || membership.WasRegistered(latest, &self) {
			l.notifyListeners(ctx, self.ID, reported, latest)
			reported = latest
		}
		wakeup.Wait(ctx, changed)
	}
	return nil
}

// Events returns the events that listeners get between two topologies: those of events.Between, and then a change of
// the health status. Between omits that one, because the timeline would compute the health of a thousand versions.
func Events(before, after *topology.Topology) []public.Event {
	if before == nil || !before.Bootstrapped() || !after.Bootstrapped() {
		return nil
	}
	changes := events.Between(before, after)
	old, status := health.Of(before, health.Observations{}).Status, health.Of(after, health.Observations{}).Status
	if status != old {
		changes = append(changes, public.Event{
			Kind: public.EventHealthChange, Health: status,
			Subject: "the cluster", Action: fmt.Sprintf("went from %s to %s", old, status),
		})
	}
	return changes
}

// lossesSinceRegistration returns the losses that t has recorded with or after the registration of the node.
func lossesSinceRegistration(t *topology.Topology, nodeID string) []public.Event {
	var losses []public.Event
	registeredAt := t.Node(nodeID).StateIndex
	for _, p := range t.Partitions {
		if p.Losses > 0 && p.LossIndex >= registeredAt {
			losses = append(losses, events.DataLoss(p))
		}
	}
	return losses
}

// notifyListeners passes each event between two topologies to every listener. before is nil for the baseline.
func (l *Lifecycle) notifyListeners(ctx context.Context, selfID string, before, after *topology.Topology) {
	l.mu.Lock()
	listeners := l.listeners
	l.mu.Unlock()
	if len(listeners) == 0 {
		return
	}
	changes := Events(before, after)
	if before == nil {
		changes = lossesSinceRegistration(after, selfID)
	}
	for _, event := range changes {
		for _, listener := range listeners {
			if ctx.Err() == nil {
				l.callListener(ctx, listener, event)
			}
		}
	}
}

// callListener runs one listener. It logs a panic, and a listener that is still running at shutdown.
func (l *Lifecycle) callListener(ctx context.Context, listener func(public.Event), event public.Event) {
	returned := runWithGracePeriod(ctx, func() {
		_, err := callGuarded(func() error {
			listener(event)
			return nil
		})
		if err != nil {
			l.logger.Error("lifecycle hook failed", "event", event.Kind, "error", err)
		}
	})
	if !returned {
		l.logger.Warn("lifecycle hook is still running at shutdown; return promptly when the node stops",
			"event", event.Kind)
	}
}
