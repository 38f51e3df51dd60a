package report

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
)

const (
	// maxPositionReads limits the concurrent calls of OnPosition, each of which may need a database connection.
	maxPositionReads = 16
	// positionBatchDelay is how long a result of OnPosition waits for slower calls. The next report repeats those.
	positionBatchDelay = 250 * time.Millisecond
)

// Positions provides the positions of the tables or of the application's data. A program cannot have both, because
// each could be newest on another replica. It is safe for concurrent use.
type Positions struct {
	Callback atomic.Pointer[func(partition int) (epoch, sequence uint64)]
	// These fields are set before the node joins, if the program declares tables.
	Tables        attach.Replicas
	DurableTables bool
}

// IsSet reports whether the node reports positions.
func (s *Positions) IsSet() bool {
	return s.DurableTables || (s.Tables == nil && s.Callback.Load() != nil)
}

// IsRequested reports whether the node reports positions, and t waits for one.
func (s *Positions) IsRequested(t *topology.Topology, nodeID string) bool {
	return s.IsSet() && slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.NeedsPosition(nodeID)
	})
}

// Read returns the result of Callback, which must be set. If ctx is done first, the call continues in the background.
func (s *Positions) Read(ctx context.Context, partition int) (topology.Position, error) {
	position, done := topology.Position{Known: true}, make(chan error, 1)
	var running sync.WaitGroup // never waited for, because the callback may outlive this call
	running.Go(func() {
		done <- guard.Run(func() { position.Epoch, position.Sequence = (*s.Callback.Load())(partition) })
	})
	select {
	case err := <-done:
		return position, err
	case <-ctx.Done():
		return topology.Position{}, fmt.Errorf("OnPosition has not returned in time: %w", ctx.Err())
	}
}

// collect returns the positions that t requests from the node, by partition index. It requires IsSet. It omits the
// partitions whose position it cannot read, and returns the last such fault.
func (s *Positions) collect(
	ctx context.Context, t *topology.Topology, nodeID string,
) (_ map[int]fsm.PositionReport, fault error) {
	tablesCtx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout) // Callback may take longer.
	defer cancel()
	ctx, endRound := context.WithCancel(ctx)
	defer endRound()
	var reads sync.WaitGroup
	var mu sync.Mutex // guards reports and fault
	reports, slots := make(map[int]fsm.PositionReport), make(chan struct{}, maxPositionReads)
	start := time.Now()
	for i, p := range t.Partitions {
		if !p.NeedsPosition(nodeID) || ctx.Err() != nil {
			continue
		}
		slots <- struct{}{}
		reads.Go(func() {
			defer func() { <-slots }()
			position := fsm.PositionReport{Epoch: p.Epoch}
			var err error
			if s.Tables != nil {
				position.Last, position.Committed, err = s.Tables.Position(tablesCtx, i, t.Version)
			} else if position.Last, err = s.Read(ctx, i); err == nil {
				time.AfterFunc(positionBatchDelay, endRound)
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				reports[i] = position
			} else if ctx.Err() == nil || time.Since(start) > time.Second { // Cutting a call short is no fault.
				fault = err
			}
		})
	}
	reads.Wait()
	return reports, fault
}

// ReportPositions proposes the log positions that t requests from this node. It stops waiting for OnPosition when the
// cluster does, so that a call that hangs affects neither later reports nor a registration.
func (r *Reporter) ReportPositions(ctx context.Context, t *topology.Topology) {
	requestCtx, endRequest := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer endRequest()
		_ = r.Ownership.WaitUntil(requestCtx, func() (bool, error) {
			return !r.Positions.IsRequested(r.Ownership.Topology(), r.Self.ID), nil
		})
	})
	reports, err := r.Positions.collect(requestCtx, t, r.Self.ID)
	endRequest()
	watcher.Wait()
	if err != nil && ctx.Err() == nil {
		r.Logger.Error("reading the position of a replica failed; retrying", "error", err)
	}
	if len(reports) == 0 {
		wakeup.Sleep(ctx, membership.RetryInterval)
		return
	}
	r.logUnmatchedWrites(t, reports)
	ctx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout)
	defer cancel()
	result, err := r.Proposer.Propose(ctx, fsm.ReportPositions{
		Node: r.Self.ID, Incarnation: r.Self.Incarnation, Reports: reports,
	})
	if err == nil && result.Changed() {
		err = r.Ownership.WaitVersion(ctx, result.Index)
	}
	if err != nil || !result.Changed() {
		// Either t is stale or there is no leader. Pause so that the caller does not spin.
		wakeup.Sleep(ctx, propose.RetryInterval)
	}
}

// logUnmatchedWrites warns if this node has missed elections, and is ahead of their winners. For tables, the cluster
// records a loss only if the writes are known to be committed. The others were usually in flight.
func (r *Reporter) logUnmatchedWrites(t *topology.Topology, reports map[int]fsm.PositionReport) {
	for _, i := range slices.Sorted(maps.Keys(reports)) {
		p := t.Partitions[i]
		if absentee := p.Absentee(r.Self.ID); absentee != nil && absentee.IsAhead(reports[i].Last) {
			r.Logger.Warn("a partition has resumed without this node's last writes; they were in flight, "+
				"unless the other node's disk has lost them", "partition", p.ID, "position", reports[i].Last.String(),
				"resumed_at", absentee.Resumed.String(), "other_node", absentee.Trusted)
		}
	}
}
