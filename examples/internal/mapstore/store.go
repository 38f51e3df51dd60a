// Package mapstore is the storage of the examples sync, async and server-side: one map for each partition.
package mapstore

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

// Records is the data of one partition, by key.
type Records map[string]wire.Record

// Merge keeps the newer record of each key. Writes and copies may therefore arrive twice, and in any order.
func (r Records) Merge(records ...wire.Record) {
	for _, record := range records {
		if record.Newer(r[record.Key]) {
			r[record.Key] = record
		}
	}
}

// Get answers a wire.Get.
func (r Records) Get(request wire.Request) wire.Record {
	record := r[request.Record.Key]
	if request.Limit > 0 && len(record.Value) > request.Limit {
		record.Value = record.Value[:request.Limit+1]
	}
	return record
}

// Store is the data of one node. It is safe for concurrent use.
type Store struct {
	ck *clusterkit.ClusterKit

	mu         sync.Mutex
	partitions map[string]Records // by partition ID
}

// New returns an empty store, which deletes each partition that moves away. Call it before the node starts.
func New(ck *clusterkit.ClusterKit) *Store {
	s := &Store{ck: ck, partitions: make(map[string]Records)}
	ck.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		// The partition may have come back since the transition, and have new writes.
		if t.After == clusterkit.RoleNone && ck.Snapshot().Partitions[t.Partition].Replica(ck.GetMyNodeID()) == nil {
			delete(s.partitions, t.PartitionID)
		}
		return nil
	})
	return s
}

// With locks the store, and calls f with the current state of a partition and its records. What f checks and what
// it stores are thus one step: no copy can come between them. The error is wire.ErrStale if the partition is not here.
func (s *Store) With(partitionID string, f func(*clusterkit.Partition, Records) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, err := s.ck.PartitionByID(partitionID)
	if err != nil {
		return err
	}
	// A restarted node is empty, whatever the topology on its disk says. GetNodes omits it until it has registered.
	isMe := func(n clusterkit.Node) bool { return n.ID == s.ck.GetMyNodeID() }
	if !slices.ContainsFunc(s.ck.GetNodes(p), isMe) {
		return wire.ErrStale
	}
	if s.partitions[p.ID] == nil {
		s.partitions[p.ID] = make(Records)
	}
	return f(s.ck.Snapshot().Partitions[p.Index], s.partitions[p.ID]) // p may predate the registration.
}

// fetch answers a wire.Fetch, if this node's replica is complete.
func (s *Store) fetch(partitionID string) (response wire.Response, err error) {
	err = s.With(partitionID, func(p *clusterkit.Partition, records Records) error {
		if own := p.Replica(s.ck.GetMyNodeID()); own == nil || own.State != clusterkit.ReplicaInSync {
			return wire.ErrStale
		}
		response.Batch = slices.AppendSeq(make([]wire.Record, 0, len(records)), maps.Values(records))
		return nil
	})
	return response, err
}
