package workload

import (
	"context"
	"fmt"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Kind is a workload with a name.
type Kind struct {
	Name string
	// Keys is the default number of keys.
	Keys int
	// Data is nil if the workload starts without keys. Several kinds may share it.
	Data *Data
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
	numbered := func(name string, mix Mix) Kind {
		return Kind{
			Name: name, Keys: 10_000, Data: numberedKeys, Operation: mix.operation,
		}
	}
	return []Kind{
		numbered("write", Mix{Writes: 1}),
		numbered("read", Mix{Reads: 1}),
		numbered("mixed", Mix{Reads: 1, Writes: 1}),
		{Name: "overwrite", Keys: 10_000, Verified: true, Operation: overwrite},
		{Name: "deposit", Keys: 10_000, Verified: true, Operation: deposit},
		rooms{name: "small-rooms", keys: 10_000}.kind(),
		rooms{name: "large-rooms", keys: 300, players: largeRoomPlayers}.kind(),
		rooms{name: "busy-room", keys: 1, players: largeRoomPlayers}.kind(),
		rooms{name: "refusing-room", keys: 1, players: largeRoomPlayers, failing: 0.5}.kind(),
	}
}

// Plan describes a load of one kind.
type Plan struct {
	Config
	// Prefix starts every key. KeyCount must be positive.
	Prefix              string
	KeyCount, ValueSize int
	// Acknowledged must be set if the kind is Verified. It is exact only if no operation has failed.
	Acknowledged *check.Acknowledged
}

// Prepare returns the arguments for Run or Start. It fails if the client lacks a feature that the kind needs.
func (k Kind) Prepare(p Plan, client cluster.Client) (Config, Func, error) {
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
	m.Filled = true
	return m.Func(client), nil
}
