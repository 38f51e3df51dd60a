package replica

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// A node works for a client in two ways. It handles the requests on the client's streams, which admitClient and
// package rpc count. It also runs whole calls, such as those of an HTTP handler, with the client in their context.
// Such a call keeps a reservation for everything that it holds while it waits for the client or for other nodes.
//
// The work for clients never shares a fixed budget with the node's own calls. It has its own count of watches, its
// own poll slots and method slots, and its own connections to the primaries.

// reservation is the memory that one call holds for a client. Its methods may be called concurrently.
// A nil *reservation belongs to a call without a client, and has no limit.
type reservation struct {
	client *access.Client
	bytes  atomic.Int64
}

// newReservation returns an empty reservation for the client in ctx. The caller must call release.
func newReservation(ctx context.Context) *reservation {
	client := access.FromContext(ctx)
	if client == nil {
		return nil
	}
	return &reservation{client: client}
}

// grow counts more bytes toward the client's limit. The error is ErrTooManyBytes with ErrUnavailable.
func (r *reservation) grow(bytes int) error {
	if r == nil || bytes == 0 {
		return nil
	}
	if err := r.client.Reserve(access.Bytes, int64(bytes)); err != nil {
		return tableerr.Outcome(false, fmt.Errorf("%w: %w", ErrTooManyBytes, err))
	}
	r.bytes.Add(int64(bytes))
	return nil
}

// shrink returns bytes that grow has counted.
func (r *reservation) shrink(bytes int) {
	if r != nil {
		r.bytes.Add(-int64(bytes))
		r.client.Release(access.Bytes, int64(bytes))
	}
}

// release returns all bytes. The reservation may then grow again.
func (r *reservation) release() {
	if r != nil {
		r.client.Release(access.Bytes, r.bytes.Swap(0))
	}
}

// reserveBytes makes a reservation of a fixed size. If it succeeds, the caller must call release.
func reserveBytes(ctx context.Context, bytes int64) (release func(), _ error) {
	held := newReservation(ctx)
	return held.release, held.grow(int(bytes))
}

// bytesPerPrefetch is the part of a client's limit that allows a call to fetch one page ahead. A page has up to
// 2 MiB, and most of the limit must remain for the responses and for other calls.
const bytesPerPrefetch = 8 << 20

// prefetchLimit returns how many pages a call may fetch ahead. It is the given maximum unless the client in ctx has
// a low limit.
func prefetchLimit(ctx context.Context, maximum int) int {
	return int(min(int64(maximum), access.FromContext(ctx).Limit(access.Bytes)/bytesPerPrefetch))
}

type forClientKey struct{}

// markForClient returns a context for work that clients have caused, even if it carries none of them. An HTTP
// client may be unauthenticated, and a round of the combiner may serve several clients.
func markForClient(ctx context.Context) context.Context {
	return context.WithValue(ctx, forClientKey{}, true)
}

// isForClient reports whether a call works for a client, and not for this process.
func isForClient(ctx context.Context) bool {
	return access.FromContext(ctx) != nil || ctx.Value(forClientKey{}) != nil
}

// decodedItemBytes is about the memory of a decoded key, read, mutation or call, without its strings.
const decodedItemBytes = 128

// decodedBytes returns the memory that a request needs in addition to its encoding. The decoder copies the keys,
// and the values point into the encoding.
func decodedBytes(request *protocol.Request) int {
	write := &request.Write
	size := decodedItemBytes * (len(request.Keys) + len(write.Reads) + len(write.Mutations) + len(write.Calls))
	for _, key := range request.Keys {
		size += len(key.Name)
	}
	for i := range write.Reads {
		read := &write.Reads[i]
		size += len(read.Key.Name) + len(read.Start) + len(read.End)
	}
	for i := range write.Mutations {
		size += len(write.Mutations[i].Key.Name)
	}
	return size
}
