// Package resources lets a package of this module share one value among all users of an object
// that another package defines. The value closes together with the object.
//
// Package replica uses it to keep one connection pool for each client.Client. The client embeds a
// [Slot]. Slot has no exported methods, so embedding it adds nothing to the client's public API.
package resources

import (
	"io"
	"sync"
)

// Slot holds the shared value of one owner. The zero value is an empty slot.
// All functions of this package may be called concurrently.
type Slot struct {
	mu     sync.Mutex
	value  io.Closer
	closed bool
}

// Owner is a pointer to a struct that embeds a Slot.
type Owner interface{ resourceSlot() *Slot }

func (s *Slot) resourceSlot() *Slot { return s }

// GetOrCreate returns the owner's value. All calls for one owner must use the same T. If there is no value, it calls
// create, which must not use the owner's slot. After Close it returns a new value that is already closed.
func GetOrCreate[T io.Closer](owner Owner, create func() T) T {
	slot := owner.resourceSlot()
	slot.mu.Lock()
	defer slot.mu.Unlock()
	if slot.value != nil {
		return slot.value.(T)
	}
	value := create()
	if slot.closed {
		_ = value.Close() // The value is unused, so a failure loses nothing.
		return value
	}
	slot.value = value
	return value
}

// Close closes the owner's value and returns its error. Later calls return nil.
func Close(owner Owner) error {
	slot := owner.resourceSlot()
	slot.mu.Lock()
	value := slot.value
	slot.value = nil
	slot.closed = true
	slot.mu.Unlock()
	if value == nil {
		return nil
	}
	return value.Close()
}
