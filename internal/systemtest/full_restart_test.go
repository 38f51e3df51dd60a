package systemtest

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/replica"
)

// timings are the options of a node, of its tables and of the cluster.
type timings struct {
	*clusterkit.Options
	tables   replica.NodeOptions
	settings clusterkit.Settings
}

// timingRanges has the timing options. Each function sets one to its lower end for 0, or its upper end for 1.
var timingRanges = map[string]func(o *timings, end int){
	"MinLease": func(o *timings, end int) { o.Failover.MinLease = span{lease.MinDuration, lease.MaxDuration}[end] },
	"Profile": func(o *timings, end int) {
		o.Failover.Profile = []clusterkit.Profile{clusterkit.ProfileLocal, clusterkit.ProfileWAN}[end]
	},
	"RideThrough": func(o *timings, end int) {
		o.Failover.RideThrough = span{-1, topology.MaxRideThrough}[end]
	},
	"RoleChangeTimeout": func(o *timings, end int) {
		o.Failover.RoleChangeTimeout = span{time.Second, time.Hour}[end]
	},
	"HealAfter":            func(o *timings, end int) { o.Config.HealAfter = span{1, -1}[end] },
	"CopyTimeout":          func(o *timings, end int) { o.settings.CopyTimeout = span{time.Second, noUpperEnd}[end] },
	"Withdraw":             func(o *timings, end int) { o.Withdraw = span{0, noUpperEnd}[end] },
	"ShutdownTimeout":      func(o *timings, end int) { o.ShutdownTimeout = span{1, noUpperEnd}[end] },
	"SlowReplicaThreshold": func(o *timings, end int) { o.tables.SlowReplicaThreshold = span{1, noUpperEnd}[end] },
	"SlowStoreThreshold":   func(o *timings, end int) { o.SlowStoreThreshold = span{1, noUpperEnd}[end] },
	"ScrubInterval":        func(o *timings, end int) { o.tables.ScrubInterval = span{time.Second, noUpperEnd}[end] },
}

type span [2]time.Duration

const noUpperEnd = math.MaxInt64

func TestFullRestart_AtBothEndsOfEveryTimingOption(t *testing.T) {
	t.Parallel()
	for end, suffix := range []string{" lowest", " highest"} {
		for name, set := range timingRanges {
			runFullRestart(t, name+suffix, func(_ int, o *timings) { set(o, end) })
		}
		runFullRestart(t, "all"+suffix, func(_ int, o *timings) {
			for _, set := range timingRanges {
				set(o, end)
			}
		})
		runFullRestart(t, "mixed leases, most"+suffix, func(i int, o *timings) {
			timingRanges["MinLease"](o, (i+end)%2)
		})
	}
}

// runFullRestart restarts three nodes together after a power failure, and again after a graceful stop.
func runFullRestart(t *testing.T, name string, set func(node int, o *timings)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		bubble.Test(t, func(t *testing.T) {
			shared := timings{Options: &clusterkit.Options{Config: &clusterkit.Config{}}}
			set(0, &shared)
			c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) *replica.Table[string] {
				wantNoError(t, replica.Configure(ck, shared.tables))
				return replica.New[string](ck, "rows", replica.Options{})
			}, func(i int, o *clusterkit.Options) { set(i, &timings{Options: o}) })
			if shared.settings != (clusterkit.Settings{}) {
				wantNoError(t, c.Node(0).Admin().Configure(t.Context(), shared.settings))
			}
			time.Sleep(15 * time.Second) // The nodes become voters.
			const limit = 10 * time.Second
			restart := func(cause string, stop func()) {
				wantNoError(t, c.App(0).Set(t.Context(), "key", cause))
				stop()
				began := time.Now()
				c.Restart(0, 1, 2)
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				for _, i := range c.Running() {
					wantNoError(t, c.Node(i).WaitReady(ctx))
				}
				if got, err := c.App(1).Get(ctx, "key"); err != nil || got != cause {
					t.Errorf("got %q and %v after %s", got, err, cause)
				}
				wantNoError(t, c.App(2).Set(ctx, "other key", cause))
				c.WaitHealthy() // Unlike tables, the locks of the old processes wait for the ride-through.
				if took := time.Since(began); took > limit+max(shared.Failover.RideThrough, 0) {
					t.Errorf("the cluster took %v to return after %s", took, cause)
				}
			}
			restart("a power failure", func() { c.Kill(0, 1, 2) })
			restart("a graceful stop", func() { wantNoError(t, c.Stop(0, 1, 2)) })
		})
	})
}
