package scrub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/scrub/schedule"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// rangeBytes is the size of one comparison. A replica hashes it without a pause, and then closes its iterator.
	rangeBytes = 2 << 20
	// pieceBytes is roughly how much a read task repeats after an interruption.
	pieceBytes = 64 << 20
	// taskCostBytes counts toward the rate limit for each task, so that thousands of empty partitions take time too.
	taskCostBytes = 64 << 10
	// burstBytes is the size of a pacer's token bucket.
	burstBytes = 1 << 20

	// repairTimeout is how long a task waits for a repair, a failover or a move.
	repairTimeout = 15 * time.Second
	retryInterval = 200 * time.Millisecond
	// proposalTimeout limits one request to the Raft leader.
	proposalTimeout = 5 * time.Second
)

const mismatchDetail = "the replicas have different data, no majority agrees, and nothing was discarded: " +
	"replace the node with the wrong data, or restore a backup"

// pacer limits a rate of bytes. Its methods may be called concurrently.
type pacer struct{ limiter *rate.Limiter }

func newPacer(bytesPerSecond float64) *pacer {
	return &pacer{limiter: rate.NewLimiter(rate.Limit(bytesPerSecond), burstBytes)}
}

func (p *pacer) wait(ctx context.Context, bytes int) error {
	for ; bytes > 0; bytes -= burstBytes {
		if err := p.limiter.WaitN(ctx, min(bytes, burstBytes)); err != nil {
			return err
		}
	}
	return nil
}

// update reports the progress or a finding of a running task.
type update struct {
	// Bytes were read since the previous update.
	Bytes int `json:"bytes,omitempty"`
	// Task, if set, is where another attempt can continue.
	Task    *schedule.Task    `json:"task,omitempty"`
	Finding *tableapi.Finding `json:"finding,omitempty"`
	// Done marks the last update on a stream. Error is then set unless the task has finished.
	Done  bool   `json:"done,omitempty"`
	Error string `json:"error,omitempty"`
	// Partitions is set with Done. It is the number of partitions in the sender's topology.
	Partitions int `json:"partitions,omitempty"`
}

// attempt is one run of a task on this node.
type attempt struct {
	*Scrubber
	task  schedule.Task
	pacer *pacer
	// send receives the updates. An error ends the attempt.
	send func(update) error
}

// runTask runs a task to the end of its partition, or returns the reason why it cannot. A finding is not an error.
func (s *Scrubber) runTask(ctx context.Context, task schedule.Task, pacer *pacer, send func(update) error) error {
	if task.Partition < 0 || task.Partition >= len(s.config.Host.Topology().Partitions) {
		return errors.New("the node does not know the partition")
	}
	err := pacer.wait(ctx, taskCostBytes)
	if err != nil {
		return err
	}
	a := &attempt{Scrubber: s, task: task, pacer: pacer, send: send}
	switch task.Kind {
	case schedule.Read:
		err = a.read(ctx)
	case schedule.Compare:
		err = a.compare(ctx)
	default:
		err = fmt.Errorf("the node does not know the check %q", task.Kind)
	}
	if err == nil {
		s.withSchedule(func(now time.Duration) { s.schedule.Finish(task, now) })
	}
	return err
}

// account reports bytes that were read, and waits for the rate limit.
func (a *attempt) account(ctx context.Context, bytes int) error {
	a.bytes.Add(int64(bytes))
	if err := a.send(update{Bytes: bytes}); err != nil {
		return err
	}
	return a.pacer.wait(ctx, bytes)
}

func (a *attempt) advance(next []byte) error {
	a.task.From = next
	return a.send(update{Task: &a.task})
}

func (a *attempt) report(kind tableapi.FindingKind, node, detail string) error {
	finding := tableapi.Finding{Kind: kind, Partition: a.task.Partition, Node: node, Detail: detail}
	return a.send(update{Finding: &finding})
}

// read verifies the local replica on disk.
func (a *attempt) read(ctx context.Context) error {
	var span kv.Span
	var exists bool
	a.config.Server.Inspect(func(e *engine.Engine) { span, exists = e.Replication.Span(a.task.Partition) })
	if !exists {
		return errors.New("the node has no replica of the partition")
	}
	// One partition may hold most of the node's data.
	pieces := int(min(a.config.Server.Storage().Stats().DiskBytes/pieceBytes, topology.MaxBuckets))
	for {
		piece, next := schedule.Piece(span, a.task.From, pieces)
		if err := a.readPiece(ctx, piece); err != nil || next == nil {
			return err
		}
		if err := a.advance(next); err != nil {
			return err
		}
	}
}

func (a *attempt) readPiece(ctx context.Context, piece kv.Span) error {
	err := a.config.Server.Storage().Verify(ctx, piece, func(bytes int) error { return a.account(ctx, bytes) })
	damage, isDamage := errors.AsType[*kv.DamageError](err)
	if !isDamage {
		return err
	}
	// The engine must know before the next comparison, which may read an intact copy from the block cache.
	a.config.Server.Inspect(func(e *engine.Engine) { e.Replication.Repairs().ReportDamage(damage.Span) })
	return a.report(tableapi.FindingDamaged, a.config.Host.ID(), "the file "+damage.File+" has unreadable data")
}

// compare compares the replicas range by range, and keeps topology.Partition.Mismatch current.
func (a *attempt) compare(ctx context.Context) error {
	if a.task.From == nil {
		a.task.Recheck = a.partition(a.task.Partition).Mismatch
	}
	for {
		c, err := a.compareRange(ctx)
		if err == nil && c.Verdict == compare.VerdictOutvoted {
			c, err = a.confirmRepair(ctx, c.Outvoted)
		}
		if err != nil {
			return err
		}
		switch c.Verdict {
		case compare.VerdictNone:
			return errors.New(c.Reason)
		case compare.VerdictOutvoted:
			return fmt.Errorf("the replica on %s still differs", c.Outvoted[0])
		case compare.VerdictNoMajority:
			if err := a.reportMismatch(ctx, c.Reason); err != nil {
				return err
			}
		}
		if c.Next == nil {
			break
		}
		if err := a.advance(c.Next); err != nil {
			return err
		}
	}
	if a.task.Mismatch || !a.task.Recheck {
		return nil
	}
	return a.markMismatch(ctx, false)
}

func (a *attempt) compareRange(ctx context.Context) (*compare.Comparison, error) {
	c := &compare.Comparison{Partition: a.task.Partition, From: a.task.From, MaxBytes: rangeBytes}
	if err := a.compareExclusively(ctx, c); err != nil {
		return nil, err
	}
	return c, a.account(ctx, c.Bytes)
}

// compareExclusively runs c after the partition's earlier comparisons.
func (s *Scrubber) compareExclusively(ctx context.Context, c *compare.Comparison) error {
	stored, _ := s.comparing.LoadOrStore(c.Partition, make(chan struct{}, 1))
	slot := stored.(chan struct{})
	select {
	case slot <- struct{}{}:
		defer func() { <-slot }()
		return s.config.Server.Compare(ctx, c)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// confirmRepair reports the outvoted replicas, and compares the range again when they have replaced it.
func (a *attempt) confirmRepair(ctx context.Context, outvoted []string) (*compare.Comparison, error) {
	a.outvoted.Add(1)
	for _, node := range outvoted {
		a.config.Logger.Error("a replica differs from the majority and copies the range again; check the memory and "+
			"the disk of its node", "partition", a.task.Partition, "node", node)
		if err := a.report(tableapi.FindingOutvoted, node, "the data differs from that of the majority"); err != nil {
			return nil, err
		}
	}
	for started := time.Now(); wakeup.Sleep(ctx, retryInterval); {
		c, err := a.compareRange(ctx)
		isPrimary := a.partition(a.task.Partition).Primary == a.config.Host.ID()
		if err != nil || c.Verdict != compare.VerdictNone || !isPrimary || time.Since(started) >= repairTimeout {
			return c, err
		}
	}
	return nil, ctx.Err()
}

func (a *attempt) reportMismatch(ctx context.Context, checksums string) error {
	a.noMajority.Add(1)
	if !a.task.Mismatch {
		a.task.Mismatch = true
		a.config.Logger.Error(mismatchDetail, "partition", a.task.Partition, "checksums", checksums)
	}
	detail := mismatchDetail + " (" + checksums + ")"
	return errors.Join(a.report(tableapi.FindingMismatch, "", detail), a.markMismatch(ctx, true))
}

func (a *attempt) markMismatch(ctx context.Context, mismatch bool) error {
	p := a.partition(a.task.Partition)
	if p.Mismatch == mismatch {
		return nil
	}
	if p.Primary != a.config.Host.ID() {
		return errors.New("the primary has changed")
	}
	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	return a.config.Host.Operate(ctx, fsm.MarkMismatch{Partition: p.Index, Epoch: p.Epoch, Mismatch: mismatch})
}
