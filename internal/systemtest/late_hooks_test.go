package systemtest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// delay makes the hook of node 1 take the given time for a role. It counts the calls that are canceled.
func (c *faultyHooks) delay(role clusterkit.Role, duration time.Duration) *atomic.Int32 {
	var canceled atomic.Int32
	c.setFault(func(ctx context.Context, node string, tr clusterkit.Transition) error {
		if node == nodeID(1) && tr.After == role && !wakeup.Sleep(ctx, duration) {
			canceled.Add(1)
		}
		return ctx.Err()
	})
	return &canceled
}

func (c *faultyHooks) wantRoles(node, want int) {
	c.t.Helper()
	if roles := c.rolesOf(node); len(roles) != want {
		c.t.Fatalf("node %d leads %v, want %d partitions; health is %+v", node, roles, want, c.Node(0).Health())
	}
}

func TestLateHook_RolesLeaveAHangingPromotion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		c.delay(clusterkit.RolePrimary, time.Hour)
		c.Kill(2)
		time.Sleep(28 * time.Second)
		c.wantProblem(topology.ProblemHookSlow, clusterkit.RolePrimary, "")
		c.wantRoles(1, 9)
		time.Sleep(5 * time.Second)
		c.wantProblem(topology.ProblemHookFailing, clusterkit.RolePrimary, "RoleChangeTimeout")
		time.Sleep(15 * time.Second)
		c.wantRoles(1, 0)
		time.Sleep(90 * time.Second)
		c.wantRoles(1, 1) // its trial
		time.Sleep(100 * time.Second)
		c.wantRoles(1, 0)
	})
}

func TestLateHook_RolesLeaveAStoreThatIgnoresCancellation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		hang, release := context.WithCancel(t.Context())
		defer release()
		c.setFault(func(_ context.Context, node string, _ clusterkit.Transition) error {
			if node == nodeID(1) {
				<-hang.Done()
			}
			return nil
		})
		c.Kill(2)
		time.Sleep(70 * time.Second)
		c.wantRoles(1, 0)
		release()
		c.Restart(2)
		c.repair(90 * time.Second)
	})
}

func TestLateHook_PromotionWithoutASuccessorContinues(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t, func(o *clusterkit.Options) {
			o.Config.ReplicationFactor, o.Config.HealAfter, o.Failover.RoleChangeTimeout = 2, -1, time.Second
		})
		canceled := c.delay(clusterkit.RolePrimary, time.Minute)
		// Balancing could give node 1 another role, which would have a successor.
		must(t, c.Node(0).Admin().PauseRebalancing(t.Context(), 0, "only the failover moves roles"))
		c.Kill(2)
		time.Sleep(5 * time.Second)
		c.wantProblem(topology.ProblemHookFailing, clusterkit.RolePrimary, "RoleChangeTimeout")
		time.Sleep(time.Minute)
		if canceled.Load() > 0 {
			t.Errorf("%d promotions were canceled", canceled.Load())
		}
	})
}

func TestLateHook_OptionalMove(t *testing.T) {
	for _, test := range []struct {
		demotion, timeout time.Duration
		moves             bool
	}{
		{12 * time.Second, 0, true},
		{12 * time.Second, 5 * time.Second, false},
		{40 * time.Second, time.Minute, true},
		{time.Hour, 0, false},
	} {
		t.Run(fmt.Sprint(test.demotion, test.timeout), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newFaultyHooks(t, func(o *clusterkit.Options) { o.Failover.RoleChangeTimeout = test.timeout })
				canceled := c.delay(clusterkit.RoleRevoked, test.demotion)
				c.Kill(2)
				time.Sleep(5 * time.Second)
				c.Restart(2)
				time.Sleep(40 * time.Second)
				first := canceled.Load()
				time.Sleep(2 * time.Minute)
				if canceled.Load() > first || (first == 0) != test.moves || (len(c.rolesOf(1)) == 6) != test.moves {
					t.Fatalf("%d and then %d calls were canceled; node 1 leads %v",
						first, canceled.Load(), c.rolesOf(1))
				}
			})
		})
	}
}

func TestLateHook_DrainContinuesWithoutAHangingDemotion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		c.delay(clusterkit.RoleRevoked, time.Hour)
		go func() { _ = c.Node(0).Admin().Drain(t.Context(), nodeID(1), nil) }() // The roles show the result.
		time.Sleep(28 * time.Second)
		c.wantRoles(1, 6)
		time.Sleep(5 * time.Second)
		c.wantRoles(1, 0)
	})
}

// Every call hangs until it is canceled, so the followers occupy all their slots before the failover.
func TestLateHook_NothingDelaysAPromotion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t, func(o *clusterkit.Options) { o.Config.PartitionCount = 256 })
		var promotions atomic.Int32
		for node := range 2 {
			c.Node(node).OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
				if tr.After == clusterkit.RolePrimary {
					promotions.Add(1)
				}
				<-ctx.Done()
				return nil
			})
		}
		c.Kill(2)
		time.Sleep(2 * time.Second)
		if promotions.Load() < 256 {
			t.Errorf("%d of 256 promotions have begun", promotions.Load())
		}
	})
}
