package router

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// staleReadTimeout is how long a stale read waits for a replica before it asks the primary.
const staleReadTimeout = 500 * time.Millisecond

// tableShard is the part of a table in one partition.
type tableShard struct {
	table string
	Shard
}

// freshness says that every write to a tableShard that was acknowledged before at is at or before position.
type freshness struct {
	position replog.Position
	at       time.Time
}

// freshPosition returns a position that covers every write that was acknowledged more than maxAge ago. It reports
// false if the router knows of none.
func (r *Router) freshPosition(part tableShard, maxAge time.Duration) (replog.Position, bool) {
	stored, _ := r.fresh.Load(part)
	fresh, _ := stored.(freshness)
	return fresh.position, time.Since(fresh.at) < maxAge
}

// SendToReplica makes one attempt to send a valid request that any replica may serve. The caller must check the status
// of the response.
func (r *Router) SendToReplica(
	ctx context.Context, routes Routes, node string, target Shard,
	request *protocol.Request, response *protocol.Response,
) error {
	timeout := staleReadTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2) // The caller needs time to ask another node.
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return r.SendToNode(ctx, routes, node, target, request, response)
}

// SendStale sends an OpGet for one key to a replica that has every write that was acknowledged more than
// maxAge ago. If it knows of none, it asks the primary, and learns from that what the replicas must have.
func (r *Router) SendStale(
	ctx context.Context, maxAge time.Duration, request *protocol.Request, response *protocol.Response,
) error {
	routes, err := r.Routes(ctx)
	if err != nil {
		return err
	}
	name := request.Keys[0].Name
	target := ShardOf(routes, name)
	part := tableShard{table: request.Keys[0].Table, Shard: target}
	after, isFresh := r.freshPosition(part, maxAge)
	replicas := routes.InSync(target.Partition)
	if isFresh && len(replicas) > 0 && request.Validate() == nil {
		node := replicas[r.lastCall.Add(1)%uint64(len(replicas))]
		if slices.Contains(replicas, r.localNode) {
			node = r.localNode
		}
		stale := protocol.Request{Op: protocol.OpGetStale, Keys: request.Keys, After: after}
		stale.ValueLimit = request.ValueLimit
		err := r.SendToReplica(ctx, routes, node, target, &stale, response)
		if err == nil && response.Status == protocol.StatusOK {
			return nil
		}
	}

	started := time.Now()
	if err := r.SendByKey(ctx, name, request, response); err != nil || response.Status != protocol.StatusOK {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// Followers learn of a commit late, so a position that is renewed too often would never be reached.
	_, wasRecent := r.freshPosition(part, time.Since(started)+maxAge/2)
	if request.PartitionCount == target.Count && !wasRecent {
		// A PrimaryOnly table acknowledges writes beyond the committed position. ReadIndex covers them.
		position := response.Position
		position.Index = max(position.Index, response.ReadIndex)
		r.fresh.Store(part, freshness{position: position, at: started})
	}
	return nil
}
