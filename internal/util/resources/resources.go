// Package resources lets a package of this module share one value among all users of an object
// that another package defines. The value closes together with the object.
//
// Package replica uses it to keep one connection pool for each client.Client. The client embeds a
// [Set]. Set has no exported methods, so embedding it adds nothing to the client's public API.
package resources

import (
	"errors"
	"io"
	"sync"
)

// Set holds the shared values of one owner. The zero value is an empty set.
// All functions of this package may be called concurrently.
type Set struct {
	mu     sync.Mutex
	values map[any]io.Closer
	closed bool
}

// Owner is a pointer to a struct that embeds a Set.
type Owner interface{ resourceSet() *Set }

func (s *Set) resourceSet() *Set { return s }

// key is a distinct map key for each type T.
type key[T any] struct{}

// GetOrCreate returns the owner's value of type T. If there is none, it calls create, which
// must not use the owner's set. After CloseAll it returns a new value that is already closed.
func GetOrCreate[T io.Closer](owner Owner, create func() T) T {
	set := owner.resourceSet()
	set.mu.Lock()
	defer set.mu.Unlock()
	if existing, ok := set.values[key[T]{}].(T); ok {
		return existing
	}
	value := create()
	if set.closed {
		_ = value.Close() // The value is unused, so a failure loses nothing.
		return value
	}
	if set.values == nil {
		set.values = make(map[any]io.Closer)
	}
	set.values[key[T]{}] = value
	return value
}

// CloseAll closes the owner's values and returns their errors. Later calls return nil.
func CloseAll(owner Owner) error {
	set := owner.resourceSet()
	set.mu.Lock()
	values := set.values
	set.values = nil
	set.closed = true
	set.mu.Unlock()

	var errs []error
	for _, value := range values {
		errs = append(errs, value.Close())
	}
	return errors.Join(errs...)
}
