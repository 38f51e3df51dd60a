// Package policy applies the roles and the limits of clients to table requests.
//
// Suppose that a client asks for many large listings over HTTP, and reads none of them. The node must hold each result
// until it is sent. Those bytes count toward the client's limit, 256 MiB by default, and beyond it the client's further
// calls fail with ErrTooManyBytes. The calls of the node's own application continue.
//
// A node works for a client in two ways. It handles the requests on the client's streams, which packages service
// and rpc count. It also runs whole calls, such as those of an HTTP handler, with the client in their context.
// Such a call keeps a reservation for everything that it holds while it waits for the client or for other nodes.
//
// The work for clients never shares a fixed budget with the node's own calls. It has its own count of watches, its
// own poll slots and method slots, and its own connections to the primaries.
package policy

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Reservation is the memory that one call holds for a client. Its methods may be called concurrently.
// A nil *Reservation belongs to a call without a client, and has no limit.
type Reservation struct {
	client *access.Client
	bytes  atomic.Int64
}

// NewReservation returns an empty reservation for the client in ctx, or nil if there is none.
// The caller must call Release.
func NewReservation(ctx context.Context) *Reservation {
	client := access.FromContext(ctx)
	if client == nil {
		return nil
	}
	return &Reservation{client: client}
}

// Grow counts more bytes toward the client's limit. The error is ErrTooManyBytes with ErrUnavailable.
func (r *Reservation) Grow(bytes int) error {
	if r == nil || bytes == 0 {
		return nil
	}
	if err := r.client.Reserve(access.Bytes, int64(bytes)); err != nil {
		return tableerr.Outcome(false, fmt.Errorf("%w: %w", tableerr.ErrTooManyBytes, err))
	}
	r.bytes.Add(int64(bytes))
	return nil
}

// Shrink returns bytes that Grow has counted.
func (r *Reservation) Shrink(bytes int) {
	if r != nil {
		r.bytes.Add(-int64(bytes))
		r.client.Release(access.Bytes, int64(bytes))
	}
}

// Release returns all bytes. The reservation may then grow again.
func (r *Reservation) Release() {
	if r != nil {
		r.client.Release(access.Bytes, r.bytes.Swap(0))
	}
}

// ReserveBytes makes a reservation of a fixed size. If it succeeds, the caller must call release.
func ReserveBytes(ctx context.Context, bytes int64) (release func(), _ error) {
	held := NewReservation(ctx)
	return held.Release, held.Grow(int(bytes))
}

// bytesPerPrefetch is the part of a client's limit that allows a call to fetch one page ahead. A page has up to
// 2 MiB, and most of the limit must remain for the responses and for other calls.
const bytesPerPrefetch = 8 << 20

// PrefetchLimit returns how many pages a call may fetch ahead. It is the given maximum unless the client in ctx has
// a low limit.
func PrefetchLimit(ctx context.Context, maximum int) int {
	return int(min(int64(maximum), access.FromContext(ctx).Limit(access.Bytes)/bytesPerPrefetch))
}

type forClientKey struct{}

// MarkForClient returns a context for work that clients have caused, even if it carries none of them. An HTTP
// client may be unauthenticated, and a round of the combiner may serve several clients.
func MarkForClient(ctx context.Context) context.Context {
	return context.WithValue(ctx, forClientKey{}, true)
}

// IsForClient reports whether a call works for a client, and not for this process.
func IsForClient(ctx context.Context) bool {
	return access.FromContext(ctx) != nil || ctx.Value(forClientKey{}) != nil
}
