// Package limiterstore implements the Store of github.com/ulule/limiter/v3 on a replicated table.
// All nodes and clients that use the table share their limits.
package limiterstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ulule/limiter/v3"
	"github.com/ulule/limiter/v3/drivers/store/common"

	"github.com/skshohagmiah/clusterkit/replica"
)

// Window is the value that the table stores for a key. The key expires when the window ends.
type Window struct {
	// Count is the number of requests in the window, including refused ones. It stops at math.MaxInt64.
	Count int64
	// End is the end of the window on the clock of the key's partition; see replica.KeyState.Clock.
	End time.Duration
}

type request struct {
	Count  int64
	Period time.Duration
}

type usage struct {
	Count     int64
	Remaining time.Duration
}

// Store counts requests in fixed windows. A window starts with the first request of a key, and an outage
// of the key's partition extends it. The methods may be called concurrently, and return the table's errors.
type Store struct {
	table *replica.Table[Window]
	add   replica.Call[request, usage]
}

var _ limiter.Store = (*Store)(nil)

// New returns a store that uses the table. It declares a method of the table, so call it once per table on
// every node, before Start. Limiters with different rates need different tables or different keys.
func New(table *replica.Table[Window]) *Store {
	return &Store{table: table, add: replica.Method(table, "limiter.add", add)}
}

// add runs on the key's primary.
func add(window *Window, state *replica.KeyState, r request) (usage, error) {
	if !state.Exists() || window.End <= state.Clock {
		*window = Window{End: state.Clock + r.Period}
	}
	if r.Count > 0 && window.Count > math.MaxInt64-r.Count {
		window.Count = math.MaxInt64
	} else {
		window.Count += r.Count
	}
	remaining := window.End - state.Clock
	state.SetTTL(remaining)
	return usage{Count: window.Count, Remaining: remaining}, nil
}

// Get counts one request, like Increment.
func (s *Store) Get(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	return s.Increment(ctx, key, 1, rate)
}

// Increment counts requests, and returns the new state of the limit.
// The error is replica.ErrInvalid if the period is not positive.
func (s *Store) Increment(ctx context.Context, key string, count int64, rate limiter.Rate) (limiter.Context, error) {
	if rate.Period <= 0 {
		return limiter.Context{}, fmt.Errorf("%w: the period %v must be positive", replica.ErrInvalid, rate.Period)
	}
	used, err := s.add(ctx, key, request{Count: count, Period: rate.Period})
	if err != nil {
		return limiter.Context{}, err
	}
	return state(rate, used), nil
}

// Peek returns the state of the limit without counting a request.
func (s *Store) Peek(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	entry, err := s.table.GetEntry(ctx, key)
	if errors.Is(err, replica.ErrNotFound) {
		return state(rate, usage{Remaining: rate.Period}), nil
	}
	if err != nil {
		return limiter.Context{}, err
	}
	return state(rate, usage{Count: entry.Value.Count, Remaining: entry.TTL}), nil
}

// Reset ends the key's window.
func (s *Store) Reset(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	if err := s.table.Delete(ctx, key); err != nil {
		return limiter.Context{}, err
	}
	return state(rate, usage{Remaining: rate.Period}), nil
}

func state(rate limiter.Rate, used usage) limiter.Context {
	now := time.Now()
	return common.GetContextFromState(now, rate, now.Add(used.Remaining), used.Count)
}
