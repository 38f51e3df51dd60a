package router

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// ReadCached reads a key from the row cache of the router's node, without a request. It waits for no disk and no other
// node. A positive maxAge is as in SendStale, and valueLimit is as in protocol.Request. The caller must not modify the
// value.
//
// If it reports false, the caller must send a request. Only a request can fail, be traced, or apply a client's role.
func (r *Router) ReadCached(
	ctx context.Context, key protocol.Key, maxAge time.Duration, valueLimit int,
) (protocol.Record, bool) {
	if r.readCached == nil || len(key.Name) > protocol.MaxKeyBytes || valueLimit < 0 {
		return protocol.Record{}, false
	}
	routes := r.cluster.Routes()
	if routes == nil || ctx.Err() != nil || access.FromContext(ctx) != nil || r.tracer.IsSampled(ctx) {
		return protocol.Record{}, false
	}
	target := ShardOf(routes, key.Name)
	read := protocol.CachedRead{
		Key: key, Partition: target.Partition, PartitionCount: target.Count, TopologyVersion: routes.Version(),
		ValueLimit: valueLimit,
	}
	if maxAge > 0 {
		read.After, read.Stale = r.freshPosition(tableShard{table: key.Table, Shard: target}, maxAge)
		if !read.Stale {
			return protocol.Record{}, false
		}
	} else if primary, _ := routes.Primary(target.Partition); primary != r.localNode {
		return protocol.Record{}, false
	}
	return r.readCached(read)
}
