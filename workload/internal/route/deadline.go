package route

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The entry node stops waiting for the owner at the deadline of a request. A handler may want to respond to that
// deadline itself, for example with a partial result, and an owner that has held the request back can say that it has
// not run. Such a response needs time to travel, so the owner gets an earlier deadline.
//
// Suppose that a request has 200 ms. The context of a forwarded handler then ends after 180 ms. If its response arrives
// within the other 20 ms, the client gets it. Otherwise the client gets status 504.
const (
	// marginDivisor gives the part of a request's remaining time that is reserved for the response.
	marginDivisor = 10
	// maxMargin limits that part. It covers a round trip between neighboring regions.
	maxMargin = 50 * time.Millisecond
)

// responseMargin returns how much earlier than ctx the owner's deadline is, if the request is forwarded now.
func responseMargin(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	return min(max(0, time.Until(deadline))/marginDivisor, maxMargin)
}

// awaitExpiry waits until ctx has expired, if at most margin is left until its deadline.
//
// The handler's context has then expired, and the handler may have given up silently. Middleware such as
// http.TimeoutHandler would take its response for a success if the route returned while ctx was still valid. A local
// handler has no margin, but its context has a timer of its own, which may fire first.
func awaitExpiry(ctx context.Context, margin time.Duration) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= margin {
		wakeup.Sleep(ctx, margin+maxMargin) // The limit is for a context that does not end at its deadline.
	}
}

// grpcTimeoutUnits maps the last character of the header Grpc-Timeout to its unit.
var grpcTimeoutUnits = map[byte]time.Duration{
	'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': 1,
}

// callTimeout returns the timeout that a gRPC or Connect client has set. The handler would count it from its own
// start, which can be seconds after the request has arrived. It is left to the handler to refuse a malformed one.
func callTimeout(header http.Header) (time.Duration, bool) {
	digits, unit := header.Get("Connect-Timeout-Ms"), time.Millisecond
	if text := header.Get("Grpc-Timeout"); text != "" {
		digits, unit = text[:len(text)-1], grpcTimeoutUnits[text[len(text)-1]]
	}
	if digits == "" || unit == 0 {
		return 0, false
	}
	count, err := strconv.ParseInt(digits, 10, 64)
	timeout := time.Duration(count) * unit
	return timeout, err == nil && count >= 0 && int64(timeout/unit) == count
}
