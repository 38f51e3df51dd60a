// Package replicator is the background replication of the examples async and server-side.
//
// The primary's map is the truth. The primary stores a write, answers, and sends it to the other replicas a moment
// later. A replica that may differ from the primary copies the partition: when it is new, when it has missed a batch,
// and when the primary changes.
package replicator

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/mapstore"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

const (
	// batchInterval is how often the primary sends its writes. A shorter one loses less in a crash, and costs more.
	batchInterval = 25 * time.Millisecond
	// retryPause follows a batch that a replica has missed, if the cluster has not taken that replica out.
	retryPause = 100 * time.Millisecond
)

// Replicator replicates the store of one node. It is safe for concurrent use.
type Replicator struct {
	ctx   context.Context
	ck    *clusterkit.ClusterKit
	store *mapstore.Store
	pool  *wire.Pool

	mu       sync.Mutex
	backlogs map[string]*backlog // by partition ID; each has a goroutine in drain
	copiedIn map[string]uint64   // the epoch of the last copy, by partition ID
}

// backlog has the keys that the primary has yet to send. It holds a key once, so it never outgrows the partition.
type backlog struct {
	keys    map[string]bool
	drained chan struct{}
}

// New returns a Replicator that works until ctx is done.
func New(ctx context.Context, ck *clusterkit.ClusterKit, store *mapstore.Store) *Replicator {
	return &Replicator{
		ctx: ctx, ck: ck, store: store, pool: wire.NewPool(ctx, store.Dial),
		backlogs: make(map[string]*backlog), copiedIn: make(map[string]uint64),
	}
}

// Execute runs a Get or a Put on the primary. Write and Read fail unless this node is the primary for the whole call.
func (r *Replicator) Execute(ctx context.Context, request wire.Request) (response wire.Response, err error) {
	record := request.Record
	if request.Op == wire.Get {
		err = r.ck.Read(ctx, record.Key, func(p *clusterkit.Partition) error {
			return r.inEpoch(p.ID, p.Epoch, func(records mapstore.Records) { response.Record = records.Get(request) })
		})
		return response, err
	}
	return response, r.ck.Write(ctx, record.Key, func(_ context.Context, token clusterkit.FencingToken) error {
		return r.inEpoch(token.PartitionID, token.Epoch, func(records mapstore.Records) {
			record.Epoch, record.Version = token.Epoch, records[record.Key].Version+1
			records.Merge(record)
			r.enqueue(token.PartitionID, record.Key)
		})
	})
}

// Accept stores a batch from the primary.
func (r *Replicator) Accept(request wire.Request) error {
	return r.inEpoch(request.Partition, request.Epoch, func(records mapstore.Records) {
		records.Merge(request.Batch...)
	})
}

// inEpoch calls f with the store locked, unless the epoch has ended. This fences a former primary.
func (r *Replicator) inEpoch(partitionID string, epoch uint64, f func(mapstore.Records)) error {
	return r.store.With(partitionID, func(p *clusterkit.Partition, records mapstore.Records) error {
		if p.Epoch != epoch {
			return wire.ErrStale
		}
		f(records)
		return nil
	})
}

// Copy makes this node's replica equal to that of the primary.
func (r *Replicator) Copy(ctx context.Context, partitionID string, primary *clusterkit.Node) error {
	p, err := r.ck.PartitionByID(partitionID)
	if err != nil || primary == nil || primary.ID != p.Primary {
		return wire.ErrStale
	}
	copied, err := r.store.Fetch(ctx, p, primary.ID)
	if err != nil {
		return err
	}
	return r.inEpoch(p.ID, p.Epoch, func(records mapstore.Records) {
		// A record of this epoch may have overtaken the copy. An older one counts only if the primary has it.
		maps.DeleteFunc(records, func(_ string, record wire.Record) bool { return record.Epoch < p.Epoch })
		records.Merge(copied...)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.copiedIn[p.ID] = p.Epoch
	})
}

// Transition is the OnTransition hook. It handles a change of the primary.
func (r *Replicator) Transition(ctx context.Context, t clusterkit.Transition) error {
	r.mu.Lock()
	unsent, copiedIn := r.backlogs[t.PartitionID], r.copiedIn[t.PartitionID]
	r.mu.Unlock()
	switch {
	case t.After == clusterkit.RoleRevoked && unsent != nil:
		// Write has ended, and the role moves when the hook returns. The next primary thus has every write,
		// unless this takes longer than Failover.RoleChangeTimeout or the shutdown.
		select {
		case <-unsent.drained:
		case <-ctx.Done():
			return ctx.Err()
		}
	case t.After == clusterkit.RoleReplica && t.Primary != nil && copiedIn != t.Epoch:
		// A primary that crashed may have sent its last batch to only some of the replicas.
		return r.Copy(ctx, t.PartitionID, t.Primary)
	}
	return nil
}

func (r *Replicator) enqueue(partitionID, key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.backlogs[partitionID] == nil {
		r.backlogs[partitionID] = &backlog{keys: make(map[string]bool), drained: make(chan struct{})}
		go r.drain(partitionID)
	}
	r.backlogs[partitionID].keys[key] = true
}

// drain sends one batch after another, until the backlog is empty.
func (r *Replicator) drain(partitionID string) {
	// All partitions wake together, so that their batches for one node share a message.
	for wire.Sleep(r.ctx, time.Until(time.Now().Truncate(batchInterval).Add(batchInterval))) {
		keys := r.takeKeys(partitionID)
		if len(keys) == 0 {
			return
		}
		if r.replicate(partitionID, keys) != nil {
			// These writes are acknowledged, so they join the next batch. Repeating only them would keep the newer
			// writes from the replicas that work.
			for key := range keys {
				r.enqueue(partitionID, key)
			}
			wire.Sleep(r.ctx, retryPause)
		}
	}
}

// takeKeys empties a backlog, or ends it if it is already empty.
func (r *Replicator) takeKeys(partitionID string) map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	unsent := r.backlogs[partitionID]
	keys := unsent.keys
	unsent.keys = make(map[string]bool)
	if len(keys) == 0 {
		close(unsent.drained)
		delete(r.backlogs, partitionID)
	}
	return keys
}

// replicate sends the records of keys to all replicas. It returns nil when each has them or is out of sync.
//
// ClusterKit.Replicate is for a write that can still fail. It returns an error while the partition lacks its minimum,
// even if all remaining replicas have the change, so the backlog would not end and a handover would wait in vain.
func (r *Replicator) replicate(partitionID string, keys map[string]bool) error {
	p, err := r.ck.PartitionByID(partitionID)
	if err != nil || p.Primary != r.ck.GetMyNodeID() {
		return err // Another node has taken over, and these writes are lost.
	}
	var changed []wire.Record
	err = r.inEpoch(p.ID, p.Epoch, func(records mapstore.Records) {
		for key := range keys {
			changed = append(changed, records[key])
		}
	})
	if err != nil {
		return err
	}
	token := clusterkit.FencingToken{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}
	replicas := r.ck.GetReplicas(p)
	errs := make([]error, len(replicas))
	var sends sync.WaitGroup
	for i, replica := range replicas {
		sends.Go(func() {
			// A replica with a gap must not become the primary. The cluster refuses the mark if too few would remain.
			if r.send(p, replica.ID, changed) != nil {
				errs[i] = r.ck.MarkOutOfSync(r.ctx, token, replica.ID)
			}
		})
	}
	sends.Wait()
	return errors.Join(errs...)
}

// send stores records on one replica.
func (r *Replicator) send(p *clusterkit.Partition, nodeID string, records []wire.Record) error {
	for _, batch := range wire.Chunks(records) {
		request := wire.Request{
			Op: wire.Replicate, Partition: p.ID, Epoch: p.Epoch, Topology: r.ck.Snapshot().Version, Batch: batch,
		}
		_, err := r.pool.Call(r.ctx, nodeID, request)
		if err != nil { // The connection may be from before the replica's restart. The pool now dials a new one.
			_, err = r.pool.Call(r.ctx, nodeID, request)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
