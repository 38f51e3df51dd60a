// Package report tells the cluster what the application has done on this node. It is not public API.
//
// Suppose that the primary role of partition-3 moves away. The [Reporter] ends the partition's jobs and requests, and
// acknowledges that. When the demotion hook has returned, it waits for the writes in flight, and acknowledges again.
// Only then does the successor take over. It also reports the [Positions] of replicas, and lasting [Problems].
package report

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
)

// Reporter sends the reports of one node.
// Set the exported fields before the first call. Its methods are safe for concurrent use.
type Reporter struct {
	Self       *topology.Node
	Ownership  *ownership.Manager
	Workloads  *attach.WorkloadSlot
	Proposer   *propose.Proposer
	Tables     attach.Replicas // nil without tables
	Logger     *slog.Logger
	Positions  *Positions
	Problems   *Problems
	MoveLimits func() inflight.Limits // the time that a move may give jobs and requests

	releases releaseLog
}

// Ack implements hooks.Acker. Before it acknowledges that this node has given up a primary role,
// it waits for the partition's in-flight writes. It does not acknowledge a copy that the tables take over.
//
// It does not wait for the commit of a success. The caller occupies one of the dispatcher's 16 worker slots, so a node
// could otherwise acknowledge only 16 partitions in each log entry.
func (r *Reporter) Ack(ctx context.Context, ack fsm.Ack) error {
	switch ack.Step {
	case fsm.AckCopied:
		if r.Tables == nil || !r.Tables.FinishCopy(ack.Partition, ack.Session) {
			r.Proposer.CopyAcks.Post(ack)
		}
		return nil
	case fsm.AckHookReturned:
		r.Proposer.CopyAcks.Post(ack)
		return nil
	case fsm.AckRevoked:
		if err := r.drainWrites(ctx, ack.Partition); err != nil {
			return err
		}
		r.releases.record(r.Ownership.Topology().Partitions[ack.Partition], ack.Session)
		r.Proposer.RevokeAcks.Post(ack)
		return nil
	default: // Failures are rare, and their texts could make a shared proposal too large.
		_, err := r.Proposer.Propose(ctx, ack)
		return err
	}
}

// drainWrites returns nil once the partition has no writes in flight, to tables or to the application's storage.
func (r *Reporter) drainWrites(ctx context.Context, partition int) error {
	if r.Tables != nil {
		if err := r.Tables.Drain(ctx, partition, r.Ownership.Topology().Version); err != nil {
			if ctx.Err() == nil {
				r.Logger.Warn("draining the tables failed; retrying", "partition", partition, "error", err)
			}
			return err
		}
	}
	r.Ownership.DrainWrites(ctx, partition)
	return ctx.Err()
}

// releaseLog holds the latest release of each primary role. It is safe for concurrent use.
type releaseLog struct {
	mu          sync.Mutex
	byPartition map[int]membership.Release
}

// record notes that the hooks and writes of p have finished for the move with the given session.
func (l *releaseLog) record(p *topology.Partition, session uint64) {
	if p.Move == nil || p.Move.Session != session {
		return // The move is over, and p may already have the epoch of its successor.
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byPartition == nil {
		l.byPartition = make(map[int]membership.Release)
	}
	l.byPartition[p.Index] = membership.Release{Epoch: p.Epoch, Session: session}
}

// Releases returns a copy of the latest release of each primary role, by partition.
func (r *Reporter) Releases() map[int]membership.Release {
	l := &r.releases
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.byPartition)
}

// move identifies a move of a partition.
type move struct {
	partition int
	session   uint64
}

// ReleaseMovingPartitions calls releasePartition for each move that waits for this node's routes and jobs.
// It cancels that call when the move advances or is aborted.
func (r *Reporter) ReleaseMovingPartitions(ctx context.Context) error {
	var releases sync.WaitGroup
	defer releases.Wait()
	running := make(map[move]context.CancelFunc)
	return r.Ownership.WaitUntil(ctx, func() (bool, error) {
		t := r.Ownership.Topology()
		for started, cancel := range running {
			if p := t.Partitions[started.partition]; !r.mustRelease(p) || p.Move.Session != started.session {
				cancel()
				delete(running, started)
			}
		}
		for _, p := range t.Partitions {
			if !r.mustRelease(p) || running[move{p.Index, p.Move.Session}] != nil {
				continue
			}
			releaseCtx, cancel := context.WithCancel(ctx) //#nosec G118 -- the loop above calls cancel
			running[move{p.Index, p.Move.Session}] = cancel
			releases.Go(func() { r.releasePartition(releaseCtx, p) })
		}
		return false, nil
	})
}

// mustRelease reports whether a move of p waits for the routes and jobs of this process.
func (r *Reporter) mustRelease(p *topology.Partition) bool {
	return p.Move.AwaitsRelease() && p.Primary == r.Self.ID && p.PrimaryIncarnation == r.Self.Incarnation
}

// releasePartition ends the jobs and requests of p, and then acknowledges that until ctx is canceled.
func (r *Reporter) releasePartition(ctx context.Context, p *topology.Partition) {
	r.Workloads.Get().Release(ctx, p, r.MoveLimits)
	for ctx.Err() == nil {
		// The committed acknowledgement cancels ctx. Every other outcome leads to another attempt.
		r.Proposer.RevokeAcks.Post(fsm.Ack{
			Partition: p.Index, Node: r.Self.ID, Incarnation: r.Self.Incarnation,
			Session: p.Move.Session, Step: fsm.AckReleased,
		})
		wakeup.Sleep(ctx, membership.RetryInterval)
	}
}

// EndOwnStragglers tells the cluster when the work of a failed registration of this process has ended. It runs until
// ctx is done.
//
// Suppose that a lease lasts 20 ms, and that this node pauses for 50 ms. The leader fails it over, and the successors
// of its jobs and locks would wait for its whole ride-through. The node, however, learns of the failover as soon as it
// resumes, and cancels that work. Its report shortens the wait from 3.2 s to little more than topology.StopMargin.
func (r *Reporter) EndOwnStragglers(ctx context.Context) error {
	var own topology.Straggler
	isListed := func() (bool, error) {
		stragglers := r.Ownership.Topology().Stragglers
		i := slices.IndexFunc(stragglers, func(s topology.Straggler) bool { return s.Process == r.Self.Process() })
		if i >= 0 {
			own = stragglers[i]
		}
		return i >= 0, nil
	}
	// The published topology that lists the straggler also cancels its work.
	for r.Ownership.WaitUntil(ctx, isListed) == nil && wakeup.Sleep(ctx, topology.StopMargin) {
		r.reportEndOfWork(ctx, own)
	}
	return nil
}

// reportEndOfWork waits for the jobs and requests of a straggler, and then ends it. After a failure the caller tries
// again, unless the leader has ended the straggler in the meantime.
func (r *Reporter) reportEndOfWork(ctx context.Context, s topology.Straggler) {
	const attemptTimeout = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if !r.Workloads.Get().AwaitRegistration(ctx, s.Registration) {
		return
	}
	result, err := r.Proposer.Propose(ctx, fsm.EndStraggler{Node: s.Node, Registration: s.Registration})
	if err == nil {
		_ = r.Ownership.WaitVersion(ctx, result.Index) // A timeout repeats the report, which changes nothing.
	}
}
