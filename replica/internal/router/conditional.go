package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// maxMergedPartitions limits the partitions that one call of Merger.Write writes to at the same time.
const maxMergedPartitions = 64

// ConditionalWrite changes keys with the same hash tag, either all or none.
type ConditionalWrite struct {
	Mutations []protocol.Mutation
	// IsApplied means that the write has taken effect, with Revision. IsRefused means that a condition has failed.
	// Without either, the outcome is unknown.
	IsApplied, IsRefused bool
	Revision             uint64
}

// Merger sends the conditional writes for one partition as one, which is far cheaper than a log entry for each. If a
// condition fails, it tries each half. One failed condition among 256 writes thus costs 16 further requests.
type Merger struct {
	Router *Router
	// Timeout limits each request.
	Timeout time.Duration
	// Formats has the topology.Table.FormatID of each table. It is nil if the router's transport adds them.
	Formats map[string]uint32
	// Sift, if set, gets writes that have failed together, before they are divided. It may set IsRefused in those
	// that are bound to fail, which saves their requests. It is called concurrently.
	Sift func(context.Context, []*ConditionalWrite)
}

// Write sets the outcome of valid writes with distinct keys. They take effect in any order, and each at most once. It
// stops at the first error.
func (m Merger) Write(ctx context.Context, writes []*ConditionalWrite) error {
	return m.forEachShard(ctx, writes, func(ctx context.Context, target Shard, group []*ConditionalWrite) error {
		for len(group) > 0 {
			count := countMergeable(group)
			if err := m.send(ctx, target, m.Router.NewCall(ctx, "", 0), group[:count]); err != nil {
				return err
			}
			group = group[count:]
		}
		return nil
	})
}

// forEachShard groups writes by partition, and calls handle concurrently for each group.
func (m Merger) forEachShard(
	ctx context.Context, writes []*ConditionalWrite, handle func(context.Context, Shard, []*ConditionalWrite) error,
) error {
	routesCtx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	routes, err := m.Router.Routes(routesCtx)
	if err != nil {
		return err
	}
	groups := make(map[Shard][]*ConditionalWrite)
	for _, write := range writes {
		target := ShardOf(routes, write.Mutations[0].Key.Name)
		groups[target] = append(groups[target], write)
	}
	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(maxMergedPartitions)
	for target, group := range groups {
		running.Go(func() error { return handle(ctx, target, group) })
	}
	return running.Wait()
}

// countMergeable returns how many of the first writes fit into one request. It is at least 1.
func countMergeable(writes []*ConditionalWrite) int {
	items, size := 0, 0
	for count, write := range writes {
		items += len(write.Mutations)
		for i := range write.Mutations {
			size += write.Mutations[i].Size()
		}
		if items > protocol.MaxItems || size > maxBatchBytes {
			return max(count, 1)
		}
	}
	return len(writes)
}

// send sets the outcome of writes that fit into one request.
func (m Merger) send(ctx context.Context, target Shard, call protocol.Call, writes []*ConditionalWrite) error {
	request := m.newRequest(call, writes)
	var response protocol.Response
	requestCtx, cancel := context.WithTimeout(ctx, m.Timeout)
	err := m.Router.SendToShard(requestCtx, target, request, &response)
	cancel()
	switch err = cmp.Or(err, tableerr.FromResponse(&response)); {
	case err == nil:
		for _, write := range writes {
			write.IsApplied, write.Revision = true, response.Revision
		}
		return nil
	case errors.Is(err, tableerr.ErrSplit): // Each child finds an earlier attempt of the call in the parent's log.
		return m.forEachShard(ctx, writes, func(ctx context.Context, child Shard, group []*ConditionalWrite) error {
			return m.send(ctx, child, request.Write.Calls[0], group)
		})
	case !errors.Is(err, tableerr.ErrConditionFailed):
		return err
	case len(writes) == 1:
		writes[0].IsRefused = true
		return nil
	}
	return m.sendHalves(ctx, target, writes)
}

// sendHalves continues writes that have failed together.
func (m Merger) sendHalves(ctx context.Context, target Shard, writes []*ConditionalWrite) error {
	if m.Sift != nil {
		m.Sift(ctx, writes)
		m.Sift = nil // A key that it has missed is busy or unreadable.
	}
	writes = slices.DeleteFunc(writes, func(write *ConditionalWrite) bool { return write.IsRefused })
	for half := range slices.Chunk(writes, max((len(writes)+1)/2, 1)) {
		if err := m.send(ctx, target, m.Router.NewCall(ctx, "", 0), half); err != nil {
			return err
		}
	}
	return nil
}

func (m Merger) newRequest(call protocol.Call, writes []*ConditionalWrite) *protocol.Request {
	mutations := make([]protocol.Mutation, 0, len(writes))
	for _, write := range writes {
		mutations = append(mutations, write.Mutations...)
	}
	request := &protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{call}, Scope: mutations[0].Key, Mutations: mutations,
	}}
	if m.Formats != nil {
		for table := range request.Tables {
			request.Formats = request.Formats.Plus(m.Formats[table])
		}
	}
	return request
}
