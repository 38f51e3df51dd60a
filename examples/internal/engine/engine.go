// Package engine keeps keys and values in pebble, below a replica.Log: machine.go is all that
// a storage engine has to do for one.
//
// A command is a run of operations of package ops, a query one of its queries.
package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/examples/internal/store"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Engine is the database of one node, with the machines of all partitions that it holds.
type Engine struct {
	db  *pebble.DB
	dir string
	// hash is that of the cluster; nil leaves each partition all of its home.
	hash func() (ring.Hash, error)

	last  atomic.Uint32 // the highest home that was given out
	mu    sync.Mutex
	homes map[int]home // by partition
}

// Open opens the database in a folder, or makes one. It refuses that of another program.
func Open(dir string, logger *slog.Logger) (*Engine, error) {
	db, err := store.Database(dir, logger)
	if err != nil {
		return nil, err
	}
	e := &Engine{db: db, dir: dir, homes: make(map[int]home)}
	if err := e.load(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return e, nil
}

// Log declares the log of the keys, whose partitions can be doubled, and has them in the cluster's
// backups.
func (e *Engine) Log(ck *clusterkit.ClusterKit, o replica.LogOptions) *replica.Log {
	e.hash = func() (ring.Hash, error) { return ring.ParseHash(ck.Snapshot().Hash) }
	o.Splits, o.Keys, o.Frees = true, ops.Keys, ops.Frees
	log := replica.NewLog(ck, "kv", e.Machine, o)
	ck.Attach(&archive{ck, log})
	return log
}

// Close closes the database.
func (e *Engine) Close() error { return e.db.Close() }

// Machine is what replica.NewLog needs.
func (e *Engine) Machine(partition int) (replica.Machine, error) {
	h, err := e.homeOf(partition)
	if err != nil {
		return nil, err
	}
	return &machine{Engine: e, partition: partition, home: h.id, mine: h.mine(partition)}, nil
}

// Query asks for the value of a key, as a read of kvapi.Store does.
func Query(ctx context.Context, key string) []byte {
	if kvapi.IsBrief(ctx) {
		return ops.BriefQuery(key)
	}
	return ops.Query(key)
}

// Value returns what kvapi.Store's Get does, of what a log has answered to a Query.
func Value(answer []byte, err error) (value []byte, found bool, _ error) {
	if err != nil {
		return nil, false, Told(err)
	}
	value, found, size := ops.Value(answer)
	if size > 0 {
		return nil, true, kvapi.TooLong(size)
	}
	return value, found, nil
}

// Told returns an error of a log as the API tells it.
func Told(err error) error {
	switch {
	case errors.Is(err, replica.ErrUnknown):
		return fmt.Errorf("%w: %w", kvapi.ErrUnknown, err)
	case errors.Is(err, replica.ErrUnavailable):
		return fmt.Errorf("%w: %w", kvapi.ErrUnavailable, err)
	}
	return err
}

// Stats are what a node holds.
type Stats struct {
	Node          string           `json:"node"`
	Keys          int              `json:"keys"`
	KeysAsPrimary int              `json:"keys_as_primary"`
	DiskBytes     uint64           `json:"disk_bytes"`
	Partitions    []PartitionStats `json:"partitions"`
}

// PartitionStats are what a node holds of one partition.
type PartitionStats struct {
	Partition string `json:"partition"`
	Role      string `json:"role"` // primary, in_sync, learner or leaving
	Epoch     uint64 `json:"epoch"`
	Keys      int    `json:"keys"`
}

// Stats counts the keys of the node: it reads all of them.
func (e *Engine) Stats(ck *clusterkit.ClusterKit) (Stats, error) {
	me := ck.GetMyNodeID()
	s := Stats{Node: me, DiskBytes: e.db.Metrics().DiskSpaceUsage(), Partitions: []PartitionStats{}}
	for _, p := range ck.Snapshot().Partitions {
		r := p.Replica(me)
		if r == nil {
			continue
		}
		one := PartitionStats{Partition: p.ID, Role: r.State.String(), Epoch: p.Epoch}
		held, err := e.Machine(p.Index)
		if err == nil {
			err = held.(*machine).each(e.db, nil, func(_, _ []byte) error { one.Keys++; return nil })
		}
		if err != nil {
			return Stats{}, err
		}
		if p.Primary == me {
			one.Role = "primary"
			s.KeysAsPrimary += one.Keys
		}
		s.Keys += one.Keys
		s.Partitions = append(s.Partitions, one)
	}
	return s, nil
}
