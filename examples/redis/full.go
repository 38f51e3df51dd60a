package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

const checkInterval = 100 * time.Millisecond

var errFull = errors.New("its Redis has reached maxmemory: delete keys, or raise the limit")

// isFull reports whether Redis has reached maxmemory.
func (b *backend) isFull(ctx context.Context) (bool, error) {
	return b.call(ctx, "full", nil).Bool()
}

// checkRoom fails if a server of the partition is full.
func (s *service) checkRoom(ctx context.Context, partition int) error {
	var errs []error
	for _, node := range s.ck.GetNodes(s.ck.Snapshot().Partitions[partition]) {
		full := node.Impairment == clusterkit.ImpairmentDiskFull
		if node.ID == s.redis.nodeID {
			full, _ = s.redis.isFull(ctx) // If Redis is down, the write says so.
		}
		if full {
			errs = append(errs, fmt.Errorf("%s: %w", node.ID, errFull))
		}
	}
	return errors.Join(errs...)
}

// reportFull tells the other nodes whether this node's server is full, until ctx is done.
func (s *service) reportFull(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(checkInterval) {
		full, err := s.redis.isFull(ctx)
		topology := s.ck.Snapshot()
		self := topology.Node(s.redis.nodeID)
		if err != nil || self == nil || self.Impairment == clusterkit.ImpairmentStoreDown {
			continue // Package store reports a server that is down, and its return.
		}
		want := clusterkit.ImpairmentNone
		if full && !slices.ContainsFunc(topology.Partitions, s.needsCopy) { // A node reported as full gets no copies.
			want = clusterkit.ImpairmentDiskFull
		}
		if self.Impairment != want {
			_ = s.ck.ReportImpairment(ctx, want) // The next round tries again.
		}
	}
}

// needsCopy reports whether this node's replica must catch up, which may bring the deletes that make room.
func (s *service) needsCopy(p *clusterkit.Partition) bool {
	own := p.Replica(s.redis.nodeID)
	return own != nil && (own.State == clusterkit.ReplicaOut || own.State == clusterkit.ReplicaLearner)
}
