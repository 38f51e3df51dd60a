package workload

import (
	"context"
	"errors"
	"time"
)

// Calls is a closed loop that the harness asks a node of bench/shards to run in its own process.
type Calls struct {
	Keys             []string
	Callers          int
	Warmup, Duration time.Duration
}

// Run runs the loop. Each call gets a random one of the keys.
func (c Calls) Run(ctx context.Context, call func(ctx context.Context, key string) error) (Summary, error) {
	if len(c.Keys) == 0 {
		return Summary{}, errors.New("the loop has no keys")
	}
	config := Config{Workers: c.Callers, Warmup: c.Warmup, Duration: c.Duration}
	config.Keys = func(op *Op) string { return c.Keys[op.Rand.IntN(len(c.Keys))] }
	return Run(ctx, config, func(ctx context.Context, op *Op) error { return call(ctx, op.Key) }).Summary(), nil
}

// Touch asks a node of bench/shards to change the state of a key's partition, and to give it the size Bytes.
type Touch struct {
	Key   string
	Bytes int
}

// Touched is the response to a Touch. Its times are in nanoseconds since 1970.
type Touched struct {
	// Count is the number of calls that the state has seen.
	Count int64
	// Moved is true for the first call on a new owner. PreviousCall then ran on the old owner, and the last four times
	// belong to the copy that the new owner serves.
	Moved              bool
	PreviousCall, Call int64
	SaveStart, SaveEnd int64
	LoadStart, LoadEnd int64
}

// Pause divides the time between the last call on the old owner and the first on the new one.
type Pause struct {
	// Total is the sum of the other three.
	Total time.Duration
	// Copying is the time in which Save or Load ran. If the state streams, they overlap and include the transfer.
	Copying time.Duration
	// Between lasts from the end of Save to the start of Load. If the state is buffered, it includes the transfer, and
	// may include the change of the primary, which cannot be told apart. Total shows what that costs for a small state.
	Between time.Duration
	// Beyond is the time before Save and after Load.
	Beyond time.Duration
}

// Pause returns the pause of a move. Moved must be true.
func (t Touched) Pause() Pause {
	total, span := time.Duration(t.Call-t.PreviousCall), time.Duration(t.LoadEnd-t.SaveStart)
	between := time.Duration(max(t.LoadStart-t.SaveEnd, 0))
	return Pause{Total: total, Copying: span - between, Between: between, Beyond: total - span}
}
