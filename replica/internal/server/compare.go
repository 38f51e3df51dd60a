package server

import (
	"context"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
)

// Compare runs a comparison, and waits for its result. It sets c.Context. An error means that ctx is done or the
// server has stopped. The caller must not use c after an error.
func (s *Server) Compare(ctx context.Context, c *compare.Comparison) error {
	done := make(chan struct{})
	c.Context = done
	s.Inspect(func(e *engine.Engine) { e.Replication.Compare(c) })
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-s.ctx.Done():
		return context.Cause(s.ctx)
	}
}

// dispatchComparisons starts checksums and completes comparisons. The caller holds the mutex, so writeStorage cannot
// start another batch before the iterators are open.
func (s *Server) dispatchComparisons(effects *engine.Effects) {
	if s.stopped {
		return // No goroutine would close the iterators.
	}
	for _, checksum := range effects.Checksums {
		checksum.Open(s.storage)
		s.spawn(func() { s.runChecksum(checksum) })
	}
	for _, comparison := range effects.Compared {
		close(comparison.Context.(chan struct{}))
	}
}

func (s *Server) runChecksum(checksum *compare.Checksum) {
	if err := checksum.Run(); err != nil {
		// Storage reports its damage and its failure by itself.
		s.logger.Debug("computing a checksum failed", "error", err)
	}
	s.Inspect(func(e *engine.Engine) { e.Replication.ChecksumDone(checksum) })
}
