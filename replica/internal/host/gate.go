package host

import "time"

// gate is a mutex that is held while others have to do something, such as a disk: whoever waits
// for it lets the time of a test go on. Those who wait come in in their order.
type gate chan struct{}

func newGate() gate { return make(gate, 1) }

// Lock waits until nobody else is in.
func (g gate) Lock() { g <- struct{}{} }

// TryLock is Lock that does not wait, and reports whether it got in.
func (g gate) TryLock() bool {
	select {
	case g <- struct{}{}:
		return true
	default:
		return false
	}
}

// LockWithin is TryLock that waits for so long.
func (g gate) LockWithin(d time.Duration) bool {
	select {
	case g <- struct{}{}:
		return true
	case <-time.After(d):
		return false
	}
}

// Unlock lets the next one in.
func (g gate) Unlock() { <-g }
