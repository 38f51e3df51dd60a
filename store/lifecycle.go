package store

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// probeInterval is how often a node reads the bookmark, and advances it under load.
	probeInterval = 500 * time.Millisecond
	// probeTimeout is how long a database may take for its bookmark.
	probeTimeout = 5 * time.Second
	// closeTimeout limits the wait for Apply and the bookmark at a clean stop. The next start then copies.
	closeTimeout = 2 * time.Second
)

// attachment implements attach.Store, whose methods are not part of the API of a Store.
type attachment struct{ *Store }

// Open implements attach.Store.
func (a attachment) Open(start attach.StoreStart) (attach.StoreProof, error) {
	if err := a.open(start); err != nil {
		return attach.StoreProof{}, fmt.Errorf("clusterkit: open the store: %w", err)
	}
	return attach.StoreProof{IsChecked: start.IsVolatile || a.hasOwnBookmark(), Incarnation: a.predecessor}, nil
}

func (s *Store) open(start attach.StoreStart) error {
	if !s.hasOwnBookmark() && !start.IsVolatile && !s.isInDataDir {
		return errNoBookmark
	}
	s.admission.start = start
	if err := os.MkdirAll(s.tempDir, 0o700); err != nil {
		return err
	}
	handlers := map[string]streamHandler{
		changesProtocol: s.receiveChanges,
		copyProtocol:    s.serveCopy,
		compareProtocol: repairer{s}.serveComparison,
		witnessProtocol: courier{s}.serveWitness,
		promoteProtocol: inquirer{s}.servePromotion,
		backupProtocol:  s.servePrimaryCall,

		progressProtocol: resolver{s}.serveProgress,
	}
	for protocol, handle := range handlers {
		listener, err := s.host.ListenStream(protocol) // The node closes it.
		if err != nil {
			return err
		}
		s.servers = append(s.servers, func() { s.serve(listener, handle) })
	}

	if err := s.trackBookmark(start); err != nil {
		return err
	}
	if start.ClusterID != "" || start.IsVolatile {
		return s.takeDatabase(start.ClusterID)
	}
	_, err := admitter{s}.readBookmark(s.lifetime) // Admit does the rest.
	return err
}

// hasOwnBookmark reports whether the store notices if the data of the backend is replaced.
func (s *Store) hasOwnBookmark() bool {
	_, ok := s.backend.(Bookmarker)
	return ok
}

// trackBookmark sets s.bookmarks, except for a volatile store without a bookmark.
func (s *Store) trackBookmark(start attach.StoreStart) error {
	path := filepath.Join(s.host.DataDir(), recordFile)
	if start.IsVolatile {
		// A later build must not compare the database with a bookmark that this one has not advanced.
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		path = ""
	}
	backend, _ := s.backend.(Bookmarker)
	switch inDir, err := openDirBookmark(s.host.DataDir(), backend == nil && !start.IsVolatile); {
	case err != nil:
		return err
	case inDir != nil:
		backend = inDir
	case backend == nil:
		return nil
	}
	s.bookmarks = &bookmarkTracker{
		backend: backend, path: path, start: start.Count, recordLoss: start.RecordLoss,
		logger: s.logger, calls: s.calls, witness: s.witness, stateForCrash: s.stateForCrash,
		clusterID:      func() string { return s.ownership.Topology().ClusterID },
		clusterVersion: func() int { return s.ownership.Topology().ClusterVersion },
		writing:        make(chan struct{}, 1), foreign: make(chan struct{}, 1), saved: make(map[int]savedProgress),
	}
	return nil
}

// takeDatabase makes the database that of a cluster's node, and lets Run begin.
func (s *Store) takeDatabase(clusterID string) error {
	if s.bookmarks == nil {
		close(s.admission.done)
		return nil
	}
	s.bookmarks.owner = clusterID
	err := s.within(s.lifetime, 2*probeTimeout, func(ctx context.Context) error {
		var state savedState
		err := s.bookmarks.whileWriting(ctx, func() (err error) {
			state, err = s.bookmarks.open(ctx, s.ownership.StoreGeneration())
			return err
		})
		if err != nil {
			return err
		}
		if s.hasOwnBookmark() {
			s.inherit(state)
		}
		return s.bookmarks.advance(ctx)
	})
	switch {
	case errors.Is(err, errForeignDatabase):
		return err
	case fsutil.IsDiskFull(err):
		return fmt.Errorf("%w; free some space, and start the node again", err)
	case err != nil:
		return fmt.Errorf("%w; start the database before the node", err)
	}
	close(s.admission.done)
	return nil
}

// inherit takes over the state that the last process has left.
func (s *Store) inherit(state savedState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLostProgressLocked()
	s.predecessor = state.Incarnation
	if state.Generation != s.generation { // The program has reported a loss of data since.
		return
	}
	for index, saved := range state.Replicas {
		p := s.partitionLocked(index)
		p.progress = progress{isKnown: true, complete: saved.Complete, newest: saved.Newest, unsureIn: saved.UnsureIn}
		p.isAssumed = false
	}
	s.failedKeys = state.FailedKeys
	if len(state.Replicas) > 0 { // Otherwise another process may have split the partitions since.
		s.history.inherit(state.Tail, state.TailChecksum)
	}
}

// stateForCrash returns what the next process may rely on if this one crashes.
func (s *Store) stateForCrash() savedState { return s.stateWith((*partition).progressAfterCrash) }

// stateWith returns a state for the next process, with the progress that progressOf gives each replica.
func (s *Store) stateWith(progressOf func(*partition) progress) savedState {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLostProgressLocked()
	state := savedState{Incarnation: s.predecessor, Generation: s.generation, Replicas: make(map[int]savedProgress)}
	if s.isRegisteredIn(s.ownership.Topology()) {
		state.Incarnation = s.host.Incarnation()
	}
	state.FailedKeys = s.failedKeysLocked()
	for index, p := range s.partitions {
		if have := progressOf(p); have.isKnown {
			state.Replicas[index] = savedProgress{Complete: have.complete, Newest: have.newest, UnsureIn: have.unsureIn}
		}
	}
	return state
}

// isRegisteredIn reports whether t lists this process, and knows of every loss of its data.
func (s *Store) isRegisteredIn(t *topology.Topology) bool {
	self := t.Node(s.host.ID())
	return self != nil && self.Incarnation == s.host.Incarnation() &&
		self.StoreGeneration >= s.ownership.StoreGeneration()
}

// awaitRegistration fails only if the node stops.
func (s *Store) awaitRegistration() error {
	return s.ownership.WaitUntil(s.lifetime, func() (bool, error) {
		return s.isRegisteredIn(s.ownership.Topology()), nil
	})
}

// within calls f, and returns after a timeout even if f ignores its context.
func (s *Store) within(ctx context.Context, timeout time.Duration, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	done := make(chan error, 1)
	s.goroutines.Go(func() { done <- f(ctx) })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("the backend has not responded within %v: %w", timeout, ctx.Err())
	}
}

// Run implements attach.Store.
func (a attachment) Run(ctx context.Context) error {
	defer a.endApplies()
	defer a.endLifetime()
	if !admitter(a).awaitAdmission(ctx) {
		return nil
	}
	a.goroutines.Go(a.applyQueue)
	a.goroutines.Go(repeater(a).repeatFailedChanges)
	a.goroutines.Go(repairer(a).repairFollowers)
	a.goroutines.Go(inquirer(a).askWitnesses)
	a.goroutines.Go(sweeper(a).dropStrays)
	for _, serve := range a.servers {
		a.goroutines.Go(serve)
	}
	var foreign <-chan struct{}
	if a.bookmarks != nil {
		foreign = a.bookmarks.foreign
		a.goroutines.Go(a.probeDatabase)
		a.goroutines.Go(a.advanceBookmark)
		a.goroutines.Go(a.checkReads)
		a.goroutines.Go(courier(a).tellWitnesses)
		a.goroutines.Go(courier(a).saveHeard)
		if former := a.bookmarks.formerCluster; former != "" {
			a.goroutines.Go(func() { sweeper(a).dropLeftovers(former) })
		}
	}
	select {
	case <-foreign:
		return fmt.Errorf("clusterkit: the store's database was replaced: %w", errForeignDatabase)
	case <-ctx.Done():
	}
	a.endLifetime()
	if !errors.Is(context.Cause(ctx), clusterkit.ErrStopped) {
		return nil
	}
	if err := a.within(a.applyCtx, closeTimeout, a.close); err != nil {
		a.logger.Warn("the store has not stopped cleanly, so the next start copies its partitions", "error", err)
	}
	return nil
}

// close waits for the calls that change the backend, and saves the progress of the replicas.
func (s *Store) close(ctx context.Context) error {
	for index := range s.ownership.Topology().Partitions {
		if err := s.await(ctx, index, (*partition).isIdle); err != nil {
			return err
		}
	}
	if s.bookmarks == nil {
		return nil
	}
	state := s.stateWith((*partition).progressForReturn)
	state.HasStopped = s.ownStamp() != stamp{} // Otherwise the next process must still wait for a witness.
	if s.hasOwnBookmark() {
		s.mu.Lock()
		state.Tail = s.history.tail()
		s.mu.Unlock()
		state.TailChecksum = crc32.ChecksumIEEE(state.Tail)
	}
	return s.bookmarks.close(ctx, state)
}

// streamHandler serves one connection until it fails or ctx is done.
type streamHandler func(ctx context.Context, conn net.Conn) error

func (s *Store) serve(listener net.Listener, handle streamHandler) {
	defer context.AfterFunc(s.lifetime, func() { _ = listener.Close() })()
	for {
		conn, err := listener.Accept()
		if err != nil {
			return // It fails only when it is closed.
		}
		s.goroutines.Go(func() {
			ctx, cancel := context.WithCancel(s.lifetime)
			defer cancel()
			context.AfterFunc(ctx, func() { _ = conn.Close() })
			_ = handle(ctx, conn) // The other node reports the failure.
		})
	}
}

// advanceBookmark keeps dumps from passing for the database, until the node stops.
func (s *Store) advanceBookmark() {
	var err error
	for ; wakeup.Wait(s.lifetime, s.changed); wakeup.Sleep(s.lifetime, probeInterval) {
		wasFailing := err != nil
		// Its context must outlast the node's, or a stop could leave a swap in flight after the last one.
		if err = s.bookmarks.advance(s.applyCtx); err == nil {
			continue
		}
		wakeup.Signal(s.changed)
		if !wasFailing && !errors.Is(err, errDataReplaced) && s.lifetime.Err() == nil {
			s.logger.Warn("cannot advance the store's bookmark; retrying", "error", err)
		}
	}
}

// probeDatabase tells the cluster when the database stops or returns, and notices if it was emptied.
func (s *Store) probeDatabase() {
	hasReported := false
	for wakeup.Sleep(s.lifetime, probeInterval) {
		done := make(chan error, 1)
		s.goroutines.Go(func() { done <- s.bookmarks.verify(s.lifetime) })
		for isRunning := true; isRunning; {
			var err error
			select {
			case err = <-done:
				isRunning = false
			case <-time.After(probeTimeout):
				if s.calls.wasActiveSince(time.Now().Add(-probeTimeout)) {
					continue // The database is busy, for example because copies use all its connections.
				}
				err = fmt.Errorf("store method Bookmark: no response within %v", probeTimeout)
			case <-s.lifetime.Done():
				return
			}
			hasReported = s.reportProbe(err, hasReported)
		}
	}
}

// reportProbe makes the node's impairment agree with the result of a probe. It withdraws only its own report, and
// returns whether that may be in force.
func (s *Store) reportProbe(err error, hasReported bool) bool {
	isDown := err != nil && !errors.Is(err, errDataReplaced) && s.lifetime.Err() == nil
	switch {
	case isDown && !s.isReportedDown():
		if !hasReported {
			s.logger.Error("the store's database is down", "error", err)
		}
		_ = s.node.ReportImpairment(s.lifetime, clusterkit.ImpairmentStoreDown) // The next probe tries again.
		return true
	case !isDown && hasReported && s.isReportedDown():
		s.logger.Info("the store's database is back")
		return s.node.ReportImpairment(s.lifetime, clusterkit.ImpairmentNone) != nil
	}
	return hasReported
}

func (s *Store) isReportedDown() bool {
	self := s.ownership.Topology().Node(s.host.ID())
	return self != nil && self.Impairment == clusterkit.ImpairmentStoreDown
}

// Problems implements attach.Store.
func (a attachment) Problems() []topology.ServiceProblem {
	return problemsOf(a.calls.faults(time.Now()), a.ownership.Topology(), a.host.ID())
}
