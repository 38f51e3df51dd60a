package workload

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Kind is a workload with a name.
type Kind struct {
	Name string
	// Keys and Workers are the defaults of a load.
	Keys, Workers int
	// Data is nil if the workload starts without keys. Several kinds may share it.
	Data *Data
	// Recorded is true if the keys must be new, and the load is slow enough for a check of its history.
	Recorded bool
	// Verified is true if the keys must be new, and the operation records in Plan.Acknowledged what they must contain.
	Verified bool
	// Distribution chooses Op.Key. Default: Uniform.
	Distribution func(prefix string, count int) Keys
	// Operation fails if the client lacks a feature that the workload needs.
	Operation func(Plan, cluster.Client) (Func, error)
}

// Data is a set of keys that must exist before a load starts.
type Data struct {
	// Load writes the keys of a plan.
	Load func(context.Context, Plan, cluster.Client) error
}

var numberedKeys = &Data{Load: func(ctx context.Context, p Plan, client cluster.Client) error {
	return Preload(ctx, client, p.KeyCount, p.ValueSize, func(i int) string { return p.Prefix + strconv.Itoa(i) })
}}

// Kinds returns the kinds that need no other library.
func Kinds() []Kind {
	register := Mix{Reads: 5, Writes: 4, Deletes: 1}
	numbered := func(name string, keys func(string, int) Keys, mix Mix) Kind {
		return Kind{
			Name: name, Keys: 10_000, Workers: 64, Data: numberedKeys, Distribution: keys, Operation: mix.operation,
		}
	}
	return []Kind{
		numbered("write", Uniform, Mix{Writes: 1}),
		numbered("read", Uniform, Mix{Reads: 1}),
		numbered("mixed", Uniform, Mix{Reads: 1, Writes: 1}),
		numbered("zipf", Zipf, Mix{Reads: 95, Writes: 5}),
		numbered("zipf-mixed", Zipf, Mix{Reads: 1, Writes: 1}),
		{Name: "set-many", Keys: 10_000, Workers: 64, Data: numberedKeys, Operation: setMany},
		{Name: "transact", Keys: 1, Workers: 64, Operation: transact},
		{Name: "register", Keys: 5, Workers: 5, Recorded: true, Operation: register.operation},
		{Name: "overwrite", Keys: 10_000, Workers: 64, Verified: true, Operation: overwrite},
		{Name: "deposit", Keys: 10_000, Workers: 64, Verified: true, Operation: deposit},
		{Name: cluster.ByUpdate, Keys: 1, Workers: 64, Distribution: Zipf, Operation: increment},
		{Name: cluster.ByMethod, Keys: 1, Workers: 64, Distribution: Zipf, Operation: increment},
		{Name: cluster.BySlowMethod, Keys: 1, Workers: 64, Distribution: Zipf, Operation: increment},
	}
}

// Plan describes a load of one kind. Its JSON form lets another process run the load.
type Plan struct {
	Config
	// Kind is the name of the workload.
	Kind string
	// Prefix starts every key. KeyCount must be positive.
	Prefix              string
	KeyCount, ValueSize int
	// History must be set if the kind is Recorded.
	History *check.History `json:"-"`
	// Acknowledged must be set if the kind is Verified. It is exact only if no operation has failed.
	Acknowledged *check.Acknowledged `json:"-"`
}

// Prepare returns the arguments for Run or Start. It fails if the client lacks a feature that the kind needs.
func (k Kind) Prepare(p Plan, client cluster.Client) (Config, Func, error) {
	if k.Recorded && p.Rate == 0 {
		p.Pause = 10 * time.Millisecond
	}
	p.Keys = Uniform(p.Prefix, p.KeyCount)
	if k.Verified {
		if p.Acknowledged == nil {
			return p.Config, nil, errors.New("only a client can verify the workload: choose another system")
		}
		if p.KeyCount < p.Workers {
			return p.Config, nil, fmt.Errorf("each caller needs its own keys: use at least %d", p.Workers)
		}
		p.Keys = ownKeys(p.Prefix, p.KeyCount, max(p.Workers, 1))
	}
	if k.Distribution != nil {
		p.Keys = k.Distribution(p.Prefix, p.KeyCount)
	}
	operation, err := k.Operation(p, client)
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
