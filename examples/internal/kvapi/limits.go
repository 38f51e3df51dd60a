package kvapi

import (
	"context"
	"net/http"
	"time"
)

const (
	// LargeValue is the size in bytes above which a value or a request body needs a transfer slot.
	LargeValue = 64 << 10
	// transferSlots is the number of large uploads, and of large downloads, that may run concurrently.
	// Each holds about four copies of its value in memory.
	transferSlots = 3
	// slotTimeout is how long a request waits for a slot before it fails with ErrBusy.
	slotTimeout = 10 * time.Second
	// chunkTimeout is how long a client may take to receive LargeValue bytes of a response.
	chunkTimeout = 2 * time.Second
)

// slots is a counting semaphore that limits expensive requests from unauthenticated clients.
type slots chan struct{}

// acquire waits for a free slot and returns the function that releases it. It returns ErrBusy
// after slotTimeout or when the client disconnects. A client with a certificate needs no slot.
func (s slots) acquire(r *http.Request) (release func(), err error) {
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		return func() {}, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), slotTimeout)
	defer cancel()
	select {
	case s <- struct{}{}:
		return func() { <-s }, nil
	case <-ctx.Done():
		return nil, ErrBusy
	}
}
