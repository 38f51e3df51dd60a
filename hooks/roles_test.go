package hooks_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestDispatcher_PrimaryRoleFollowsTheLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		var hasLease atomic.Bool
		var calls callRecorder
		config := cluster.config("a", 1)
		config.MayLead = hasLease.Load
		d := hooks.New(config)
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error { calls.add(tr); return nil })
		stop := startDispatcher(t, d)
		advance(time.Second)
		expectEqual(t, "calls before the first lease", calls.summaries(), nil)
		for _, node := range []string{"b", "c", "d"} {
			hasLease.Store(!hasLease.Load())
			cluster.register(node, 1) // This wakes the dispatcher.
			advance(time.Second)
		}
		stop()
		expectEqual(t, "calls", calls.summaries(), []string{
			"0 none→primary #1", "0 primary→revoked #1", "0 revoked→primary #1", "0 primary→revoked #1",
		})
		if len(cluster.acks) > 0 {
			t.Errorf("got the acknowledgements %v, want none", cluster.acks)
		}
	})
}

func TestDispatcher_PromotionOvertakesCopiesAndNotifications(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 3, "a", "b")
		var calls callRecorder
		config := cluster.config("a", 1)
		config.Parallel = 1
		d := hooks.New(config)
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error { calls.add(tr); return nil })
		d.OnPartitionChange(func(string, *public.Node, *public.Node) { <-t.Context().Done() })
		startDispatcher(t, d)
		for partition, replicas := range [][]string{{"b", "a"}, {"a", "b"}, {"a", "b"}} {
			cluster.commit(fsm.Place{Partition: partition, Replicas: replicas})
			advance(time.Second)
		}
		expectEqual(t, "calls", calls.summaries(),
			[]string{"0 none→learner #1", "1 none→primary #1", "2 none→primary #1"})
	})
}

func TestDispatcher_LearnerHearsOfHandover(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b", "c", "d")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b", "c", "d"}})
		recordTransitions(t, cluster, "a", 1)
		recordTransitions(t, cluster, "b", 1)
		c := hooks.New(cluster.config("c", 1))
		c.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			if tr.Primary.ID == "a" {
				<-ctx.Done()
			}
			return nil
		})
		startDispatcher(t, c)
		var copies atomic.Int32
		d := hooks.New(cluster.config("d", 1))
		d.OnTransition(func(context.Context, hooks.Transition) error { return nil })
		d.OnPartitionChange(func(_ string, _, to *public.Node) {
			if to.ID == "d" {
				copies.Add(1)
				time.Sleep(2 * time.Second)
			}
		})
		startDispatcher(t, d)
		advance(time.Second)
		cluster.commit(fsm.MoveStart{
			Partition: 0, Version: cluster.Topology().Partitions[0].Version,
			From: "a", To: "b", RoleOnly: true, Reason: topology.ReasonBalance,
		})
		advance(time.Minute)
		if inSync := cluster.Topology().Partitions[0].InSync(); inSync != 4 || copies.Load() != 1 {
			t.Errorf("got %d in-sync replicas and %d copies to d, want 4 and 1", inSync, copies.Load())
		}
	})
}

func TestDispatcher_OnlyARefusedCallEndsARevocationAndIsReportedForAWhile(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{revocation.ErrRefused, topology.ErrInvalid} {
		bubble.Test(t, func(t *testing.T) {
			cluster := newFakeCluster(t, 1, "a")
			cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
			var isCutOff, isDemoted atomic.Bool
			config := cluster.config("a", 1)
			config.MayLead = func() bool { return !isCutOff.Load() }
			d := hooks.New(config)
			d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
				if tr.After == topology.RoleRevoked {
					return fmt.Errorf("save: %w", cause)
				}
				return nil
			})
			d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
				isDemoted.Store(tr.After == topology.RoleRevoked)
				return nil
			})
			startDispatcher(t, d)
			advance(time.Second)
			isCutOff.Store(true)
			cluster.register("b", 1) // This wakes the dispatcher.

			advance(14 * time.Minute)
			isRefusal := cause == revocation.ErrRefused
			if problems := d.Problems(); isDemoted.Load() != isRefusal || len(problems) != 1 {
				t.Errorf("%v: the next hook has run: %t, and the problems are %v", cause, isDemoted.Load(), problems)
			}
			advance(2 * time.Minute)
			if problems := d.Problems(); (len(problems) == 0) != isRefusal {
				t.Errorf("%v: after 16 minutes, the problems are %v", cause, problems)
			}
		})
	}
}
