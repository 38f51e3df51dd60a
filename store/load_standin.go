package store

import (
	"context"
	"io"
)

func (s *Store) loadPartition(ctx context.Context, index int, from io.Reader) error {
	s.setProgress(index, progress{})
	return s.calls.run(ctx, methodLoad, index, func(*call) error { return s.backend.Load(ctx, index, from) })
}
