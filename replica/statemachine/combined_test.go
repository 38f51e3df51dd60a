package statemachine_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// These tests combine a fault of the application with an operation of the cluster.

// runCustom runs a test in virtual time, on a cluster with one partition and a declaration of its own.
func runCustom(
	t *testing.T, nodes, factor int, declare func(*clusterkit.ClusterKit, *faults) app, test func(*testing.T, *cluster),
) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
		setup := func(node *clusterkit.ClusterKit) app { return declare(node, c.faults) }
		c.Cluster = clustertest.NewCluster(t, nodes, setup, func(i int, o *clusterkit.Options) {
			o.Config.PartitionCount, o.Config.ReplicationFactor = 1, factor
			if *logNodes {
				o.Logger = slog.New(slog.NewTextHandler(t.Output(), nil)).With("self", i)
			}
		})
		test(t, c)
	})
}

func (k kind) with(options ...statemachine.Option) func(*clusterkit.ClusterKit, *faults) app {
	return func(node *clusterkit.ClusterKit, f *faults) app { return k.declare(node, f, options...) }
}

// withOneBinary is with for nodes whose restarts do not count as deployments.
func (k kind) withOneBinary(options ...statemachine.Option) func(*clusterkit.ClusterKit, *faults) app {
	return func(node *clusterkit.ClusterKit, f *faults) app {
		must(service.Attach(attach.Of(node))).SetBuild(1)
		return k.declare(node, f, options...)
	}
}

func (f *faults) onSave(hook func(node string) error) {
	withState := func(node string, _ *counterState) error { return hook(node) }
	f.beforeSave.Store(&withState)
}

// The target of a move can replay a log that was never trimmed, and could split the result. It would keep only the
// parent's half, and the source would then give up the only state that has the other one.
func TestSplit_ThatFailsKeepsTheChildThroughAMoveOfItsParent(t *testing.T) {
	runCustom(t, 1, 1, onDisk.with(), func(t *testing.T, c *cluster) {
		c.addToAll(2)
		c.onSave(func(node string) error {
			if node == nodeID(0) {
				return errors.New("the disk is full")
			}
			return nil
		})
		admin := c.Node(0).Admin()
		if err := errors.Join(admin.SplitPartitions(t.Context(), 2), c.Start(1)); err != nil {
			t.Fatal(err)
		}
		parent := c.Node(0).Snapshot().Partitions[0].ID
		if err := admin.MovePartition(t.Context(), parent, nodeID(0), nodeID(1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second) // The move has every chance to finish.
		c.beforeSave.Store(nil)
		c.awaitAllApplying()
		c.check()
	})
}

// strictCounters is like a database with a deferred constraint: the commit fails if a total is negative.
type strictCounters struct{ durableCounters }

func (c strictCounters) Batch(apply func() error) error {
	return c.durableCounters.Batch(func() error {
		err := apply()
		for _, total := range c.Totals {
			if total < 0 {
				return errors.New("a total is negative")
			}
		}
		return err
	})
}

func declareStrict(node *clusterkit.ClusterKit, f *faults) app {
	set := statemachine.New(node, machineName, func(dir string) (strictCounters, error) {
		c, err := f.open(node.GetMyNodeID(), dir)
		return strictCounters{durableCounters{c}}, err
	})
	read := func(ctx context.Context, key string, read func(*counters) error) error {
		return set.Read(ctx, key, func(c strictCounters) error { return read(c.counters) })
	}
	return app{Proposer: &set.Proposer, read: read}
}

// A replay puts the acknowledged commands into one batch with the bad one.
func TestSkip_KeepsTheCommandsBeforeOneThatFailsTheCommit(t *testing.T) {
	runCustom(t, 3, 3, declareStrict, func(t *testing.T, c *cluster) {
		c.addToAll(2)
		if _, err := c.App(0).Propose(t.Context(), "alice", add{Amount: -1}); !errors.Is(err, replica.ErrUnknown) {
			t.Fatalf("the command returned %v, want ErrUnknown", err)
		}
		c.Restart(0, 1, 2)
		c.succeed(c.skip("alice", true))
		c.awaitAllApplying()
		c.check()
	})
}

func TestSave_ThatHangsOnAFollowerDoesNotStopThePartition(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates a minute")
	}
	fast := statemachine.WithApplyTimeout(time.Second)
	runCustom(t, 3, 3, inMemory.with(smallLog, fast), func(t *testing.T, c *cluster) {
		victim, resume := (c.ownerOf("alice")+1)%3, make(chan struct{})
		c.onSave(func(node string) error {
			if node == nodeID(victim) {
				<-resume
			}
			return nil
		})
		large := add{Amount: 1, Note: strings.Repeat("x", 512<<10)}
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		for range 20 { // The log has room for 8 MiB.
			total, err := c.App(0).Propose(ctx, "alice", large)
			if err != nil {
				t.Error(err)
				break
			}
			c.totals["alice"] = total
			time.Sleep(time.Second)
		}
		close(resume)
		c.awaitAllApplying()
		c.check()
	})
}

func TestCopy_TriesAnotherSourceIfASaveHangs(t *testing.T) {
	fast := statemachine.WithApplyTimeout(time.Second)
	runCustom(t, 3, 3, onDisk.with(smallLog, fast), func(t *testing.T, c *cluster) {
		primary := c.ownerOf("alice")
		source, absent := (primary+1)%3, (primary+2)%3
		c.Kill(absent)
		c.awaitTrims()
		hang, endHang := context.WithCancel(t.Context())
		defer endHang()
		c.onSave(func(node string) error {
			if node == nodeID(source) {
				<-hang.Done()
			}
			return nil
		})
		c.openTime.Store(int64(time.Second))
		c.Restart(absent)
		c.await("the replica has a copy", func() bool { return c.copies(absent) == 1 })
		endHang() // A comparison saves a snapshot too.
		c.check()
	})
}

func TestSlowOpen_DoesNotStopTheTablesOfItsPartition(t *testing.T) {
	var table atomic.Pointer[replica.Table[string]]
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		declared := replica.New[string](node, "names", replica.Options{})
		if node.GetMyNodeID() == nodeID(0) {
			table.Store(declared)
		}
		return onDisk.declare(node, f, smallLog)
	}
	runCustom(t, 3, 3, declare, func(t *testing.T, c *cluster) {
		c.addToAll(10)
		c.Kill(1)
		c.addToAll(1)
		c.Kill(2)
		c.openTime.Store(int64(time.Minute))
		c.Restart(1, 2)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if err := table.Load().Set(ctx, "alice", "Alice"); err != nil {
			t.Error(err)
		}
		c.openTime.Store(0) // The comparisons open snapshots.
		c.awaitAllApplying()
		c.check()
	})
}

func TestDrain_KeepsTheStateOfAMachineThatHasStoppedEverywhere(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates a minute")
	}
	runCustom(t, 3, 3, onDisk.with(smallLog), func(t *testing.T, c *cluster) {
		c.addToAll(10)
		c.poison("alice")
		if err := c.Start(3, 4, 5); err != nil {
			t.Fatal(err)
		}
		for node := range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			_ = c.Node(3).Admin().Drain(ctx, nodeID(node), nil) // It continues after the deadline.
			cancel()
		}
		c.beforeApply.Store(nil)
		c.totals["alice"] += 1000
		c.await("the old nodes have no replica", func() bool {
			return c.status(0, 0).Phase == "" && c.status(1, 0).Phase == "" && c.status(2, 0).Phase == ""
		})
		c.awaitAllApplying()
		c.check()
	})
}

// pausingCounters has a Checksum that first calls pause.
type pausingCounters struct {
	*counters
	pause func()
}

func (c pausingCounters) Checksum() (uint64, error) {
	c.pause()
	return c.counters.Checksum()
}

func TestChecksum_ThatHangsOnAFollowerDoesNotStopThePartition(t *testing.T) {
	var victim atomic.Value
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		set := statemachine.New(node, machineName, func(dir string) (pausingCounters, error) {
			c, err := f.open(node.GetMyNodeID(), dir)
			return pausingCounters{counters: c, pause: func() {
				for victim.Load() == node.GetMyNodeID() {
					time.Sleep(time.Second)
				}
			}}, err
		})
		return app{Proposer: &set.Proposer}
	}
	runCustom(t, 3, 3, declare, func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		victim.Store(nodeID((c.ownerOf("alice") + 1) % 3))
		defer victim.Store("")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		topology := attach.Of(c.Node(0)).Topology()
		if _, err := c.manager(0).Checksums(ctx, topology, topology.Table(machineName), 0); err == nil {
			t.Error("the comparison has not waited for the follower")
		}
		for range 8 {
			c.add(0, "alice", 1)
			time.Sleep(time.Second)
		}
	})
}

func TestSkip_RollsBackAHangingCommandThatReturnsLater(t *testing.T) {
	runCustom(t, 3, 3, onDisk.with(smallLog), func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		resume := make(chan struct{})
		c.onApply(func(_ string, command *command) error {
			if command.Value.Note != "" {
				<-resume
			}
			return nil
		})
		synced := add{Amount: 1000, Note: strings.Repeat("x", 4<<10)} // It is large enough for a Sync.
		if _, err := c.App(0).Propose(t.Context(), "alice", synced); !errors.Is(err, replica.ErrUnknown) {
			t.Errorf("the command returned %v, want ErrUnknown", err)
		}
		c.succeed(c.skip("alice", false))
		close(resume)
		c.awaitAllApplying()
		c.add(0, "alice", 1)
		c.check()
	})
}
