package inflight

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// Writes are the writes under way on one node. The zero value has none. Its
// methods may be called concurrently.
type Writes struct {
	mu      sync.Mutex
	last    uint64
	turns   map[string]*turn
	running map[int]map[*Write]struct{} // by partition
}

// turn lets the writes of one key take turns, in the order in which they came.
type turn struct {
	taken  chan struct{} // cap 1
	wanted int           // writes that have it or wait for it
}

// Write is one write under way.
type Write struct {
	// Sequence is higher than that of every write that began before.
	Sequence uint64

	partition int
	key       string
	cancel    context.CancelCauseFunc
	done      chan struct{}
	abandoned bool
}

// Begin waits until no other write of the key is under way, and begins one. Its
// context ends with ctx, and when the write is cancelled. The caller calls End.
func (s *Writes) Begin(ctx context.Context, partition int, key string) (context.Context, *Write, error) {
	s.mu.Lock()
	if s.turns == nil {
		s.turns, s.running = make(map[string]*turn), make(map[int]map[*Write]struct{})
	}
	t := s.turns[key]
	if t == nil {
		t = &turn{taken: make(chan struct{}, 1)}
		s.turns[key] = t
	}
	t.wanted++
	s.mu.Unlock()
	select {
	case t.taken <- struct{}{}:
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		s.leave(key, t)
		return nil, nil, ctx.Err()
	}
	w := &Write{partition: partition, key: key, done: make(chan struct{})}
	ctx, w.cancel = context.WithCancelCause(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	w.Sequence = s.last
	if s.running[partition] == nil {
		s.running[partition] = make(map[*Write]struct{})
	}
	s.running[partition][w] = struct{}{}
	return ctx, w, nil
}

// leave forgets a turn that nobody wants any more. The caller holds mu.
func (s *Writes) leave(key string, t *turn) {
	if t.wanted--; t.wanted == 0 {
		delete(s.turns, key)
	}
}

// End ends a write, and reports whether everybody who had to has waited for it:
// false after GiveUp.
func (s *Writes) End(w *Write) bool {
	w.cancel(nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.running[w.partition], w)
	if len(s.running[w.partition]) == 0 {
		delete(s.running, w.partition)
	}
	t := s.turns[w.key]
	<-t.taken
	s.leave(w.key, t)
	close(w.done)
	return !w.abandoned
}

// Wait returns nil when every write of the partition has ended that was under
// way when it was called, or the error of ctx.
func (s *Writes) Wait(ctx context.Context, partition int) error {
	s.mu.Lock()
	under := slices.Collect(maps.Keys(s.running[partition]))
	s.mu.Unlock()
	for _, w := range under {
		select {
		case <-w.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// GiveUp stops waiting for the writes of the partition that are under way: it cancels them with
// the cause, and their End returns false. It returns how many they are.
func (s *Writes) GiveUp(partition int, cause error) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.running[partition] {
		w.abandoned = true
		w.cancel(cause)
	}
	return len(s.running[partition])
}

// Cancel ends the contexts of the writes of those partitions that lost says
// so of. They go on until End.
func (s *Writes) Cancel(cause error, lost func(partition int) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, writes := range s.running {
		if !lost(i) {
			continue
		}
		for w := range writes {
			w.cancel(cause)
		}
	}
}
