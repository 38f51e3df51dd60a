package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	clusterkit "github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	lockContenders = 12
	// lockWarmup lets the clients connect and queue before a measurement.
	lockWarmup = 300 * time.Millisecond

	handoversMetric = "handovers"
	takeoverMetric  = "from kill -9 to the next holder"

	// The targets. The first two are advantages over etcd.
	handoversTarget = 2
	takeoverTarget  = 20
	minSharePercent = 5
)

// locker is one contender, with its own connections.
type locker interface {
	Lock(ctx context.Context, name string) (unlock func(context.Context) error, err error)
	Close() error
}

type lockOptions struct {
	systems       []cluster.System
	duration      time.Duration
	rounds, kills int
}

var locksCommand = command.Command{
	Name:    "locks",
	Summary: "compare package lock with etcd's Mutex: handovers, fairness, and the wait after a holder is killed",
	Setup: func(flags command.Flags) command.Run {
		var o lockOptions
		systems := append([]cluster.System{clusterkit.TableLocks}, etcdSystems...)
		command.List(flags, &o.systems, "system", "table-locks,etcd-leader,etcd-fast", "systems to compare",
			systems, func(s cluster.System) string { return s.Name })
		flags.DurationVar(&o.duration, "duration", 2*time.Second, "length of the contention in each round")
		flags.IntVar(&o.rounds, "rounds", 3, "number of rounds; each round deploys every system again")
		flags.IntVar(&o.kills, "kills", 3, "holders to kill in each round")
		flags.AtLeast("kills", 0)
		return o.run
	},
}

func (o *lockOptions) run(ctx context.Context, env *command.Env) error {
	for range o.rounds {
		for _, system := range o.systems {
			if err := env.With(ctx, system, cluster.Spec{Nodes: 3}, o.measure); err != nil {
				return fmt.Errorf("%s: %w", system.Name, err)
			}
		}
	}
	for _, peer := range etcdSystems {
		env.Report.AddAdvantage(clusterkit.TableLocks.Name, peer.Name, handoversMetric, handoversTarget)
		env.Report.AddAdvantage(clusterkit.TableLocks.Name, peer.Name, takeoverMetric, takeoverTarget)
	}
	return nil
}

func (o *lockOptions) measure(ctx context.Context, t *command.Trial) error {
	if err := o.measureHandovers(ctx, t); err != nil {
		return err
	}
	for kill := range o.kills {
		if err := measureTakeover(ctx, t, kill); err != nil {
			return err
		}
	}
	return nil
}

func newLocker(ctx context.Context, t *command.Trial) (locker, error) {
	if peer, ok := t.Deployment.(etcd); ok {
		return peer.newLocker(ctx)
	}
	return clusterkit.DialLocks(t.Cluster)
}

func (o *lockOptions) measureHandovers(ctx context.Context, t *command.Trial) error {
	ctx, cancel := context.WithTimeout(ctx, o.duration+command.RecoveryTimeout)
	defer cancel()
	if err := t.Settle(ctx); err != nil {
		return err
	}
	var lockers []locker
	for range lockContenders {
		l, err := newLocker(ctx, t)
		if err != nil {
			return err
		}
		defer func() { _ = l.Close() }()
		lockers = append(lockers, l)
	}

	start := time.Now().Add(lockWarmup)
	c := contest{start: start, end: start.Add(o.duration)}
	wins := make([]float64, lockContenders)
	err := workload.ForEach(ctx, lockContenders, lockContenders, func(ctx context.Context, i int) (err error) {
		wins[i], err = c.contend(ctx, lockers[i])
		return err
	})
	t.Check("every call succeeds, and the lock has one holder", err)

	total := report.Mean(wins) * lockContenders
	t.AddGain(handoversMetric, "1/s", total/o.duration.Seconds())
	share := report.Metric{Name: "smallest share of a contender", Unit: "%", HigherIsBetter: true}
	t.Report.Add(t.System.Name, share.AtLeast(minSharePercent), 100*slices.Min(wins)/total)
	return nil
}

// contest is the state that the contenders share.
type contest struct {
	start, end time.Time
	holders    atomic.Int32
}

// contend locks and unlocks in a loop. It returns the number of acquisitions between c.start and c.end.
func (c *contest) contend(ctx context.Context, l locker) (wins float64, err error) {
	for time.Now().Before(c.end) {
		unlock, err := l.Lock(ctx, "contended")
		if err != nil {
			return wins, err
		}
		if c.holders.Add(1) > 1 {
			err = errors.New("two contenders hold the lock")
		}
		if now := time.Now(); now.After(c.start) && now.Before(c.end) {
			wins++
		}
		runtime.Gosched() // A second holder gets a chance to run.
		c.holders.Add(-1)
		if err := errors.Join(err, unlock(ctx)); err != nil {
			return wins, err
		}
	}
	return wins, nil
}

// measureTakeover kills the holder of a lock. In etcd that is a client, and all servers survive. In ClusterKit it is
// each member in turn, so the cluster also loses a replica of the lock, and sometimes its primary or the Raft leader.
func measureTakeover(ctx context.Context, t *command.Trial, number int) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	if err := t.Settle(ctx); err != nil {
		return err
	}
	name := fmt.Sprint("killed-", number)
	if peer, ok := t.Deployment.(etcd); ok {
		holder, err := peer.startHolder(ctx, name)
		if err != nil {
			return err
		}
		t.Report.Note("%s: %s", t.System.Name, strings.TrimSpace(holder.Output()))
		return errors.Join(timeTakeover(ctx, t, name, holder), holder.Kill())
	}
	member := t.Nodes()[number%len(t.Nodes())]
	if err := member.Do(ctx, http.MethodPost, cluster.KV, "/"+name, nil, nil); err != nil {
		return err
	}
	if err := timeTakeover(ctx, t, name, &member.Process); err != nil {
		return err
	}
	return member.Start()
}

// timeTakeover reports the time from the signal to the holder until a waiting client has the lock.
func timeTakeover(ctx context.Context, t *command.Trial, name string, holder *cluster.Process) error {
	waiter, err := newLocker(ctx, t)
	if err != nil {
		return err
	}
	defer func() { _ = waiter.Close() }()
	var (
		waiting    sync.WaitGroup
		acquiredAt time.Time
		lockErr    error
	)
	waiting.Go(func() {
		_, lockErr = waiter.Lock(ctx, name)
		acquiredAt = time.Now()
	})
	// The random delay spreads the kills over the interval between the keep-alives of etcd.
	sleepErr := cluster.Sleep(ctx, lockWarmup+rand.N(time.Second)) //#nosec G404 -- it is only a delay
	killedAt := time.Now()
	killErr := holder.Kill()
	waiting.Wait()
	if err := errors.Join(sleepErr, killErr, lockErr); err != nil {
		return err
	}
	if acquiredAt.Before(killedAt) {
		return errors.New("the holder has lost the lock before the kill")
	}
	t.AddDuration(takeoverMetric, acquiredAt.Sub(killedAt))
	return nil
}
