package workload

import (
	"context"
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
	numbered := func(name string, mix Mix) Kind {
		return Kind{
			Name: name, Keys: 10_000, Workers: 64, Data: numberedKeys, Operation: mix.operation,
		}
	}
	return []Kind{
		numbered("write", Mix{Writes: 1}),
		numbered("read", Mix{Reads: 1}),
		numbered("mixed", Mix{Reads: 1, Writes: 1}),
		{Name: "register", Keys: 5, Workers: 5, Recorded: true, Operation: register.operation},
		{Name: "overwrite", Keys: 10_000, Workers: 64, Verified: true, Operation: overwrite},
		{Name: "deposit", Keys: 10_000, Workers: 64, Verified: true, Operation: deposit},
	}
}

// Plan describes a load of one kind.
type Plan struct {
	Config
	// Prefix starts every key. KeyCount must be positive.
	Prefix              string
	KeyCount, ValueSize int
	// History must be set if the kind is Recorded.
	History *check.History
	// Acknowledged must be set if the kind is Verified. It is exact only if no operation has failed.
	Acknowledged *check.Acknowledged
}

// Prepare returns the arguments for Run or Start. It fails if the client lacks a feature that the kind needs.
func (k Kind) Prepare(p Plan, client cluster.Client) (Config, Func, error) {
	if k.Recorded && p.Rate == 0 {
		p.Pause = 10 * time.Millisecond
	}
	p.Keys = Uniform(p.Prefix, p.KeyCount)
	if k.Verified {
		if p.KeyCount < p.Workers {
			return p.Config, nil, fmt.Errorf("each caller needs its own keys: use at least %d", p.Workers)
		}
		p.Keys = ownKeys(p.Prefix, p.KeyCount, max(p.Workers, 1))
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
