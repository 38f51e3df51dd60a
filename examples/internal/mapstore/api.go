package mapstore

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

// OpenFunc sets up an example before its node starts. ctx lasts until the node has stopped.
type OpenFunc func(ctx context.Context, ck *clusterkit.ClusterKit) (API, error)

// Configure declares that a map ends with its process, so that the cluster does not count on the replicas of a node
// that restarts.
func Configure(options *clusterkit.Options) {
	options.Storage = clusterkit.StorageVolatile
	options.MinCopyTime = -1 // The hooks of the examples copy before they return.
}

// API serves /kv/set, /kv/get, /kv/delete and /kv/stats. It implements kvapi.Store.
type API struct {
	Store *Store
	// Route brings a request to the nodes of its key.
	Route wire.Attempt
}

// Get implements kvapi.Store.
func (a API) Get(ctx context.Context, key string) ([]byte, bool, error) {
	request := wire.Request{Op: wire.Get, Record: wire.Record{Key: key}, Limit: kvapi.SizeLimit(ctx)}
	record, err := wire.Retry(ctx, request, a.Route)
	return []byte(record.Value), record.Exists, err
}

// Set implements kvapi.Store.
func (a API) Set(ctx context.Context, key string, value []byte) (kvapi.WriteResponse, error) {
	return a.put(ctx, wire.Record{Key: key, Value: string(value), Exists: true})
}

// Delete implements kvapi.Store.
func (a API) Delete(ctx context.Context, key string) (kvapi.WriteResponse, error) {
	return a.put(ctx, wire.Record{Key: key})
}

func (a API) put(ctx context.Context, record wire.Record) (kvapi.WriteResponse, error) {
	if _, err := wire.Retry(ctx, wire.Request{Op: wire.Put, Record: record}, a.Route); err != nil {
		return kvapi.WriteResponse{}, err
	}
	p, err := a.Store.ck.GetPartition(record.Key)
	if err != nil {
		return kvapi.WriteResponse{}, err
	}
	return kvapi.WriteResponse{Role: "primary", Node: p.Primary, Partition: p.ID}, nil
}

// Stats implements kvapi.Store.
func (a API) Stats() (any, error) {
	s := a.Store
	stats := kvapi.Stats{Node: s.ck.GetMyNodeID(), Partitions: []kvapi.PartitionStats{}}
	for _, p := range s.ck.Snapshot().Partitions {
		s.mu.Lock()
		records := maps.Clone(s.partitions[p.ID])
		s.mu.Unlock()
		stats.Add(p, records.summary())
	}
	return stats, nil
}

// summary counts the keys. Its digest adds up a hash of each record, so the order does not matter.
func (r Records) summary() (summary kvapi.PartitionStats) {
	var digest uint64
	for _, record := range r {
		hash := fnv.New64a()
		_, _ = fmt.Fprintln(hash, len(record.Key), record) // A hash never fails.
		digest += hash.Sum64()
		if record.Exists {
			summary.Keys++
		}
	}
	summary.Digest = fmt.Sprintf("%016x", digest)
	return summary
}
