package state

// This file calls the application's functions that convert values.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

var errNoSplit = errors.New("StateOptions.Split is nil")

// snapshot returns a checkpoint with the content of a shard, or nil if it has none.
func (s *Store[T]) snapshot(ctx context.Context, sh *shard[T]) (*checkpoint, error) {
	sh.mu.RLock()
	defer sh.mu.RUnlock()
	if !sh.hasValue {
		return sh.saved, nil
	}
	return s.save(ctx, sh.value, sh.summary)
}

func (s *Store[T]) save(ctx context.Context, value T, of summary) (*checkpoint, error) {
	w := &pieceWriter{ctx: ctx, maxBytes: s.options.MaxBytes}
	err := guard.Isolate(func() error { return s.options.Save(value, w) })
	if err = cmp.Or(err, w.err); err != nil { // Save may have ignored an error.
		return nil, fmt.Errorf("state %q: Save: %w", s.name, err)
	}
	return &checkpoint{summary: of, pieces: w.pieces}, nil
}

// verify returns an error unless this build can load a checkpoint, save the value, and load that again.
func (s *Store[T]) verify(ctx context.Context, c *checkpoint, index, partitions int) error {
	value, err := s.load(c, index, partitions)
	if err != nil {
		return err
	}
	if c, err = s.save(ctx, value, summary{version: version{epoch: 1}, partitions: partitions}); err != nil {
		return err
	}
	if _, err := s.load(c, index, partitions); err != nil {
		return fmt.Errorf("it cannot read what its Save has written: %w", err)
	}
	return nil
}

// load returns the value of a partition from a checkpoint, which may be older than one or more splits. If the
// checkpoint is not real, it returns a new value.
func (s *Store[T]) load(c *checkpoint, index, partitions int) (value T, err error) {
	if !c.version.isReal() {
		if err := guard.Run(func() { value = s.options.New() }); err != nil {
			return value, fmt.Errorf("state %q: New: %w", s.name, err)
		}
		return value, nil
	}
	pieces := net.Buffers(slices.Clone(c.pieces))
	err = guard.Isolate(func() (err error) {
		value, err = s.options.Load(&pieces)
		return err
	})
	if err != nil {
		return value, fmt.Errorf("state %q: Load: %w", s.name, err)
	}
	for count := c.partitions; count < partitions && err == nil; count *= 2 {
		locator := hold.Locator(s.config.Ownership.Topology(), 2*count)
		var moved T
		if moved, err = s.divide(value, index%count+count, locator.Locate); index%(2*count) >= count {
			value = moved
		}
	}
	return value, err
}

// divide removes the keys of a new partition from value, and returns them.
func (s *Store[T]) divide(value T, into int, locate func(key string) int) (moved T, err error) {
	err = errNoSplit
	if s.options.Split != nil {
		err = guard.Run(func() { moved = s.options.Split(value, func(key string) bool { return locate(key) == into }) })
	}
	if err != nil {
		return moved, fmt.Errorf("state %q: Split: %w", s.name, err)
	}
	return moved, nil
}

// Split is the hook for OnSplit. It never fails, because an error would stop every node, and so lose every copy. If
// the application cannot divide a value, both partitions keep a checkpoint of it, and wait for a build that can.
func (s *Store[T]) Split(ctx context.Context, fromIndex, intoIndex int, locate func(key string) int) error {
	from, into := s.shard(fromIndex), s.shard(intoIndex)
	from.mu.Lock()
	defer from.mu.Unlock()
	into.mu.Lock()
	defer into.mu.Unlock()
	into.noteUnsaved(from.newestUnsaved())
	if !from.hasValue {
		into.setCheckpoint(from.saved)
		return nil
	}
	whole, saveErr := s.save(ctx, from.value, from.summary)
	if from.isOpen {
		moved, err := s.divide(from.value, intoIndex, locate)
		if err == nil {
			from.partitions *= 2
			from.version.changes++
			into.setValue(moved, from.summary, true)
			into.expectedBytes.Store(from.expectedBytes.Load())
			into.paused.Store(new(make(chan struct{})))
			return nil
		}
		s.config.Logger.Error("a state cannot be split", "partition", fromIndex, "error", errors.Join(err, saveErr))
	}
	if saveErr != nil { // Both partitions continue from the checkpoint of a follower.
		into.noteUnsaved(from.noteUnsaved(from.version))
	}
	from.setCheckpoint(whole)
	into.setCheckpoint(whole)
	return nil
}

// pieceWriter collects the output of Save, without ever copying a large part of it.
type pieceWriter struct {
	ctx      context.Context
	maxBytes int64

	pieces  [][]byte
	written int64
	err     error
}

func (w *pieceWriter) Write(b []byte) (int, error) {
	if w.written += int64(len(b)); w.written > w.maxBytes {
		w.err = fmt.Errorf("the saved form exceeds %d bytes: raise StateOptions.MaxBytes, or split the partitions",
			w.maxBytes)
	}
	if w.err == nil {
		w.err = w.ctx.Err()
	}
	if w.err != nil {
		return 0, w.err
	}
	for rest := b; len(rest) > 0; {
		if len(w.pieces) == 0 {
			w.pieces = append(w.pieces, nil) // Most states are small, so the first piece grows.
		} else if len(w.pieces[len(w.pieces)-1]) == exchange.PieceBytes {
			w.pieces = append(w.pieces, make([]byte, 0, exchange.PieceBytes))
		}
		last := &w.pieces[len(w.pieces)-1]
		n := min(len(rest), exchange.PieceBytes-len(*last))
		*last, rest = append(*last, rest[:n]...), rest[n:]
	}
	return len(b), nil
}
