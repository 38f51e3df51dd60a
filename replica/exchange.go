package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// The pause between two attempts grows from minRetryDelay to maxRetryDelay. New routes end it.
	minRetryDelay = 4 * time.Millisecond
	maxRetryDelay = 200 * time.Millisecond
	// refusalRetryTime is how long a write retries ErrFull and ErrTooFewReplicas. That is enough for a primary to
	// transfer its role or for a replica to rejoin. A longer outage must not tie up callers until their deadlines.
	refusalRetryTime = 2 * time.Second
	// maxSilentNodes is how many nodes may fail to respond to one call of a Method. The method may be what
	// kills them, so it is not sent to another one.
	maxSilentNodes = 2
)

// step is what follows an attempt.
type step uint8

const (
	// stepDone means that the response decides the request.
	stepDone step = iota
	// stepRetry means that the next attempt may follow immediately.
	stepRetry
	// stepBackOff means that the next attempt must follow a pause.
	stepBackOff
	// stepGiveUp means that no further attempt can help.
	stepGiveUp
)

// exchange is the state of one request across its attempts.
type exchange struct {
	router   *router
	target   shard
	request  *protocol.Request
	response *protocol.Response

	failures int
	// cause is why the last attempt failed.
	cause error
	// wasStale is true after a StatusStaleCall.
	wasStale bool
	// Since refusedSince, the primary of refusedEpoch has responded to every attempt with StatusFull or
	// StatusTooFewReplicas. The time is zero if the last attempt ended otherwise.
	refusedSince time.Time
	refusedEpoch uint64
	// silentNodes have received the request and have not responded.
	silentNodes []string
}

// NewExchange returns an exchange for a caller that has its own retry loop. The request must be valid.
func (r *router) NewExchange(target shard, request *protocol.Request, response *protocol.Response) *exchange {
	return &exchange{router: r, target: target, request: request, response: response}
}

// Cause returns why the last attempt failed.
func (x *exchange) Cause() error { return x.cause }

// run implements sendToShard. After tableerr.ErrSplit it may run again with a new target.
func (x *exchange) run(ctx context.Context) error {
	r, target := x.router, x.target
	if err := x.request.Validate(); err != nil {
		return tableerr.FromStatus(err.Status, err.Message)
	}
	for {
		if ctx.Err() != nil {
			return x.giveUp(tableerr.Cause(ctx))
		}
		if r.tasks.Err() != nil {
			return x.giveUp(r.tasks.Err())
		}
		routes, err := r.routes(ctx)
		if err != nil {
			return err
		}
		if routes.partitionCount() != target.count {
			return tableerr.ErrSplit
		}
		switch x.attempt(ctx, routes) {
		case stepDone:
			return nil
		case stepGiveUp:
			return x.giveUp(nil)
		case stepBackOff:
			x.failures++
			r.tracer.RecordRetry(ctx, x.request, x.cause)
			r.pause(ctx, routes, wakeup.Backoff(x.failures, minRetryDelay, maxRetryDelay))
		case stepRetry:
		}
	}
}

// attempt sends the request once. The routes must have the partition count of the target.
func (x *exchange) attempt(ctx context.Context, routes routes) step {
	r, request := x.router, x.request
	node, next := x.choosePrimary(routes)
	if node == "" {
		return next
	}
	_, epoch := routes.primary(x.target.partition)
	exceedsNodeLimit := len(x.silentNodes) >= maxSilentNodes && !slices.Contains(x.silentNodes, node)
	if request.Op == protocol.OpMethod && exceedsNodeLimit {
		x.cause = fmt.Errorf("nodes %v failed while they ran the method, so it is not sent to another one",
			x.silentNodes)
		return stepGiveUp
	}
	if len(request.Write.Calls) > 0 {
		hints := r.hintsFor(x.target)
		for i := range request.Write.Calls {
			call := &request.Write.Calls[i]
			call.Epoch = max(epoch, hints.epoch)
			if call.Attempt == 0 {
				call.Since = hints.since
			}
		}
	}
	if err := r.sendToNode(ctx, routes, node, x.target, request, x.response); err != nil {
		return x.handleFailure(ctx, routes, node, err)
	}
	return x.handleResponse()
}

// choosePrimary returns the node for the next attempt. If there is none, it returns "" and the next step.
func (x *exchange) choosePrimary(routes routes) (string, step) {
	if err := x.router.cluster.err(); err != nil {
		x.cause = err
		return "", stepGiveUp
	}
	node, _ := routes.primary(x.target.partition)
	if node == "" {
		x.cause = fmt.Errorf("%s has no primary: \"clusterkit status\" shows which nodes it waits for",
			topology.PartitionID(x.target.partition))
		x.router.refreshRoutes() // These may be the last routes of a cluster that has been replaced.
	}
	return node, stepBackOff
}

// handleFailure handles an attempt without a response.
func (x *exchange) handleFailure(ctx context.Context, routes routes, node string, err error) step {
	x.refusedSince = time.Time{}
	if !errors.Is(err, rpc.ErrNotSent) {
		x.markUnknown()
		if !slices.Contains(x.silentNodes, node) {
			x.silentNodes = append(x.silentNodes, node)
		}
	}
	if ctx.Err() != nil && x.cause != nil {
		return stepRetry // The earlier failure explains the timeout better.
	}
	if errors.Is(err, streams.ErrNoListener) {
		err = fmt.Errorf("%w: the node declares no tables: %w", ErrUnknownTable, err)
	}
	address, _ := routes.address(node)
	x.cause = fmt.Errorf("no response from %s at %s, the primary of %s: %w",
		node, address, topology.PartitionID(x.target.partition), err)
	for _, permanent := range []error{ErrDenied, ErrIncompatible, rpc.ErrTooLarge} {
		if errors.Is(err, permanent) {
			return stepGiveUp
		}
	}
	x.router.refreshRoutes()
	return stepBackOff
}

func (x *exchange) handleResponse() step {
	response := x.response
	if len(x.request.Write.Calls) > 0 || x.request.Op == protocol.OpGetForUpdate {
		x.router.learn(x.target, response)
	}
	isRefusal := response.Status == protocol.StatusFull || response.Status == protocol.StatusTooFewReplicas
	if !isRefusal || response.Epoch != x.refusedEpoch {
		x.refusedSince = time.Time{}
	}
	next := stepBackOff
	switch response.Status {
	case protocol.StatusUnknown:
		x.markUnknown()
		x.router.refreshRoutes()
	case protocol.StatusRedirect, protocol.StatusNoLease:
		x.router.refreshRoutes()
	case protocol.StatusOverloaded, protocol.StatusTooManyWatches, protocol.StatusTooManyBytes:
	case protocol.StatusStaleCall:
		if !x.wasStale {
			next = stepRetry
		}
		x.wasStale = true
	case protocol.StatusFull, protocol.StatusTooFewReplicas:
		if x.refusedSince.IsZero() {
			x.refusedSince = time.Now()
			x.refusedEpoch = response.Epoch
		} else if time.Since(x.refusedSince) >= refusalRetryTime {
			next = stepGiveUp
		}
	case protocol.StatusForgotten:
		x.markUnknown()
		next = stepGiveUp
	case protocol.StatusInvalid, protocol.StatusTooLarge, protocol.StatusUnknownTable, protocol.StatusUnknownMethod,
		protocol.StatusDenied:
		// The node has not looked for an earlier attempt.
		if !x.mayHaveApplied() {
			return stepDone
		}
		next = stepGiveUp
	default:
		return stepDone
	}
	x.cause = tableerr.FromResponse(response)
	return next
}

func (x *exchange) markUnknown() {
	for i := range x.request.Write.Calls {
		x.request.Write.Calls[i].Attempt++
	}
}

// mayHaveApplied reports whether an attempt with an unknown outcome could have changed something.
func (x *exchange) mayHaveApplied() bool {
	w := &x.request.Write
	if len(w.Calls) == 0 || w.Calls[0].Attempt == 0 {
		return false
	}
	isRemembered := func(call protocol.Call) bool { return call.IdempotencyKey != "" && !call.Failed }
	return x.request.Op == protocol.OpMethod || len(w.Mutations) > 0 || slices.ContainsFunc(w.Calls, isRemembered)
}

// giveUp returns the error of the exchange. reason is what has interrupted it, or nil.
func (x *exchange) giveUp(reason error) error {
	err := tableerr.Outcome(x.mayHaveApplied(), x.router.explain(x.cause, reason))
	if x.router.onGiveUp != nil {
		x.router.onGiveUp(x.request, err)
	}
	return err
}
