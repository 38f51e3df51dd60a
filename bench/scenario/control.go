package scenario

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// controlTimeout limits the waits of one trial of a control-plane scenario.
	controlTimeout = 2 * time.Minute
	// quietPeriod lets a new cluster close the connections that it used while it formed.
	quietPeriod = 10 * time.Second
)

// withControlCluster measures the subject of the control-plane scenarios: five nodes of
// examples/server-side, with enough voters to survive a failure.
func withControlCluster(ctx context.Context, env *command.Env, measure command.Measure) error {
	return env.With(ctx, system.ServerSide, cluster.Spec{}, func(ctx context.Context, t *command.Trial) error {
		if err := t.Settle(ctx); err != nil {
			return err
		}
		return measure(ctx, t)
	})
}

// timeKill kills a node, and starts it again after its failover. It returns the milliseconds until each survivor had
// applied the failover. All nodes run on this machine, so they share its clock.
func timeKill(ctx context.Context, t *command.Trial, victim *cluster.Node) (delays []float64, err error) {
	start := time.Now()
	// The survivors record the time themselves. Requests during the failover would take CPU time from it.
	if err := errors.Join(victim.Kill(), cluster.Sleep(ctx, time.Second)); err != nil {
		return nil, err
	}
	for _, survivor := range t.Cluster.Running() {
		failover, err := survivor.WaitFailover(ctx, victim, start)
		if err != nil {
			return nil, err
		}
		delays = append(delays, milliseconds(failover.At.Sub(start)))
	}
	return delays, victim.Start()
}

// controlCommand returns a subcommand that calls measure through withControlCluster. The subcommand
// has one flag, which declare defines.
func controlCommand[T any](
	name, summary string, declare func(command.Flags) *T, measure func(context.Context, *command.Trial, T) error,
) command.Command {
	return command.Command{Name: name, Summary: summary, Setup: func(flags command.Flags) command.Run {
		value := declare(flags)
		return func(ctx context.Context, env *command.Env) error {
			return withControlCluster(ctx, env, func(ctx context.Context, t *command.Trial) error {
				return measure(ctx, t, *value)
			})
		}
	}}
}
