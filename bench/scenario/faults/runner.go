package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	nodeCount  = 5
	partitions = 16
	// scenariosPerCluster limits reuse, because the cluster gives no primaries to a node that keeps failing.
	scenariosPerCluster = 3
	// maxStall is how long the machine may stop this program before a failure becomes meaningless.
	maxStall = time.Second
)

// runner runs scenarios one after another, and reuses a cluster where it can.
type runner struct {
	env     *command.Env
	network *network.Network
	// reuseForever lifts the limit scenariosPerCluster, and keeps a cluster that has recovered from a failed scenario.
	reuseForever bool
	// nodeEnv holds additional environment variables for the nodes of every scenario.
	nodeEnv  map[string]string
	attempts uint64

	deployment cluster.Deployment // nil if no cluster is running
	ledger     *check.Ledger
	uses       int
	unmounts   []func() error // one for each small disk
}

type result struct {
	metrics *report.Report
	failure error // nil if the scenario passed
}

// run runs a scenario. If it fails while the machine stalls, run repeats it once on a new cluster.
// An error means that the harness cannot continue.
func (r *runner) run(ctx context.Context, s scenario) (result, error) {
	start := time.Now()
	idle := func(context.Context, *workload.Op) error { return nil }
	ticks := workload.Start(ctx, workload.Config{Pause: 10 * time.Millisecond}, idle)
	outcome, err := r.attempt(ctx, s)
	stall := ticks.Stop().LongestGap()
	if err == nil && outcome.failure != nil && stall > maxStall && !r.reuseForever {
		r.env.Logf("%s: %v", s.name, outcome.failure)
		r.env.Report.Note("%s was repeated: it failed while the machine stalled for %v.", s.name, stall)
		outcome, err = r.attempt(ctx, s)
	}
	if outcome.failure != nil {
		r.env.Logf("FAILED %s: %v", s.name, outcome.failure)
	} else if err == nil {
		r.env.Logf("passed %s in %v", s.name, time.Since(start).Round(time.Second))
	}
	return outcome, err
}

func (r *runner) attempt(ctx context.Context, s scenario) (result, error) {
	r.attempts++
	outcome := result{metrics: &report.Report{}}
	if err := r.prepareCluster(ctx, s); err != nil {
		outcome.failure = fmt.Errorf("formation: %w", err)
		return outcome, errors.Join(ctx.Err(), r.closeCluster(true))
	}
	t := &trial{
		Cluster: cluster.Of(r.deployment), scenario: s, ctx: ctx, deployment: r.deployment, ledger: r.ledger,
		rng:     rand.New(rand.NewPCG(r.env.Seed, r.attempts)), //#nosec G404 -- the seed repeats the run
		metrics: outcome.metrics, failures: make(map[string]error),
	}
	t.execute(fmt.Sprintf("%s-%d", s.name, r.attempts))
	if ctx.Err() != nil {
		return outcome, ctx.Err()
	}
	outcome.failure = verdict(t.failures, s.caughtBy)
	for _, n := range cluster.Running(t.departed) {
		outcome.failure = errors.Join(outcome.failure, fmt.Errorf("%s has left but is still running", n.ID))
	}
	if outcome.failure != nil {
		outcome.failure = fmt.Errorf("%w\nseed %d, logs in %s", outcome.failure, r.env.Seed, t.Spec.Dir)
		err := t.clients.history.Save(filepath.Join(t.Spec.Dir, fmt.Sprint("history-", r.attempts)))
		if r.reuseForever && t.failures["agree"] == nil {
			return outcome, err
		}
		return outcome, errors.Join(err, r.closeCluster(true))
	}
	if s.exclusive {
		return outcome, r.closeCluster(false)
	}
	return outcome, nil
}

// verdict combines the failures of a trial, by check. If caughtBy names a check, that check must have failed.
func verdict(failures map[string]error, caughtBy string) error {
	var errs []error
	if caughtBy != "" {
		if failures[caughtBy] != nil {
			return nil
		}
		errs = append(errs, fmt.Errorf("the check %q missed the mutant", caughtBy))
	}
	for _, name := range slices.Sorted(maps.Keys(failures)) {
		errs = append(errs, fmt.Errorf("%s: %w", name, failures[name]))
	}
	return errors.Join(errs...)
}

// prepareCluster provides a cluster in which every node is a voter. A node regains its vote only
// some time after a wipe or a long isolation.
//
// A limit of epochs must count only the moves that the scenario's own fault causes. Outside the soak, which has no
// such limit, the cluster is therefore balanced first, and ignores the load of the clients' few keys.
func (r *runner) prepareCluster(ctx context.Context, s scenario) error {
	worn := r.uses >= scenariosPerCluster && !r.reuseForever
	if r.deployment == nil || worn || s.exclusive || cluster.Of(r.deployment).Spec.TLS != s.tls {
		if err := errors.Join(r.closeCluster(false), r.startCluster(ctx, s)); err != nil {
			return err
		}
	}
	r.uses++
	// A node that earlier scenarios have marked as flapping gets no vote for a minute.
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	c := cluster.Of(r.deployment)
	if err := c.WaitVoters(ctx, nodeCount); err != nil {
		return err
	}
	if r.reuseForever {
		return nil
	}
	if r.uses == 1 {
		return c.Post(ctx, "/settings", map[string]string{"balance_by": "count"})
	}
	return c.WaitSettled(ctx)
}

func (r *runner) startCluster(ctx context.Context, s scenario) (err error) {
	spec := cluster.Spec{
		Nodes: nodeCount, Partitions: partitions, Network: r.network, TLS: s.tls,
		Env: map[string]string{"LOG_LEVEL": "info", "GOMAXPROCS": "1"},
		Prepare: func(n *cluster.Node) error {
			if !s.smallDisks {
				return nil
			}
			unmount, err := fault.MountDisk(n, 320)
			if unmount != nil {
				r.unmounts = append(r.unmounts, unmount)
			}
			return err
		},
	}
	maps.Copy(spec.Env, r.nodeEnv)
	r.ledger = check.NewLedger()
	r.uses = 0
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r.deployment, err = r.env.Start(ctx, system.TableServerHTTP, spec)
	return err
}

// closeCluster ends the current cluster, if any. With keepLogs, the nodes first log their
// goroutines, and their directories stay.
func (r *runner) closeCluster(keepLogs bool) (err error) {
	for _, unmount := range r.unmounts {
		err = errors.Join(err, unmount())
	}
	r.unmounts = nil
	if r.deployment == nil {
		return err
	}
	c := cluster.Of(r.deployment)
	r.deployment = nil
	if !keepLogs {
		c.Close()
		return errors.Join(err, os.RemoveAll(c.Spec.Dir))
	}
	for _, n := range c.Running() {
		_ = n.Terminate(syscall.SIGQUIT, time.Second) // Close kills a node that does not react
	}
	c.Close()
	return err
}
