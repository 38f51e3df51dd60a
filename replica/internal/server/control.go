package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

const (
	// proposalTimeout limits one request to the Raft leader.
	proposalTimeout = 2 * time.Second
	// drainAttemptTimeout is how long a draining partition holds one of the node's hook workers at a time.
	drainAttemptTimeout = time.Second
	// minCommitPoll and maxCommitPoll bound the backoff with which WaitServing checks the writes in flight.
	minCommitPoll = 200 * time.Microsecond
	maxCommitPoll = 20 * time.Millisecond
	// proposalInterval is the pause after a report of an impairment or a reservation of revisions.
	proposalInterval = 100 * time.Millisecond
)

func (s *Server) hasLease(partition int, epoch uint64) bool {
	t := s.config.Host.Topology()
	return partition < len(t.Partitions) && t.Partitions[partition].Epoch == epoch &&
		s.config.Host.IsPrimary(t.Partitions[partition])
}

// Position implements attach.Replicas.
func (s *Server) Position(
	ctx context.Context, partition int, version uint64,
) (last, committed topology.Position, err error) {
	if !s.tablesEnabled() {
		return reportedPosition(replog.Position{}), topology.Position{}, nil
	}
	err = s.await(ctx, func() bool {
		last = reportedPosition(s.engine.Replication.Position(partition))
		committed = reportedPosition(s.engine.Replication.Committed(partition))
		t := s.engine.Replication.PositionsTopology()
		return t != nil && t.Version >= version
	})
	return last, committed, err
}

func reportedPosition(p replog.Position) topology.Position {
	return topology.Position{Known: true, Epoch: p.Epoch, Sequence: p.Index}
}

// followTopology passes each new topology to the engine. It starts when the cluster has registered this
// process and every node declares tables. Before that, the tables are empty on all nodes.
func (s *Server) followTopology() {
	node := s.config.Host
	following := false
	for version := uint64(0); node.WaitVersion(s.ctx, version+1) == nil; {
		t := node.Topology()
		version = t.Version
		if !following {
			self := t.Node(s.config.Host.ID())
			if self == nil || self.Incarnation != node.Incarnation() || t.NodeWithoutTables() != nil {
				continue
			}
			if err := s.enable(); err != nil {
				s.fail(err)
				return
			}
			following = true
		}
		if err := s.setTopology(t); err != nil {
			s.fail(err)
			return
		}
	}
}

func (s *Server) enable() error {
	if s.config.Options.Volatile {
		return nil
	}
	if err := writeMarker(s.config.Options.DataDir); err != nil {
		return fmt.Errorf("record that the cluster uses tables: %w", err)
	}
	return nil
}

func (s *Server) setTopology(t *topology.Topology) error {
	s.lock()
	defer s.unlock()
	if s.stopped {
		return errStopped
	}
	s.topology = t
	s.closeStaleLinks()
	return s.engine.SetTopology(t)
}

// tablesEnabled reports whether every node declares tables. Until then there is no table data. Learners start
// a new session when the last node declares tables.
func (s *Server) tablesEnabled() bool {
	return s.config.Host.Topology().NodeWithoutTables() == nil
}

// Drain implements attach.Replicas.
func (s *Server) Drain(ctx context.Context, partition int, version uint64) error {
	if !s.tablesEnabled() {
		return nil
	}
	// After an error the node serves other partitions, and then calls Drain again.
	ctx, cancel := context.WithTimeout(ctx, drainAttemptTimeout)
	defer cancel()
	drained := func() bool {
		return s.engine.Replication.TopologyVersion() >= version && s.engine.Replication.Drained(partition)
	}
	if err := s.await(ctx, drained); err != nil {
		return fmt.Errorf("wait until the replicas have stored the writes in flight: %w", err)
	}
	return nil
}

// WaitServing implements attach.Replicas.
func (s *Server) WaitServing(ctx context.Context, partition int, version uint64) error {
	if !s.tablesEnabled() {
		return nil
	}
	var last replog.Position
	err := s.await(ctx, func() bool {
		last = s.engine.Replication.Position(partition)
		return s.engine.Replication.TopologyVersion() >= version && s.engine.Replication.IsOpen(partition)
	})
	if err != nil {
		return err
	}
	// A primary stays open through a loss of quorum, but may reach its followers seconds after it has a lease again.
	// This loop polls, because a signal for each commit would slow all writes.
	for attempt := 1; ; attempt++ {
		var committed replog.Position
		err := s.await(ctx, func() bool {
			committed = s.engine.Replication.Committed(partition)
			return s.engine.Replication.IsOpen(partition)
		})
		if err != nil || committed.Index >= last.Index {
			return err
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minCommitPoll, maxCommitPoll)) {
			return ctx.Err()
		}
	}
}

// FinishCopy lets a local learner replicate, because all hooks have succeeded for its session. It reports
// whether the primary will mark the learner as in-sync. Only the primary knows when it has caught up.
func (s *Server) FinishCopy(partition int, session uint64) bool {
	if !s.tablesEnabled() {
		return false
	}
	s.lock()
	defer s.unlock()
	if !s.stopped && s.copySessions[partition] != session {
		s.copySessions[partition] = session
		s.engine.Replication.CopyAllowed(partition)
	}
	return true
}

// mayCopy implements replication.Config.MayCopy. The caller holds the mutex.
func (s *Server) mayCopy(partition int, session uint64) bool {
	return s.copySessions[partition] == session
}

// checkLag calls the engine's CheckLag whenever lagTimer fires.
func (s *Server) checkLag() {
	for {
		select {
		case <-s.lagTimer.C:
			s.lock()
			s.engine.Replication.Lag().Check()
			s.unlock()
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *Server) changeMembership(change fsm.Command) {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.memberships, change)
	}()
	// The host sends all additions that are ready in one proposal, so only the other changes need a limit.
	if mark, ok := change.(fsm.MarkReplica); !ok || !mark.InSync {
		if !acquire(s.ctx, s.membershipSlots) {
			return
		}
		defer func() { <-s.membershipSlots }()
	}

	ctx, cancel := context.WithTimeout(s.ctx, proposalTimeout)
	defer cancel()
	err := s.config.Host.Operate(ctx, change)
	obsolete := errors.Is(err, topology.ErrNotPrimary) || errors.Is(err, topology.ErrConflict)
	if err != nil && !obsolete && s.ctx.Err() == nil {
		s.logger.Warn("changing the state of a replica failed", "command", change, "error", err)
	}
	if mark, ok := change.(fsm.MarkFallingBehind); ok && mark.FallingBehind && err == nil {
		s.logger.Warn("a copy is falling behind the writes; reduce the writes, or check the link, the free disk "+
			"space and NodeOptions.CatchUpBytes", "partition", mark.Partition, "node", mark.Node)
	}
}

// acquire takes a slot of a semaphore. It reports false if ctx is done first.
func acquire(ctx context.Context, slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// reportImpairments keeps this node's record in the topology equal to the engine's Impairment.
func (s *Server) reportImpairments() {
	var impairment topology.Impairment
	differs := func() bool {
		impairment = s.engine.Replication.Lag().Disk().Impairment()
		if s.topology == nil {
			return false
		}
		self := s.config.Host.Topology().Node(s.config.Host.ID())
		return self != nil && self.State == topology.NodeActive && self.Impairment != impairment &&
			self.Impairment != topology.ImpairmentStoreDown // Only the program knows when that ends.
	}
	for s.await(s.ctx, differs) == nil {
		ctx, cancel := context.WithTimeout(s.ctx, proposalTimeout)
		err := s.config.Host.ReportImpairment(ctx, impairment)
		cancel()
		if err != nil && s.ctx.Err() == nil {
			s.logger.Warn("reporting the state of the disk failed", "impairment", impairment, "error", err)
		}
		if !wakeup.Sleep(s.ctx, proposalInterval) {
			return
		}
	}
}

// reserveRevisions raises the cluster's revision offset before a local primary has used up its epoch's range.
func (s *Server) reserveRevisions() {
	var offset uint64
	isNeeded := func() bool {
		offset = s.engine.Tables.NeededRevisionOffset()
		return offset > 0
	}
	for s.await(s.ctx, isNeeded) == nil {
		ctx, cancel := context.WithTimeout(s.ctx, proposalTimeout)
		err := s.config.Host.Operate(ctx, fsm.RaiseOffsets{Revision: offset})
		cancel()
		if err != nil && s.ctx.Err() == nil {
			s.logger.Warn("reserving revisions failed", "error", err)
		}
		if !wakeup.Sleep(s.ctx, proposalInterval) {
			return
		}
	}
}
