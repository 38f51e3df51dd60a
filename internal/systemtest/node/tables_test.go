package node_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// fakeTables is a Service without data.
type fakeTables struct {
	attach.Tables
	// While copying or writing is set, a learner or a revoked primary is not done.
	copying, writing atomic.Bool
	// takeover returns how long WaitServing blocks for a partition. It may be nil.
	takeover func(partition int) time.Duration
	// copies and drains count the calls of FinishCopy and Drain.
	copies, drains atomic.Int64
}

func (f *fakeTables) Open(attach.TablesConfig) (attach.Replicas, error) { return f, nil }
func (f *fakeTables) AwaitOpen(context.Context) bool                    { return true }
func (f *fakeTables) Declarations() []fsm.TableDeclaration              { return nil }
func (f *fakeTables) AdjustForTests(func() time.Duration, uint64)       {}
func (f *fakeTables) Run(context.Context) error                         { return nil }
func (f *fakeTables) ReadyObstacle() string                             { return "" }
func (f *fakeTables) MachineProblems() []topology.ServiceProblem        { return nil }
func (f *fakeTables) BuildWarnings() []public.Problem                   { return nil }
func (f *fakeTables) SplitObstacle() string                             { return "" }

func (f *fakeTables) AdvanceClock(int, time.Duration) (func() bool, bool) { return nil, false }

func (f *fakeTables) Position(context.Context, int, uint64) (last, committed topology.Position, err error) {
	return topology.Position{Known: true}, topology.Position{}, nil
}

func (f *fakeTables) FinishCopy(int, uint64) bool {
	f.copies.Add(1)
	return f.copying.Load()
}

func (f *fakeTables) WaitServing(ctx context.Context, partition int, _ uint64) error {
	if f.takeover != nil && !wakeup.Sleep(ctx, f.takeover(partition)) {
		return ctx.Err()
	}
	return nil
}

func (f *fakeTables) Drain(context.Context, int, uint64) error {
	f.drains.Add(1)
	if f.writing.Load() {
		return errors.New("writes are in flight")
	}
	return nil
}

func attachTables(t *testing.T, n *Node, tables *fakeTables) {
	t.Helper()
	if _, err := n.Host().AttachTables(func(attach.Host) attach.Tables { return tables }); err != nil {
		t.Fatal(err)
	}
}

// startWithTables starts a node whose hook fails twice for a role. The tables must not be called before it succeeds.
func startWithTables(t *testing.T, c *cluster, tables *fakeTables, role topology.Role) *Node {
	t.Helper()
	c.configure = func(o *clusterkit.Options) { o.Config.PartitionCount, o.Config.ReplicationFactor = 1, 2 }
	c.setUp = func(n *Node) {
		attachTables(t, n, tables)
		var succeeded atomic.Bool
		n.OnTransition(func(_ context.Context, transition hooks.Transition) error {
			if transition.After != role || succeeded.Load() {
				return nil
			}
			if tables.copies.Load()+tables.drains.Load() > 0 {
				t.Errorf("the node called the tables before the hook for the role %s had succeeded", role)
			}
			if transition.Attempt <= 2 {
				return errors.New("not yet")
			}
			succeeded.Store(true)
			return nil
		})
	}
	return c.add()
}

func TestMove_WaitsForHooksAndTables(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		var source, target fakeTables
		source.writing.Store(true)
		target.copying.Store(true)
		first := startWithTables(t, c, &source, topology.RoleRevoked)
		startWithTables(t, c, &target, topology.RoleLearner)
		partition := func() *topology.Partition { return first.Topology().Partitions[0] }

		awaitCondition(t, "repeated calls of FinishCopy", func() bool { return target.copies.Load() >= 3 })
		if partition().InSync() != 1 {
			t.Fatal("the learner is in-sync before it has copied the tables")
		}
		target.copying.Store(false)
		awaitCondition(t, "two in-sync replicas", func() bool { return partition().InSync() == 2 })

		err := first.Operator.Operate(t.Context(), fsm.SetIntent{
			Node: "node-1", UUID: first.Topology().Node("node-1").UUID, Intent: topology.IntentDrain,
		})
		if err != nil {
			t.Fatal(err)
		}
		awaitCondition(t, "repeated calls of Drain", func() bool { return source.drains.Load() >= 3 })
		if partition().Primary != "node-1" {
			t.Fatal("the primary role has moved before the tables have drained")
		}
		source.writing.Store(false)
		awaitCondition(t, "a new primary", func() bool { return partition().Primary == "node-2" })
	})
}
