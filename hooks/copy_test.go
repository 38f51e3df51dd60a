package hooks_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// startBackgroundCopy lets the learner c copy from a, with a hook that returns immediately. It counts the calls.
func startBackgroundCopy(t *testing.T, sourceKnows <-chan struct{}) (*fakeCluster, *atomic.Int32) {
	cluster := newFakeCluster(t, 1, "a", "b", "c")
	cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b", "c"}})
	session := cluster.Topology().Partitions[0].Replica("c").Session
	cluster.commit(fsm.Ack{Node: "b", Incarnation: 1, Session: session, Step: fsm.AckCopied})
	config := cluster.config("c", 1)
	config.MinCopyTime = time.Minute
	config.WaitVersion = func(_ context.Context, addr string, version uint64) error {
		if addr != "a:2" || version < session {
			t.Errorf("waited for version %d on %s, want %d on a:2", version, addr, session)
		}
		<-sourceKnows
		return nil
	}
	var calls atomic.Int32
	d := hooks.New(config)
	d.OnPartitionChange(func(_ string, _, to *public.Node) {
		if to.ID == "c" {
			calls.Add(1)
		}
	})
	startDispatcher(t, d)
	synctest.Wait()
	return cluster, &calls
}

func TestChangeFunc_WaitsUntilTheSourceKnowsTheLearner(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		sourceKnows := make(chan struct{})
		_, calls := startBackgroundCopy(t, sourceKnows)
		before := calls.Load()
		close(sourceKnows)
		synctest.Wait()
		if before != 0 || calls.Load() != 1 {
			t.Errorf("%d calls before the source has responded and %d after, want 0 and 1", before, calls.Load())
		}
	})
}

func TestChangeFunc_CopyCountsOnlyIfItsSourceStaysInSync(t *testing.T) {
	t.Parallel()
	for restarts, want := range map[bool]topology.ReplicaState{
		false: topology.ReplicaInSync, true: topology.ReplicaOut,
	} {
		bubble.Test(t, func(t *testing.T) {
			sourceKnows := make(chan struct{})
			close(sourceKnows)
			cluster, _ := startBackgroundCopy(t, sourceKnows)
			partition := func() *topology.Partition { return cluster.Topology().Partitions[0] }
			// Unlike a failover, a handover keeps the session of the learner.
			cluster.commit(fsm.MoveStart{
				Version: partition().Version, From: "a", To: "b", RoleOnly: true, Reason: topology.ReasonStop,
			})
			cluster.commit(fsm.Ack{Node: "a", Incarnation: 1, Session: partition().Move.Session, Step: fsm.AckRevoked})
			if restarts {
				cluster.register("a", secondIncarnation)
			}
			time.Sleep(time.Minute + time.Second)
			if got := partition().Replica("c").State; got != want {
				t.Errorf("the source restarts: %t; the replica is %v, want %v", restarts, got, want)
			}
		})
	}
}
