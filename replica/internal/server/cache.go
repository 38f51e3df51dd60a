package server

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// ReadCached calls tablestate.Evaluator.ReadCached on the caller's goroutine. It also returns the value of Now at the
// read.
func (s *Server) ReadCached(read *protocol.CachedRead) (_ protocol.Record, readAt time.Duration, ok bool) {
	readAt = s.lock()
	defer s.mu.Unlock() // The read has no effects.
	record, ok := s.engine.Tables.ReadCached(read)
	return record, readAt, ok && !s.stopped
}
