package store

import (
	"context"
	"fmt"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Confirming the read of an update
//
// Suppose that a counter is at 41, and that its primary's database restarts empty. Until the next probe, an increment
// would read 0, and overwrite all replicas with 1. So Update reads the bookmark after the program has read its key.
// Updates that wait at the same time share one such check.

// readChecks has the check that the next updates wait for.
type readChecks struct {
	requested chan struct{} // wakes checkReads

	mu   sync.Mutex
	next *readCheck // has not begun; nil if no update waits
}

// readCheck is one read of the bookmark.
type readCheck struct {
	done chan struct{} // closed when err is set
	err  error
}

// confirmRead returns nil if what the caller has read from the backend was this node's data. Without a bookmark it
// cannot tell, and returns nil too.
func (s *Store) confirmRead(ctx context.Context) error {
	if !s.hasOwnBookmark() {
		return nil
	}
	s.reads.mu.Lock()
	if s.reads.next == nil {
		s.reads.next = &readCheck{done: make(chan struct{})}
		wakeup.Signal(s.reads.requested)
	}
	check := s.reads.next
	s.reads.mu.Unlock()

	select {
	case <-check.done:
	case <-s.lifetime.Done():
		return clusterkit.ErrStopped
	case <-ctx.Done():
		return ctx.Err()
	}
	err := check.err
	if err == nil && !s.isRegisteredIn(s.ownership.Topology()) { // A probe has come first, and replaced the bookmark.
		err = errDataReplaced
	}
	if err != nil {
		err = fmt.Errorf("cannot confirm what the update has read: %w; write again", err)
		return outcome.Wrap(clusterkit.ErrUnavailable, err)
	}
	return nil
}

// checkReads runs the checks of confirmRead, until the node stops.
func (s *Store) checkReads() {
	for wakeup.Wait(s.lifetime, s.reads.requested) {
		s.reads.mu.Lock()
		check := s.reads.next
		s.reads.next = nil
		s.reads.mu.Unlock()
		check.err = s.within(s.lifetime, probeTimeout, s.bookmarks.verify)
		close(check.done)
	}
}
