package workload

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/workload/internal/call"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

// Func calls a function on the owner of each item's key. T is the type of an item, and R that of its result. Create it
// with [NewFunc]. Its methods are safe for concurrent use.
type Func[T, R any] struct {
	signature[T, R]
	keyOf    func(T) string
	hashTags bool
}

// Result is the outcome of one item. Err is one of these:
//   - nil: the function has returned Value.
//   - The function's error, or its panic. It keeps its text, and errors.Is finds the errors that it wraps by their
//     texts. It never matches ErrUnavailable, ErrInvalid or another error that says that nothing was done.
//   - clusterkit.ErrUnavailable: no owner was reachable in time. The function has not run, so a retry is safe.
//   - clusterkit.ErrUnknown: the owner has failed, or the context has ended. The function may have run, or still run.
//   - clusterkit.ErrInvalid: the item exceeds a limit, or sets a field that the owner's build lacks. The function has
//     not run.
type Result[R any] struct {
	// Value is the function's result if Err is nil.
	Value R
	// Err says why there is no result.
	Err error
}

// NewFunc declares a function that runs on the owner of a key, which keyOf returns on the caller's node.
//
// Items and results are encoded like the values of a table, even if the owner is the caller, so the function shares no
// memory with its caller. A key has 1 to 4,096 bytes, an encoded item at most 1 MiB, and a result at most 64 MiB. Use
// struct{} for no result. A caller ignores the fields of a result that R lacks.
//
// f is called concurrently. Its context has the caller's deadline, trace and baggage, but no other values, and selects
// the value of a [State]. It is canceled when the caller leaves, or as that of a handler of [Route] is. The token
// fences a database; see [RunOnPrimary]. A node with Options.ForwardOnly may pass a nil f.
//
// f may call other functions. If every item calls its own function again, give the inner calls another one, or a move
// may never find it idle.
//
// The cluster treats a function as a route: they share their names and options, and appear together in the status.
func NewFunc[T, R any](
	node *clusterkit.ClusterKit, name string, keyOf func(item T) string,
	f func(ctx context.Context, token clusterkit.FencingToken, item T) (R, error), options ...clusterkit.WorkloadOption,
) *Func[T, R] {
	if keyOf == nil {
		panic(fmt.Errorf("%w: function %q has a nil key function: pass one", topology.ErrInvalid, name))
	}
	resolved := attach.ResolveOptions("NewFunc", options, attach.OptionStreamGracePeriod)
	declared := declareFunction(node, call.Declaration{Name: name, Grace: resolved.Grace}, f)
	return &Func[T, R]{signature: declared, keyOf: keyOf, hashTags: resolved.HashTags}
}

// Call runs the function for one item, at most once. [Result] lists the errors.
//
// It waits through a planned move, and up to five seconds for a failover. It returns as soon as ctx is done.
func (f *Func[T, R]) Call(ctx context.Context, item T) (R, error) {
	result := f.CallMany(ctx, []T{item})[0]
	return result.Value, result.Err
}

// CallMany is Call for a batch, and returns one result for each item. It sends one message to each other node that
// owns some of the keys, or one for each 4 MiB.
//
// The items of one partition run one after the other, so those of one key keep their order. Partitions run
// concurrently, and a slow or failed owner delays only its own items. An error does not stop the later items.
func (f *Func[T, R]) CallMany(ctx context.Context, items []T) []Result[R] {
	batch := f.function.NewBatch(len(items))
	defer f.function.Free(batch)
	calls := batch.Items
	for i := range items {
		c := &calls[i]
		if c.Key, c.Err = f.placedKey(items[i]); c.Err == nil {
			c.Argument, c.Err = f.encodeArgument(batch.Arguments, &items[i])
		}
	}
	f.function.Call(ctx, calls)
	results := make([]Result[R], len(items))
	for i := range calls {
		if results[i].Err = calls[i].Err; calls[i].Err == nil {
			results[i].Err = f.decodeResult(calls[i].Result, &results[i].Value)
		}
	}
	return results
}

// placedKey returns the text whose hash selects the partition of an item.
func (f *Func[T, R]) placedKey(item T) (string, error) {
	key := f.keyOf(item)
	if key == "" || len(key) > hold.MaxKeyBytes {
		return "", fmt.Errorf("%w: call %q: the key has %d bytes: use 1 to %d",
			topology.ErrInvalid, f.function.Name, len(key), hold.MaxKeyBytes)
	}
	if f.hashTags {
		key, _ = ring.HashTag(key)
	}
	return key, nil
}
