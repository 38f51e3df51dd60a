package machine

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// concurrentQueries limits the functions of each queryClass that run on one replica. A command that wakes 10,000
// queries therefore puts only a few ahead of the next command, and none ahead of an OpQuery.
const concurrentQueries = 16

// queryClass separates the queries that must not queue behind each other.
type queryClass struct{ isWatch, forClient bool }

// Query reads an instance, and returns the encoded answer. It may panic or block.
type Query func(ctx context.Context, instance Instance, key string, call protocol.Method) ([]byte, error)

// Query serves an OpQuery or an OpWatchQuery for a partition that exists. It takes the steps of a read, and repeats
// only the last one while it waits: every later state is committed too. If the primary or its instance changes, the
// response makes the sender's router try again.
func (m *Manager) Query(ctx context.Context, request *protocol.Request, query Query) protocol.Response {
	moved := protocol.Response{
		Status: protocol.StatusRedirect, Message: "the node does not own the partition, or its state machine is busy",
	}
	t, key := m.host.Topology(), request.Keys[0]
	if request.PartitionCount != len(t.Partitions) || !m.owns(t.Partitions[request.Partition]) {
		return moved
	}
	view, response := m.tryCatchUp(ctx, t, key.Table, request.Partition)
	if response.Status != protocol.StatusOK {
		return response
	}
	r := view.replica
	running := r.queries.slotsOf(queryClass{isWatch: request.Op.IsWatch(), forClient: request.ForClient})
	var queryErr error
	read := func(instance Instance) {
		queryErr = guard.Isolate(func() (err error) {
			response.Result, err = query(ctx, instance, key.Name, request.Method)
			return err
		})
	}
	changed, unsubscribe := r.queries.changed.Subscribe()
	defer unsubscribe()
	for running.Acquire(ctx, 1) == nil {
		hasRead := m.owns(t.Partitions[request.Partition]) && view.Use(ctx, read) == nil
		running.Release(1)
		switch {
		case !hasRead || ctx.Err() != nil:
			return moved
		case queryErr == nil:
			return response
		case !request.Op.IsWatch() || !errors.Is(queryErr, tableerr.ErrNoAnswer):
			failure := tableerr.NewMethodError(tableerr.FromFault(queryErr))
			return protocol.Response{
				Status: protocol.StatusMethodFailed, Message: failure.Message, Result: []byte(failure.Identity),
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-r.ctx.Done():
			return moved
		}
	}
	return moved
}

// owns reports whether this node is the primary of p with a lease, and the epoch of p has not ended.
func (m *Manager) owns(p *topology.Partition) bool {
	return m.host.IsPrimary(p) && m.host.Topology().Partitions[p.Index].Epoch == p.Epoch
}

// queries decides when the queries of a replica run. The zero value is ready, and is safe for concurrent use.
type queries struct {
	// slots has a semaphore for each queryClass.
	slots sync.Map
	// changed announces that the replica's state, instance or role may have changed.
	changed wakeup.Set
}

func (q *queries) slotsOf(class queryClass) *semaphore.Weighted {
	running, _ := q.slots.LoadOrStore(class, semaphore.NewWeighted(concurrentQueries))
	return running.(*semaphore.Weighted)
}
