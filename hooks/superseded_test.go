package hooks_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// startMove starts moving partition 0 from a to b.
func (cluster *fakeCluster) startMove() {
	cluster.t.Helper()
	cluster.commit(fsm.MoveStart{
		Partition: 0, Version: cluster.Topology().Partitions[0].Version, From: "a", To: "b",
		Reason: topology.ReasonBalance,
	})
}

// abortMove aborts the move of partition 0.
func (cluster *fakeCluster) abortMove() {
	cluster.t.Helper()
	cluster.commit(fsm.MoveAbort{Partition: 0, Session: cluster.Topology().Partitions[0].Move.Session})
}

func TestDispatcher_SupersededCallLogsNoWarning(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		var out logBuffer
		var calls callRecorder
		config := cluster.config("b", 1)
		config.Logger = slog.New(slog.NewTextHandler(&out, nil))
		d := hooks.New(config)
		d.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			calls.add(tr)
			if tr.After == topology.RoleLearner {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		defer startDispatcher(t, d)()
		for range 2 {
			cluster.startMove()
			advance(time.Second)
			cluster.abortMove()
			advance(time.Second)
		}
		expectEqual(t, "calls", calls.summaries(), []string{
			"0 none→learner #1", "0 learner→none #1", "0 none→learner #1", "0 learner→none #1",
		})
		if log := out.String(); log != "" {
			t.Errorf("log = %s, want it empty", log)
		}
	})
}

func TestDispatcher_SkipsCopyAbortedWhileQueued(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 2, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		cluster.commit(fsm.Place{Partition: 1, Replicas: []string{"a", "b"}})
		config := cluster.config("b", 1)
		config.Parallel = 1
		d := hooks.New(config)
		block := make(chan struct{})
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.Partition == 0 {
				t.Errorf("the hook received %s→%s for an aborted copy", tr.Before, tr.After)
			}
			<-block
			return errors.New("not now")
		})
		defer startDispatcher(t, d)()
		advance(time.Second) // partition 1 holds the only slot
		cluster.startMove()
		advance(time.Second)
		cluster.abortMove()
		advance(time.Second)
		close(block)
		advance(time.Second)
	})
}
