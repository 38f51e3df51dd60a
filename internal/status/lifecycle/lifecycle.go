// Package lifecycle knows how far a node has come between Start and Stop, and tells operators. It is not public API.
//
// Suppose that node-2 joins. Its [Tracker] says StateJoining until a topology lists it as active. [Readiness] then
// still fails GET /ready until the node has copied its partitions, and names one of them. The [Log] records both steps.
package lifecycle

import (
	"errors"
	"sync"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// State is the phase of a node's lifecycle. The values are in the order of the phases.
type State uint8

const (
	// StateNew means that Start has not been called.
	StateNew State = iota
	// StateJoining means that the node is running but is not an active member. A member returns to
	// this state when the cluster marks it as down.
	StateJoining
	// StateMember means that the topology lists this process as active.
	StateMember
	// StateLeaving means that the node was asked to leave and holds no more replicas.
	StateLeaving
	// StateStopping means that Stop is handing the node's roles over.
	StateStopping
	// StateExited means that the node terminated itself, because it failed or left the cluster.
	// Stop has not been called.
	StateExited
	// StateStopped means that Stop was called and the node's tasks are canceled. It is final.
	StateStopped
)

// IsRunning reports whether the node has started and has not begun to stop.
func (s State) IsRunning() bool { return s == StateJoining || s == StateMember || s == StateLeaving }

// WasStopCalled reports whether the application has called Stop.
func (s State) WasStopCalled() bool { return s == StateStopping || s == StateStopped }

// IsTerminated reports whether the node's tasks are canceled.
func (s State) IsTerminated() bool { return s == StateExited || s == StateStopped }

// Event is an input of the lifecycle state machine.
type Event uint8

// The node applies the exported events. Readiness.Observe and Tracker.Terminate apply the others.
const (
	EventStart        Event = iota // Start was called.
	eventRegistered                // A new topology lists this process as active.
	eventUnregistered              // A new topology does not list this process as active.
	eventDrained                   // A new topology lists this node as leaving and empty.
	EventStop                      // Stop was called.
	eventTerminate                 // The node is about to cancel its tasks.
)

// transition returns the state that follows s after e. An event that does not apply leaves s unchanged.
func transition(s State, e Event) State {
	switch {
	case e == EventStart && s == StateNew:
		return StateJoining
	case e == eventRegistered && s.IsRunning():
		return StateMember
	case e == eventUnregistered && s.IsRunning():
		return StateJoining
	case e == eventDrained && s.IsRunning():
		return StateLeaving
	case e == EventStop && s.IsRunning():
		return StateStopping
	case e == EventStop && (s == StateNew || s == StateExited):
		return StateStopped
	case e == eventTerminate && s.IsRunning():
		return StateExited
	case e == eventTerminate && s == StateStopping:
		return StateStopped
	}
	return s
}

// topologyEvent returns the event that t represents for the node with the record self.
func topologyEvent(t *topology.Topology, self *topology.Node) Event {
	switch {
	case membership.IsDrainedToLeave(t, self):
		return eventDrained
	case membership.IsRegistered(t, self):
		return eventRegistered
	}
	return eventUnregistered
}

// Tracker holds a node's state, and the reason why the node terminated. It is safe for concurrent use.
type Tracker struct {
	mu      sync.Mutex
	current State
	cause   error // nil until Terminate takes effect
}

// State returns the current state.
func (l *Tracker) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

// Apply processes an event other than eventTerminate, and returns the previous state.
func (l *Tracker) Apply(e Event) (previous State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	previous = l.current
	l.current = transition(previous, e)
	return previous
}

// Terminate processes eventTerminate. Only the first cause is recorded, and Terminate returns it.
func (l *Tracker) Terminate(cause error) (firstCause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.current.IsTerminated() {
		l.cause = cause
	}
	l.current = transition(l.current, eventTerminate)
	return l.cause
}

// Err returns why the node terminated itself. It returns nil if the node is running, or if Stop
// terminated it.
func (l *Tracker) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(l.cause, ownership.ErrStopped) {
		return nil
	}
	return l.cause
}

// CheckNotStarted returns ownership.ErrStopped or attach.ErrStarted unless the node is new.
func (l *Tracker) CheckNotStarted() error {
	switch current := l.State(); {
	case current.WasStopCalled():
		return ownership.ErrStopped
	case current != StateNew:
		return attach.ErrStarted
	}
	return nil
}
