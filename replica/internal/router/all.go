package router

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// maxReadsInFlight limits the concurrent requests of one call of ReadAll.
const maxReadsInFlight = 16

// PartitionResult is what ReadAll has got from one partition.
type PartitionResult struct {
	// Value is protocol.Response.Result, if Err is nil.
	Value []byte
	Err   error
}

// ReadAll sends a request that changes nothing to the primary of every partition, and returns the results by partition.
// It returns an error only for an invalid request, or if it gets no routes.
//
// All results belong to one number of partitions, so each key is in exactly one of them. Suppose that 16 partitions
// become 32 before partition 3 has responded. Its primary refuses a request that assumes 16, because partition 19 now
// has half of those keys. ReadAll then drops all results, and asks the 32 partitions.
func (r *Router) ReadAll(ctx context.Context, request *protocol.Request) ([]PartitionResult, error) {
	if err := request.Validate(); err != nil {
		return nil, tableerr.FromStatus(err.Status, err.Message)
	}
	for {
		routes, err := r.Routes(ctx)
		if err != nil {
			return nil, err
		}
		if results, err := r.readShards(ctx, ShardsOf(routes, ""), request); err != tableerr.ErrSplit {
			return results, err
		}
	}
}

// readShards is ReadAll for one number of partitions. Its only error is tableerr.ErrSplit.
//
// It works in rounds, with one attempt for each pending partition. If each partition retried by itself, those without a
// primary could take up all of maxReadsInFlight, and the sound ones would be reported as missing too.
func (r *Router) readShards(ctx context.Context, shards []Shard, request *protocol.Request) ([]PartitionResult, error) {
	held := policy.NewReservation(ctx)
	defer held.Release()
	results := make([]PartitionResult, len(shards))
	pending := make([]*shardRead, len(shards))
	for i, target := range shards {
		exchange := r.NewExchange(target, new(*request), new(protocol.Response))
		pending[i] = &shardRead{exchange: exchange, held: held, result: &results[i]}
	}
	for round := 1; ; round++ {
		routes := r.cluster.Routes()
		var attempts errgroup.Group
		attempts.SetLimit(max(1, policy.PrefetchLimit(ctx, maxReadsInFlight)))
		for _, read := range pending {
			attempts.Go(func() error { return read.attempt(ctx) })
		}
		if err := attempts.Wait(); err != nil {
			return nil, err
		}
		pending = slices.DeleteFunc(pending, func(read *shardRead) bool { return read.isDone })
		if len(pending) == 0 {
			return results, nil
		}
		r.tracer.RecordRetry(ctx, pending[0].exchange.request, pending[0].exchange.Cause())
		r.Pause(ctx, routes, wakeup.Backoff(round, minRetryDelay, maxRetryDelay))
	}
}

// shardRead is the progress of ReadAll in one partition.
type shardRead struct {
	exchange *Exchange
	// held counts the results of all partitions.
	held *policy.Reservation
	// result is set when isDone becomes true.
	result *PartitionResult
	isDone bool
}

// attempt sends the request at most once. Its only error is tableerr.ErrSplit.
func (s *shardRead) attempt(ctx context.Context) error {
	x := s.exchange
	if reason := cmp.Or(tableerr.Cause(ctx), x.router.tasks.Err()); reason != nil {
		s.finish(nil, x.GiveUp(reason))
		return nil
	}
	routes := x.router.cluster.Routes()
	if routes.PartitionCount() != x.target.Count {
		return tableerr.ErrSplit
	}
	switch x.Attempt(ctx, routes) {
	case StepDone:
		s.finish(x.response.Result, tableerr.FromResponse(x.response))
	case StepGiveUp:
		s.finish(nil, x.GiveUp(nil))
	case StepRetry, StepBackOff:
	}
	return nil
}

func (s *shardRead) finish(value []byte, err error) {
	if err == nil {
		err = s.held.Grow(len(value))
	}
	if err != nil {
		value = nil
	}
	*s.result = PartitionResult{Value: value, Err: err}
	s.isDone = true
	s.exchange = nil // Its response would keep a value that held has refused.
}
