package sim

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// eventTrace records the events of one history, one per line. It is safe for concurrent use.
type eventTrace struct {
	mu    sync.Mutex
	lines strings.Builder
}

// add appends an event that happened at the given virtual time.
func (t *eventTrace) add(at time.Duration, event string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Fprintf(&t.lines, "%11.6f %s\n", at.Seconds(), event)
}

// String returns the events in the order in which they were added.
func (t *eventTrace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lines.String()
}

// tracef adds an event to the trace, if tracing is enabled.
func (w *World) tracef(format string, args ...any) {
	if w.trace != nil {
		w.trace.add(time.Since(w.start), fmt.Sprintf(format, args...))
	}
}

// traceVersion records that a node applied a topology version. If the node is the first to reach that
// version, the event also lists what changed.
func (w *World) traceVersion(node string, before, after *topology.Topology) {
	if w.trace == nil {
		return
	}
	w.mu.Lock()
	first := after.Version > w.tracedVersion
	w.tracedVersion = max(w.tracedVersion, after.Version)
	w.mu.Unlock()
	changes := ""
	if first {
		changes = describeChanges(before, after)
	}
	w.tracef("%s applied version %d%s", node, after.Version, changes)
}

// describeChanges formats the nodes and partitions that differ between two topologies.
func describeChanges(before, after *topology.Topology) string {
	var b strings.Builder
	for _, n := range after.Nodes {
		if old := before.Node(n.ID); old == nil || old.State != n.State || old.Incarnation != n.Incarnation {
			fmt.Fprintf(&b, "; %s.%d is %s", n.ID, n.Incarnation, n.State)
		}
	}
	for _, c := range topology.Diff(before, after) {
		p := c.After
		fmt.Fprintf(&b, "; %s has epoch %d, primary %q, replicas", p.ID, p.Epoch, p.Primary)
		for _, r := range p.Replicas {
			fmt.Fprintf(&b, " %s:%s", r.Node, r.State)
		}
		if p.Move != nil {
			fmt.Fprintf(&b, ", move %d at %s", p.Move.Session, p.Move.Stage)
		}
	}
	return b.String()
}
