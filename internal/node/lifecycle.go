package node

import (
	"errors"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// state is the phase of a node's lifecycle.
type state uint8

const (
	// stateNew means that Start has not been called.
	stateNew state = iota
	// stateJoining means that the node is running but is not an active member. A member returns to
	// this state when the cluster marks it as down.
	stateJoining
	// stateMember means that the topology lists this process as active.
	stateMember
	// stateLeaving means that the node was asked to leave and holds no more replicas.
	stateLeaving
	// stateStopping means that Stop is handing the node's roles over.
	stateStopping
	// stateExited means that the node terminated itself, because it failed or left the cluster.
	// Stop has not been called.
	stateExited
	// stateStopped means that Stop was called and the node's tasks are canceled. It is final.
	stateStopped
)

// isRunning reports whether the node has started and has not begun to stop.
func (s state) isRunning() bool { return s == stateJoining || s == stateMember || s == stateLeaving }

// wasStopCalled reports whether the application has called Stop.
func (s state) wasStopCalled() bool { return s == stateStopping || s == stateStopped }

// isTerminated reports whether the node's tasks are canceled.
func (s state) isTerminated() bool { return s == stateExited || s == stateStopped }

// event is an input of the lifecycle state machine.
type event uint8

const (
	eventStart        event = iota // Start was called.
	eventRegistered                // A new topology lists this process as active.
	eventUnregistered              // A new topology does not list this process as active.
	eventDrained                   // A new topology lists this node as leaving and empty.
	eventStop                      // Stop was called.
	eventTerminate                 // The node is about to cancel its tasks.
)

// transition returns the state that follows s after e. An event that does not apply leaves s unchanged.
func transition(s state, e event) state {
	switch {
	case e == eventStart && s == stateNew:
		return stateJoining
	case e == eventRegistered && s.isRunning():
		return stateMember
	case e == eventUnregistered && s.isRunning():
		return stateJoining
	case e == eventDrained && s.isRunning():
		return stateLeaving
	case e == eventStop && s.isRunning():
		return stateStopping
	case e == eventStop && (s == stateNew || s == stateExited):
		return stateStopped
	case e == eventTerminate && s.isRunning():
		return stateExited
	case e == eventTerminate && s == stateStopping:
		return stateStopped
	}
	return s
}

// topologyEvent returns the event that t represents for the node with the record self.
func topologyEvent(t *topology.Topology, self *topology.Node) event {
	switch {
	case membership.IsDrainedToLeave(t, self):
		return eventDrained
	case membership.IsRegistered(t, self):
		return eventRegistered
	}
	return eventUnregistered
}

// lifecycle holds a node's state, and the reason why the node terminated. It is safe for concurrent use.
type lifecycle struct {
	mu      sync.Mutex
	current state
	cause   error // nil until terminate takes effect
}

// state returns the current state.
func (l *lifecycle) state() state {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

// apply processes an event other than eventTerminate, and returns the previous state.
func (l *lifecycle) apply(e event) (previous state) {
	l.mu.Lock()
	defer l.mu.Unlock()
	previous = l.current
	l.current = transition(previous, e)
	return previous
}

// terminate processes eventTerminate. Only the first cause is recorded, and terminate returns it.
func (l *lifecycle) terminate(cause error) (firstCause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.current.isTerminated() {
		l.cause = cause
	}
	l.current = transition(l.current, eventTerminate)
	return l.cause
}

// err returns why the node terminated itself. It returns nil if the node is running, or if Stop
// terminated it.
func (l *lifecycle) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(l.cause, ErrStopped) {
		return nil
	}
	return l.cause
}

// checkNotStarted returns ErrStopped or ErrStarted unless the node is new.
func (l *lifecycle) checkNotStarted() error {
	switch current := l.state(); {
	case current.wasStopCalled():
		return ErrStopped
	case current != stateNew:
		return ErrStarted
	}
	return nil
}
