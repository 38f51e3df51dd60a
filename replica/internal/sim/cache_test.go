package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// randomCacheBytes returns no cache, one that evicts all the time, or one that has room for all keys.
func (s *simulation) randomCacheBytes() int64 { return pick[int64](s, 0, 1<<10, 8<<10, 1<<20, 1<<20) }

// checkCachedRead performs the read of a request directly, as a caller on the node does. A hit must satisfy the same
// checks as a response. The method runs just before the request is submitted.
func (s *simulation) checkCachedRead(p *process, submitted *exchange) {
	request := &submitted.Request
	isStale := request.Op == protocol.OpGetStale
	if (request.Op != protocol.OpGet && !isStale) || len(request.Keys) == 0 || submitted.misrouted {
		return
	}
	record, hit := p.engine.Tables.ReadCached(&protocol.CachedRead{
		Key: request.Keys[0], Partition: request.Partition, PartitionCount: request.PartitionCount,
		TopologyVersion: p.view.Version, Stale: isStale, After: request.After, PrimaryOnly: submitted.PrimaryOnly,
	}, func() (_, _ time.Duration) { return s.now - p.booted, p.wallTime() })
	if !hit {
		return
	}
	s.cacheHits++
	x := *submitted
	x.Request.Keys = request.Keys[:1]
	x.Response.Records = []protocol.Record{record}
	x.Response.Epoch = p.view.Partitions[request.Partition].Epoch
	s.checkNoPassedDeadline(&x)
	if isStale {
		s.checkStaleRead(&x)
		return
	}
	if !p.isServing(request.Partition, x.Response.Epoch) {
		s.failf("%v is served from the cache without a lease", &x)
	}
	s.linearize(&x, func(e *entry) bool { return s.recordsMatch(&x, e) })
}

func TestHistories_ReadTheCache(t *testing.T) {
	hits, manyKeyHits := 0, 0
	runHistories(t, 10, func(s *simulation) {
		s.randomHistory()
		hits += s.cacheHits
		manyKeyHits += s.manyKeyHits
	})
	if hits < 100 || manyKeyHits < 10 {
		t.Errorf("ten histories have %d cached reads of one key and %d of many, want 100 and 10", hits, manyKeyHits)
	}
}
