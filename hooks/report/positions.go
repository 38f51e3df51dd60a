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

// maxPositionReads limits the concurrent calls of OnPosition, each of which may need a database connection.
const maxPositionReads = 16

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

// reading is an attempt to read the position of one partition.
type reading struct {
	partition int
	report    fsm.PositionReport
	err       error
}

// read reads the position that t requests for partition i, once one of the slots is free. It requires IsSet.
func (s *Positions) read(ctx context.Context, t *topology.Topology, i int, slots chan struct{}) reading {
	tablesCtx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout) // Callback may take longer.
	defer cancel()
	slots <- struct{}{}
	defer func() { <-slots }()
	r := reading{partition: i, report: fsm.PositionReport{Epoch: t.Partitions[i].Epoch}, err: ctx.Err()}
	if r.err == nil && s.Tables != nil {
		r.report.Last, r.report.Committed, r.err = s.Tables.Position(tablesCtx, i, t.Version)
	} else if r.err == nil {
		r.report.Last, r.err = s.Read(ctx, i)
	}
	return r
}

// ReportPositions reads the log positions that the cluster requests from this node, and proposes each as soon as it
// can. It returns when no read is running. It stops waiting for a call of OnPosition only when the cluster does, so a
// slow call still counts, and one that hangs does not delay the other partitions.
func (r *Reporter) ReportPositions(ctx context.Context) {
	var reads sync.WaitGroup
	defer reads.Wait()
	running := make(map[int]context.CancelFunc) // by partition index
	results, slots := make(chan reading, len(r.Ownership.Topology().Partitions)), make(chan struct{}, maxPositionReads)
	for isFirst := true; isFirst || len(running) > 0; isFirst = false {
		t := r.Ownership.Topology()
		mayReport := ctx.Err() == nil && membership.IsRegistered(t, r.Self) // If not, the caller must register first.
		for i, p := range t.Partitions {
			if isRequested := mayReport && p.NeedsPosition(r.Self.ID); isRequested && running[i] == nil {
				readCtx, cancel := context.WithCancel(ctx)
				running[i] = cancel
				reads.Go(func() { results <- r.Positions.read(readCtx, t, i, slots) })
			} else if !isRequested && running[i] != nil {
				running[i]()
			}
		}
		select {
		case <-time.After(membership.RetryInterval): // The requests may have changed.
		case first := <-results:
			batch := []reading{first}
			for range len(results) {
				batch = append(batch, <-results)
			}
			r.proposePositions(ctx, batch, running)
		}
	}
}

// proposePositions removes a batch from running, proposes the readings that have succeeded, and logs the last error.
func (r *Reporter) proposePositions(ctx context.Context, batch []reading, running map[int]context.CancelFunc) {
	var fault error
	reports := make(map[int]fsm.PositionReport)
	for _, result := range batch {
		running[result.partition]()
		delete(running, result.partition)
		if result.err == nil {
			reports[result.partition] = result.report
		} else {
			fault = result.err
		}
	}
	if fault != nil && ctx.Err() == nil {
		r.Logger.Error("reading the position of a replica failed; retrying", "error", fault)
	}
	if len(reports) == 0 {
		wakeup.Sleep(ctx, membership.RetryInterval)
		return
	}
	r.logUnmatchedWrites(r.Ownership.Topology(), reports)
	ctx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout)
	defer cancel()
	result, err := r.Proposer.Propose(ctx, fsm.ReportPositions{
		Node: r.Self.ID, Incarnation: r.Self.Incarnation, Reports: reports,
	})
	if err == nil && result.Changed() {
		err = r.Ownership.WaitVersion(ctx, result.Index)
	}
	if err != nil || !result.Changed() {
		// Either the request is stale or there is no leader. Pause so that the caller does not spin.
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
