package command

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// RecoveryTimeout limits a wait for a system to settle. It covers the 90 s for which ClusterKit
// gives no primaries to a node that keeps failing.
const RecoveryTimeout = 4 * time.Minute

// Trial is a running system, with methods that report on it. It is not safe for concurrent use.
type Trial struct {
	*Env
	cluster.Deployment
	System cluster.System
	// Cluster is nil unless the system is ClusterKit.
	Cluster *cluster.Cluster
	// Client is nil unless the trial comes from WithClient.
	Client cluster.Client

	failed bool
}

// Measure is the body of a trial.
type Measure func(ctx context.Context, t *Trial) error

// With starts a system, calls measure, and stops the system. It then deletes the nodes' data,
// unless a Trial.Check has failed.
func (e *Env) With(ctx context.Context, system cluster.System, spec cluster.Spec, measure Measure) error {
	d, err := e.Start(ctx, system, spec)
	if err != nil {
		return err
	}
	t := &Trial{Env: e, Deployment: d, System: system, Cluster: cluster.Of(d)}
	err = measure(ctx, t)
	d.Close()
	if t.failed {
		return err
	}
	for _, n := range d.Nodes() {
		err = errors.Join(err, os.RemoveAll(n.DataPath()))
	}
	return err
}

// WithClient is like With, and also connects Trial.Client.
func (e *Env) WithClient(ctx context.Context, system cluster.System, spec cluster.Spec, measure Measure) error {
	return e.With(ctx, system, spec, func(ctx context.Context, t *Trial) (err error) {
		t.Client, err = t.NewClient(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = t.Client.Close() }()
		return measure(ctx, t)
	})
}

// Settle waits up to RecoveryTimeout until all replicas are in sync and the system can lose any
// node. A new ClusterKit cluster cannot, because its nodes become voters only after a while.
func (t *Trial) Settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, RecoveryTimeout)
	defer cancel()
	if t.Cluster != nil {
		largestOdd := (t.Cluster.Spec.Nodes - 1) | 1
		if err := t.Cluster.WaitVoters(ctx, min(largestOdd, 5)); err != nil {
			return err
		}
	}
	return t.WaitSettled(ctx)
}

// Inject applies a fault to the nodes; see fault.Fault.Inject.
func (t *Trial) Inject(ctx context.Context, f fault.Fault, nodes ...*cluster.Node) (fault.Heal, error) {
	return f.Inject(ctx, t.Deployment, nodes...)
}

// AddCost reports samples for which lower is better.
func (t *Trial) AddCost(name, unit string, samples ...float64) {
	t.Report.Add(t.System.Name, report.Metric{Name: name, Unit: unit}, samples...)
}

// AddGain reports a sample for which higher is better.
func (t *Trial) AddGain(name, unit string, sample float64) {
	t.Report.Add(t.System.Name, report.Metric{Name: name, Unit: unit, HigherIsBetter: true}, sample)
}

// AddLimited reports a sample of a metric whose median must not exceed the limit.
func (t *Trial) AddLimited(name, unit string, limit, sample float64) {
	t.Report.Add(t.System.Name, report.Metric{Name: name, Unit: unit}.AtMost(limit), sample)
}

// AddDuration reports a sample in milliseconds.
func (t *Trial) AddDuration(name string, d time.Duration) {
	t.Report.AddDuration(t.System.Name, report.Metric{Name: name}, d)
}

// AddCurve adds pairs of x and y to a plot. The label tells several curves of this system apart.
func (t *Trial) AddCurve(plot report.Plot, label string, points [][2]float64) {
	t.Report.AddCurve(report.Curve{Plot: plot, System: t.System.Name, Label: label, Points: points})
}

// Check reports the outcome of a check. A nil error means that it passed.
func (t *Trial) Check(name string, err error) {
	t.failed = t.failed || err != nil
	t.Report.Check(t.System.Name, name, err)
}
