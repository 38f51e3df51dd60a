package scenario

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// controlTimeout limits the waits of one trial of a control-plane scenario.
	controlTimeout = 2 * time.Minute
	// quietPeriod lets a new cluster close the connections that it used while it formed.
	quietPeriod = 10 * time.Second
)

// timeKill kills a node, and returns the milliseconds until each survivor had applied the failover.
// All nodes run on this machine, so they share its clock.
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
	return delays, nil
}
