package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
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

// Step is what follows an attempt.
type Step uint8

const (
	// StepDone means that the response decides the request.
	StepDone Step = iota
	// StepRetry means that the next attempt may follow immediately.
	StepRetry
	// StepBackOff means that the next attempt must follow a pause.
	StepBackOff
	// StepGiveUp means that no further attempt can help.
	StepGiveUp
)

// Exchange is the state of one request across its attempts. It is not safe for concurrent use.
type Exchange struct {
	router   *Router
	target   Shard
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
func (r *Router) NewExchange(target Shard, request *protocol.Request, response *protocol.Response) *Exchange {
	return &Exchange{router: r, target: target, request: request, response: response}
}

// Cause returns why the last attempt failed.
func (x *Exchange) Cause() error { return x.cause }

// run implements SendToShard. After tableerr.ErrSplit it may run again with a new target.
func (x *Exchange) run(ctx context.Context) error {
	r, target := x.router, x.target
	if err := x.request.Validate(); err != nil {
		return tableerr.FromStatus(err.Status, err.Message)
	}
	for {
		if ctx.Err() != nil {
			return x.GiveUp(tableerr.Cause(ctx))
		}
		if r.tasks.Err() != nil {
			return x.GiveUp(r.tasks.Err())
		}
		routes, err := r.Routes(ctx)
		if err != nil {
			return err
		}
		if routes.PartitionCount() != target.Count {
			return tableerr.ErrSplit
		}
		switch x.Attempt(ctx, routes) {
		case StepDone:
			return nil
		case StepGiveUp:
			return x.GiveUp(nil)
		case StepBackOff:
			x.failures++
			r.tracer.RecordRetry(ctx, x.request, x.cause)
			r.Pause(ctx, routes, wakeup.Backoff(x.failures, minRetryDelay, maxRetryDelay))
		case StepRetry:
		}
	}
}

// Attempt sends the request once. The routes must have the partition count of the target.
func (x *Exchange) Attempt(ctx context.Context, routes Routes) Step {
	r, request := x.router, x.request
	if err := revocation.Refusal(ctx, routes.ClusterID(), x.target.Partition); err != nil {
		x.cause = err
		return StepGiveUp
	}
	node, next := x.choosePrimary(routes)
	if node == "" {
		return next
	}
	_, epoch := routes.Primary(x.target.Partition)
	exceedsNodeLimit := len(x.silentNodes) >= maxSilentNodes && !slices.Contains(x.silentNodes, node)
	if request.Op == protocol.OpMethod && exceedsNodeLimit {
		x.cause = fmt.Errorf("nodes %v failed while they ran the method, so it is not sent to another one",
			x.silentNodes)
		return StepGiveUp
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
	if err := r.SendToNode(ctx, routes, node, x.target, request, x.response); err != nil {
		return x.handleFailure(ctx, routes, node, err)
	}
	return x.handleResponse()
}

// choosePrimary returns the node for the next attempt. If there is none, it returns "" and the next step.
func (x *Exchange) choosePrimary(routes Routes) (string, Step) {
	if err := x.router.cluster.Err(); err != nil {
		x.cause = err
		return "", StepGiveUp
	}
	node, _ := routes.Primary(x.target.Partition)
	if node == "" {
		x.cause = fmt.Errorf("%s has no primary: \"clusterkit status\" shows which nodes it waits for",
			topology.PartitionID(x.target.Partition))
		x.router.RefreshRoutes() // These may be the last routes of a cluster that has been replaced.
	}
	return node, StepBackOff
}

// handleFailure handles an attempt without a response.
func (x *Exchange) handleFailure(ctx context.Context, routes Routes, node string, err error) Step {
	x.refusedSince = time.Time{}
	if !errors.Is(err, rpc.ErrNotSent) {
		x.markUnknown()
		if !slices.Contains(x.silentNodes, node) {
			x.silentNodes = append(x.silentNodes, node)
		}
	}
	if ctx.Err() != nil && x.cause != nil {
		return StepRetry // The earlier failure explains the timeout better.
	}
	if errors.Is(err, streams.ErrNoListener) {
		err = fmt.Errorf("%w: the node declares no tables: %w", tableerr.ErrUnknownTable, err)
	}
	address, _ := routes.Address(node)
	x.cause = fmt.Errorf("no response from %s at %s, the primary of %s: %w",
		node, address, topology.PartitionID(x.target.Partition), err)
	for _, permanent := range []error{tableerr.ErrDenied, tableerr.ErrIncompatible, rpc.ErrTooLarge} {
		if errors.Is(err, permanent) {
			return StepGiveUp
		}
	}
	x.router.RefreshRoutes()
	return StepBackOff
}

func (x *Exchange) handleResponse() Step {
	response := x.response
	if len(x.request.Write.Calls) > 0 || x.request.Op == protocol.OpGetForUpdate {
		x.router.learn(x.target, response)
	}
	isRefusal := response.Status == protocol.StatusFull || response.Status == protocol.StatusTooFewReplicas
	if !isRefusal || response.Epoch != x.refusedEpoch {
		x.refusedSince = time.Time{}
	}
	next := StepBackOff
	switch response.Status {
	case protocol.StatusUnknown:
		x.markUnknown()
		x.router.RefreshRoutes()
	case protocol.StatusRedirect, protocol.StatusNoLease:
		x.router.RefreshRoutes()
	case protocol.StatusOverloaded, protocol.StatusTooManyBytes:
	case protocol.StatusTooManyWatches:
		if x.request.Op == protocol.OpWatchQuery {
			next = StepGiveUp // Retries would look like a state without an answer.
		}
	case protocol.StatusStaleCall:
		if !x.wasStale {
			next = StepRetry
		}
		x.wasStale = true
	case protocol.StatusFull, protocol.StatusTooFewReplicas:
		if x.refusedSince.IsZero() {
			x.refusedSince = time.Now()
			x.refusedEpoch = response.Epoch
		} else if time.Since(x.refusedSince) >= refusalRetryTime {
			next = StepGiveUp
		}
	case protocol.StatusDamaged, protocol.StatusMachineStopped:
		next = StepGiveUp
	case protocol.StatusForgotten:
		x.markUnknown()
		next = StepGiveUp
	case protocol.StatusInvalid, protocol.StatusTooLarge, protocol.StatusUnknownTable, protocol.StatusUnknownMethod,
		protocol.StatusDenied, protocol.StatusTableDropped, protocol.StatusUndecodable:
		// The node has not looked for an earlier attempt.
		if !x.mayHaveApplied() {
			return StepDone
		}
		next = StepGiveUp
	default:
		return StepDone
	}
	x.cause = tableerr.FromResponse(response)
	return next
}

func (x *Exchange) markUnknown() {
	for i := range x.request.Write.Calls {
		x.request.Write.Calls[i].Attempt++
	}
}

// mayHaveApplied reports whether an attempt with an unknown outcome could have changed something.
func (x *Exchange) mayHaveApplied() bool {
	w := &x.request.Write
	if len(w.Calls) == 0 || w.Calls[0].Attempt == 0 {
		return false
	}
	isRemembered := func(call protocol.Call) bool { return call.IdempotencyKey != "" && !call.Failed }
	changesData := x.request.Op == protocol.OpMethod || len(w.Mutations) > 0 || w.ChangesLog()
	return changesData || slices.ContainsFunc(w.Calls, isRemembered)
}

// GiveUp returns the error of the exchange, which usually matches ErrUnknown or ErrUnavailable, and reports it to
// Config.OnGiveUp. reason is what has interrupted the exchange. It may be nil after a failed attempt.
func (x *Exchange) GiveUp(reason error) error {
	if x.cause == revocation.ErrRefused && !x.mayHaveApplied() {
		return x.cause // The program is at fault, and ErrUnavailable would invite it to retry.
	}
	err := tableerr.Outcome(x.mayHaveApplied(), x.router.Explain(x.cause, reason))
	if x.router.onGiveUp != nil {
		x.router.onGiveUp(x.request, err)
	}
	return err
}
