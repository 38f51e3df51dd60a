package router

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// maxConcurrentRequests limits the requests that one call has in flight to one node. A limit for all
	// nodes together would let an unreachable node delay the keys of the others.
	maxConcurrentRequests = 64
	// maxBatchBytes is the size at which a write of many keys is divided.
	maxBatchBytes = 512 << 10
)

// Batch runs the requests of a call that concerns many keys, and collects their errors.
// Call Failed and Err only after the other methods have returned.
type Batch struct {
	router *Router
	// Verify, if set, must succeed for one key of a partition before the partition gets a request.
	// An unreachable primary therefore fails only its own keys.
	Verify func(ctx context.Context, name string) error
	// WriteGroup, if set, takes over the mutations of each partition in WriteMutations.
	WriteGroup WriteGroupFunc

	mu   sync.Mutex
	errs tableerr.KeyErrors
}

// WriteGroupFunc writes the mutations of one partition, with send or otherwise. It may modify them.
type WriteGroupFunc func(ctx context.Context, group []protocol.Mutation, send SendFunc)

// SendFunc sends mutations of one partition. It returns those whose write had a conflict or a failed condition, and
// thus no effect. The batch gets all other errors.
type SendFunc func([]protocol.Mutation) (refused []protocol.Mutation)

// NewBatch returns a batch without errors.
func NewBatch(r *Router) *Batch {
	return &Batch{router: r, errs: make(tableerr.KeyErrors)}
}

// Fail records the error of a key. It may be called concurrently.
func (b *Batch) Fail(key string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.errs[key] = err
}

// Failed returns the number of keys that have failed.
func (b *Batch) Failed() int { return len(b.errs) }

// Err returns a tableerr.KeyErrors, or nil if no key has failed.
func (b *Batch) Err() error {
	if len(b.errs) == 0 {
		return nil
	}
	return b.errs
}

// forEachShard groups items by partition, and calls handle concurrently for each group. It returns when all
// calls have returned.
func forEachShard[T any](
	ctx context.Context, b *Batch, items []T, nameOf func(*T) string, handle func(Shard, []T),
) {
	routes, err := b.router.Routes(ctx)
	if err != nil {
		for i := range items {
			b.Fail(nameOf(&items[i]), err)
		}
		return
	}
	groups := make(map[int][]T)
	for i := range items {
		partition := routes.Locate(nameOf(&items[i]))
		group := groups[partition]
		if group == nil {
			group = make([]T, 0, 1+3*len(items)/(2*routes.PartitionCount())) // Most groups then never grow.
		}
		groups[partition] = append(group, items[i])
	}
	verifyAndHandle := func(target Shard, group []T) {
		if b.Verify != nil {
			if err := b.Verify(ctx, nameOf(&group[0])); err != nil {
				for i := range group {
					b.Fail(nameOf(&group[i]), err)
				}
				return
			}
		}
		handle(target, group)
	}
	byPrimary := make(map[string][]int)
	for partition := range groups {
		node, _ := routes.Primary(partition)
		byPrimary[node] = append(byPrimary[node], partition)
	}
	// The responses count toward a client's limit only when they have arrived.
	concurrency := max(1, policy.PrefetchLimit(ctx, maxConcurrentRequests))
	var running sync.WaitGroup
	for _, partitions := range byPrimary {
		queue := make(chan int, len(partitions))
		for _, partition := range partitions {
			queue <- partition
		}
		close(queue)
		for range min(len(partitions), concurrency) {
			running.Go(func() {
				for partition := range queue {
					verifyAndHandle(Shard{Partition: partition, Count: routes.PartitionCount()}, groups[partition])
				}
			})
		}
	}
	running.Wait()
}

// WriteMutations applies unconditional mutations with distinct keys. Each must be valid.
// They are not atomic: each key has its own outcome, which Err reports.
func (b *Batch) WriteMutations(ctx context.Context, mutations []protocol.Mutation) {
	forEachShard(ctx, b, mutations, mutationName, func(target Shard, group []protocol.Mutation) {
		if b.WriteGroup == nil {
			b.writeInChunks(ctx, target, group)
			return
		}
		b.WriteGroup(ctx, group, func(group []protocol.Mutation) []protocol.Mutation {
			return b.writeInChunks(ctx, target, group)
		})
	})
}

func mutationName(m *protocol.Mutation) string { return m.Key.Name }

// writeInChunks is a SendFunc.
func (b *Batch) writeInChunks(
	ctx context.Context, target Shard, group []protocol.Mutation,
) (refused []protocol.Mutation) {
	for len(group) > 0 {
		count, size := 0, 0
		for ; count < min(len(group), protocol.MaxItems) && size < maxBatchBytes; count++ {
			size += group[count].Size()
		}
		refused = append(refused, b.writeToShard(ctx, target, b.router.NewCall(ctx, "", 0), group[:count])...)
		group = group[count:]
	}
	return refused
}

func (b *Batch) writeToShard(
	ctx context.Context, target Shard, call protocol.Call, mutations []protocol.Mutation,
) (refused []protocol.Mutation) {
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{call}, Scope: mutations[0].Key, Mutations: mutations,
	}}
	var response protocol.Response
	err := b.router.SendToShard(ctx, target, &request, &response)
	if err == tableerr.ErrSplit {
		return b.writeToChildren(ctx, request.Write.Calls[0], mutations)
	}
	isRefused := response.Status == protocol.StatusConflict || response.Status == protocol.StatusConditionFailed
	if err == nil && isRefused && b.WriteGroup != nil {
		return mutations
	}
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		for i := range mutations {
			b.Fail(mutations[i].Key.Name, err)
		}
	}
	return nil
}

// writeToChildren continues a call after a split. Each child finds an earlier attempt in the parent's log.
func (b *Batch) writeToChildren(
	ctx context.Context, call protocol.Call, mutations []protocol.Mutation,
) (refused []protocol.Mutation) {
	forEachShard(ctx, b, mutations, mutationName, func(child Shard, group []protocol.Mutation) {
		ofChild := b.writeToShard(ctx, child, call, group)
		b.mu.Lock()
		defer b.mu.Unlock()
		refused = append(refused, ofChild...)
	})
	return refused
}

// ReadKeys reads keys of one table from their primaries. It calls found concurrently for those that exist.
func (b *Batch) ReadKeys(ctx context.Context, keys []protocol.Key, found func(string, *protocol.Record)) {
	nameOf := func(key *protocol.Key) string { return key.Name }
	forEachShard(ctx, b, keys, nameOf, func(target Shard, group []protocol.Key) {
		for len(group) > 0 {
			request := protocol.Request{Op: protocol.OpGet, Keys: group[:min(len(group), protocol.MaxItems)]}
			var response protocol.Response
			err := b.router.SendToShard(ctx, target, &request, &response)
			if err == tableerr.ErrSplit {
				b.ReadKeys(ctx, group, found)
				return
			}
			err = cmp.Or(err, tableerr.FromResponse(&response))
			if err == nil && (len(response.Records) == 0 || len(response.Records) > len(request.Keys)) {
				err = fmt.Errorf("replica: the response has %d records for %d keys",
					len(response.Records), len(request.Keys))
			}
			if err != nil {
				for _, key := range group {
					b.Fail(key.Name, err)
				}
				return
			}
			b.reportRecords(group, response.Records, found)
			group = group[len(response.Records):]
		}
	})
}

// reportRecords calls found for the records that exist. found decodes them with the application's code, and
// a fault there fails only that key.
func (b *Batch) reportRecords(keys []protocol.Key, records []protocol.Record, found func(string, *protocol.Record)) {
	for next := 0; next < len(records); next++ {
		err := guard.Run(func() {
			for ; next < len(records); next++ {
				if records[next].Exists {
					found(keys[next].Name, &records[next])
				}
			}
		})
		if err != nil {
			b.Fail(keys[next].Name, tableerr.FromFault(err))
		}
	}
}
