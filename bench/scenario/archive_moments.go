package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// archiveFaultLength is how long each fault lasts, and how long the load runs without one in between. It exceeds
// check.MaxLoss, so that a restore can be wrong about either time.
const archiveFaultLength = 4 * time.Second

// archivedHistory is a load under faults, as its clients and an archiver have seen it.
type archivedHistory struct {
	record   check.Moments
	from, to time.Time
	archiver *cluster.Archiver
	timeline cluster.Timeline
}

// checkMoments records a history, and then restores random moments of it into another cluster.
func (o *archiveOptions) checkMoments(ctx context.Context, env *command.Env, spec cluster.Spec) error {
	var h archivedHistory
	err := env.WithClient(ctx, system.Table, spec, func(ctx context.Context, t *command.Trial) (err error) {
		if err := t.Settle(ctx); err != nil {
			return err
		}
		h.archiver, h.timeline, err = whileArchiving(ctx, t, func(a *cluster.Archiver) error {
			return h.play(ctx, t, a)
		})
		return err
	})
	if err != nil {
		return err
	}
	target := cluster.Spec{Nodes: 1, Replicas: 1, Partitions: 4}
	return env.WithClient(ctx, system.Table, target, func(ctx context.Context, t *command.Trial) error {
		return h.restoreMoments(ctx, t, o.moments)
	})
}

// play runs the load through one fault after another.
func (h *archivedHistory) play(ctx context.Context, t *command.Trial, archiver *cluster.Archiver) error {
	loseHost := fault.LoseHost
	if t.Cluster.Spec.Network == nil {
		loseHost = fault.Pause
		t.Report.Note("This machine cannot emulate hosts, so a paused node stands in for a lost host.")
	}
	killArchiver := fault.Fault{Name: "kill-archiver", Apply: func(context.Context, fault.Target) (fault.Heal, error) {
		return func(context.Context) error { return archiver.Start() }, archiver.Kill()
	}}
	h.from = time.Now()
	config := workload.Config{Workers: 16, Pause: 5 * time.Millisecond, Timeout: 5 * time.Second, Seed: t.Seed}
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return h.write(ctx, t.Client.(multiKeyClient), op)
	})
	defer load.Stop()
	// After each of its starts, the archiver reads through node 0. Both kinds of failure hit that node and another.
	for _, step := range []struct {
		fault fault.Fault
		node  int
	}{
		{fault.Kill, 1}, {fault.Kill, 0}, {killArchiver, 0}, {loseHost, 2}, {loseHost, 0},
		{fault.Join, 0}, {splitAndKill, 1},
	} {
		if err := cluster.Sleep(ctx, archiveFaultLength); err != nil {
			return err
		}
		t.Logf("second %.1f: %s, %s", time.Since(h.from).Seconds(), step.fault.Name, t.Nodes()[step.node].ID)
		if err := injectAndRecover(ctx, t, step.fault, t.Nodes()[step.node]); err != nil {
			return err
		}
	}
	err := cluster.Sleep(ctx, archiveFaultLength)
	result := load.Stop()
	h.to = time.Now()
	t.AddGain("moments: acknowledged writes", "ops", float64(result.Succeeded().Count()))
	t.AddCost("moments: failed writes", "ops", float64(result.Failed().Count()))
	if result.Succeeded().Count() < minOperations {
		return errors.Join(err, errFewOperations, result.Err())
	}
	return err
}

func injectAndRecover(ctx context.Context, t *command.Trial, f fault.Fault, node *cluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	heal, err := t.Inject(ctx, f, node)
	if err != nil {
		return err
	}
	return errors.Join(cluster.Sleep(ctx, archiveFaultLength), heal(ctx), t.Cluster.WaitRecovered(ctx))
}

// write sets or deletes one of the worker's keys, or sets two in a transaction. There are so many keys that most keep
// their value for longer than check.MaxLoss, because the next write of a key hides the loss of the previous one.
func (h *archivedHistory) write(ctx context.Context, client multiKeyClient, op *workload.Op) error {
	const keysPerWorker = 500
	number := op.Rand.IntN(keysPerWorker)
	key, value := fmt.Sprint(op.Worker, "-", number), workload.Value(op.Sequence, archiveValueSize)
	switch {
	case number%4 == 0:
		pair := []string{"{" + key + "}a", "{" + key + "}b"}
		return h.record.Write(pair, value, func() error {
			return client.Transact(ctx, key, pair, func(values []string) { values[0], values[1] = value, value })
		})
	case op.Rand.IntN(5) == 0:
		return h.record.Write([]string{key}, "", func() error { return client.Delete(ctx, key) })
	}
	return h.record.Write([]string{key}, value, func() error { return client.Set(ctx, key, value) })
}

// restoreMoments compares the restores of random moments with the record. Only a moment in a gap may be refused.
func (h *archivedHistory) restoreMoments(ctx context.Context, t *command.Trial, count int) error {
	length := h.to.Sub(h.from)
	rng := rand.New(rand.NewPCG(t.Seed, 0)) //#nosec G404 -- reproducible moments
	var (
		wrong      []error
		oldestLoss time.Duration
		refused    int
	)
	for range count {
		at := h.from.Add(time.Duration(rng.Int64N(int64(length))))
		isInGap := slices.ContainsFunc(h.timeline.Gaps, func(gap cluster.Period) bool {
			return at.After(gap.From) && at.Before(gap.To)
		})
		restored, err := h.restore(ctx, t, at)
		if err != nil && isInGap && strings.Contains(err.Error(), "cannot be restored") {
			refused++
			continue
		} else if err != nil {
			return err
		}
		errs, loss := h.record.Check(at, restored)
		for _, err := range errs {
			wrong = append(wrong, fmt.Errorf("at second %.3f: %w", at.Sub(h.from).Seconds(), err))
		}
		oldestLoss = max(oldestLoss, loss)
	}
	var inGaps time.Duration
	for _, gap := range h.timeline.Gaps {
		inGaps += gap.To.Sub(gap.From)
		t.Report.Note("The archive has a gap from second %.1f to %.1f of %.1f: %s.",
			gap.From.Sub(h.from).Seconds(), gap.To.Sub(h.from).Seconds(), length.Seconds(), gap.Cause)
	}
	t.AddLimited("moments: wrong keys", "keys", 0, float64(len(wrong)))
	t.AddLimited("moments: age of the oldest lost write", "s", check.MaxLoss.Seconds(), oldestLoss.Seconds())
	t.AddCost("moments: refused in a gap", "restores", float64(refused))
	t.AddCost("moments: time in gaps", "%", 100*inGaps.Seconds()/length.Seconds())
	t.Check("restored moments match what the clients saw", errors.Join(wrong[:min(len(wrong), 5)]...))
	if 2*inGaps > length {
		return errors.New("most of the history is in gaps, so its restores prove little: see the archiver's log")
	}
	return nil
}

func (h *archivedHistory) restore(ctx context.Context, t *command.Trial, at time.Time) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	if err := t.Nodes()[0].RunCLI(ctx, nil, h.archiver.RestoreArgs(at)...); err != nil {
		return nil, err
	}
	return readTable(ctx, t)
}
