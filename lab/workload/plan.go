package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/check"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

// Kind is a workload with a name.
type Kind struct {
	Name string
	// Keys and Workers are the defaults of a load.
	Keys, Workers int
	// Preloaded is true if the keys must exist before the load starts; see Preload.
	Preloaded bool
	// Recorded is true if the keys must be new, and the load is slow enough for a check of its history.
	Recorded bool

	distribution func(prefix string, count int) Keys
	operation    newOperation
}

// newOperation fails if the client lacks a feature that the operation needs.
type newOperation func(Plan, cluster.Client) (Func, error)

// Kinds returns all kinds.
func Kinds() []Kind {
	preloaded := func(name string, keys func(string, int) Keys, operation newOperation) Kind {
		return Kind{Name: name, Keys: 10_000, Workers: 64, Preloaded: true, distribution: keys, operation: operation}
	}
	counter := func(name string) Kind {
		return Kind{Name: name, Keys: 1, Workers: 64, distribution: Zipf, operation: increment}
	}
	return []Kind{
		preloaded("write", Uniform, Mix{Writes: 1}.operation),
		preloaded("read", Uniform, Mix{Reads: 1}.operation),
		preloaded("mixed", Uniform, Mix{Reads: 1, Writes: 1}.operation),
		preloaded("zipf", Zipf, Mix{Reads: 95, Writes: 5}.operation),
		preloaded("zipf-mixed", Zipf, Mix{Reads: 1, Writes: 1}.operation),
		preloaded("set-many", Uniform, setMany),
		{Name: "transact", Keys: 1, Workers: 64, distribution: Uniform, operation: transact},
		{
			Name: "register", Keys: 5, Workers: 5, Recorded: true,
			distribution: Uniform, operation: Mix{Reads: 5, Writes: 4, Deletes: 1}.operation,
		},
		counter(cluster.ByUpdate),
		counter(cluster.ByMethod),
		counter(cluster.BySlowMethod),
	}
}

// Plan describes a load of one kind. Its JSON form lets another process run the load.
type Plan struct {
	Config
	// Kind is the name of one of Kinds.
	Kind string
	// Prefix starts every key. KeyCount must be positive.
	Prefix              string
	KeyCount, ValueSize int
	// History must be set if the kind is Recorded.
	History *check.History `json:"-"`
}

// Prepare returns the arguments for Run or Start. It fails if the client lacks a feature that the kind needs.
func (p Plan) Prepare(client cluster.Client) (Config, Func, error) {
	const recordedPause = 10 * time.Millisecond
	kinds := Kinds()
	i := slices.IndexFunc(kinds, func(k Kind) bool { return k.Name == p.Kind })
	if i < 0 || p.KeyCount < 1 {
		return Config{}, nil, fmt.Errorf("invalid workload %q on %d keys", p.Kind, p.KeyCount)
	}
	if kinds[i].Recorded && p.Rate == 0 {
		p.Pause = recordedPause
	}
	p.Keys = kinds[i].distribution(p.Prefix, p.KeyCount)
	operation, err := kinds[i].operation(p, client)
	return p.Config, operation, err
}

func (m Mix) operation(p Plan, client cluster.Client) (Func, error) {
	m.ValueSize = p.ValueSize
	m.History = p.History
	m.Filled = p.History == nil
	return m.Func(client), nil
}

// setMany writes up to 100 consecutive keys in each operation.
func setMany(p Plan, client cluster.Client) (Func, error) {
	writer, ok := client.(cluster.BatchWriter)
	if !ok {
		return nil, errors.New("the client cannot write batches: choose another system")
	}
	return func(ctx context.Context, op *Op) error {
		op.Write = true
		values := make(map[string]string, maxBatchKeys)
		first := op.Rand.IntN(p.KeyCount)
		for i := range maxBatchKeys {
			values[p.Prefix+strconv.Itoa((first+i)%p.KeyCount)] = Value(op.Sequence*maxBatchKeys+i, p.ValueSize)
		}
		return writer.SetMany(ctx, values)
	}, nil
}

// transact reads and writes two keys. Each worker has its own hash tag, so no transactions conflict.
func transact(p Plan, client cluster.Client) (Func, error) {
	transactor, ok := client.(cluster.Transactor)
	if !ok {
		return nil, errors.New("the client has no transactions: choose another system")
	}
	return func(ctx context.Context, op *Op) error {
		op.Write = true
		tag := fmt.Sprint(p.Seed, "-", op.Worker)
		keys := []string{p.Prefix + "{" + tag + "}/a", p.Prefix + "{" + tag + "}/b"}
		return transactor.Transact(ctx, tag, keys, func(values []string) {
			for i := range values {
				values[i] = Value(2*op.Sequence+i, p.ValueSize)
			}
		})
	}, nil
}

func increment(p Plan, client cluster.Client) (Func, error) {
	counter, ok := client.(cluster.Counter)
	if !ok {
		return nil, errors.New("only callers inside a node have counters: use the system table-embedded")
	}
	return func(ctx context.Context, op *Op) error { return counter.Increment(ctx, op.Key, p.Kind) }, nil
}
