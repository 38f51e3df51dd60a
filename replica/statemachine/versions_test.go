package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// migrationsKey is the entry of counterState.Histories that counts the calls of Migrate.
const migrationsKey = "migrations"

// migratingCounters fails the test unless its state has had exactly the migrations that a call implies.
type migratingCounters struct {
	*counters
	cluster *versionedCluster
}

func (m migratingCounters) wantVersion(version int) {
	if got := 1 + int(m.Histories[migrationsKey]); got != version {
		m.cluster.t.Errorf("a state on %s has version %d; want %d", m.node, got, version)
	}
}

func (m migratingCounters) Apply(command statemachine.Command[add]) (int64, error) {
	m.wantVersion(command.Version)
	return m.counters.Apply(command)
}

func (m migratingCounters) Migrate(version int) error {
	m.wantVersion(version - 1)
	m.Histories[migrationsKey]++
	for key := range m.Totals {
		m.Histories[key] += m.Last // The replicas differ unless all migrate after the same command.
	}
	if hook := m.cluster.afterMigrate.Load(); hook != nil {
		return (*hook)(m.counters)
	}
	return nil
}

func (m migratingCounters) Prune(keep func(string) bool) error {
	return m.counters.Prune(func(key string) bool { return key == migrationsKey || keep(key) })
}

type durableMigratingCounters struct{ migratingCounters }

func (m durableMigratingCounters) Sync() error { return m.write(m.dir) }

// versionedCluster runs builds that declare versions.
type versionedCluster struct {
	*cluster
	// build is the version of the nodes that start from now on.
	build        int
	afterMigrate atomic.Pointer[func(*counters) error]
}

func declareVersioned[M statemachine.Machine[add, int64]](
	c *versionedCluster, node *clusterkit.ClusterKit, wrap func(migratingCounters) M, unwrap func(M) *counters,
) app {
	build := c.build
	set := statemachine.New(node, machineName, func(dir string) (M, error) {
		opened, err := c.open(node.GetMyNodeID(), dir)
		if int(opened.Histories[migrationsKey]) >= build {
			c.t.Errorf("build %d has opened a newer state", build)
		}
		return wrap(migratingCounters{counters: opened, cluster: c}), err
	}, tinyLog, statemachine.WithVersion(build))
	return app{Proposer: &set.Proposer, read: func(ctx context.Context, key string, read func(*counters) error) error {
		return set.Read(ctx, key, func(m M) error { return read(unwrap(m)) })
	}}
}

func newVersionedCluster(t *testing.T, k kind, nodes, build int) *versionedCluster {
	c := &versionedCluster{cluster: &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}, build: build}
	setup := func(node *clusterkit.ClusterKit) app {
		if k == inMemory {
			return declareVersioned(c, node, func(m migratingCounters) migratingCounters { return m },
				func(m migratingCounters) *counters { return m.counters })
		}
		wrap := func(m migratingCounters) durableMigratingCounters { return durableMigratingCounters{m} }
		return declareVersioned(c, node, wrap, func(m durableMigratingCounters) *counters { return m.counters })
	}
	c.Cluster = clustertest.NewCluster(t, nodes, setup, func(_ int, o *clusterkit.Options) {
		o.Config.PartitionCount = 2
	})
	c.addToAll(1)
	return c
}

// deployVersion restarts nodes together with another build. They need not become ready.
func (c *versionedCluster) deployVersion(build int, nodes ...int) {
	c.t.Helper()
	c.build = build
	c.succeed(c.Stop(nodes...), c.Start(nodes...))
	for _, node := range nodes {
		c.await("the node has registered", func() bool { return c.manager(node) != nil })
	}
}

func (c *versionedCluster) upgrade(version int) error {
	admin := replica.AdminOf(c.Node(c.anyNode()))
	return admin.AlterTable(c.t.Context(), machineName, replica.TableChange{Version: &version})
}

// checkVersion reads the version of all partitions immediately, and then checks the cluster.
func (c *versionedCluster) checkVersion(version int) {
	c.t.Helper()
	for i := range keyCount {
		c.succeed(c.App(c.ownerOf(keyName(i))).read(c.t.Context(), keyName(i), func(m *counters) error {
			migratingCounters{counters: m, cluster: c}.wantVersion(version)
			return nil
		}))
	}
	c.addToAll(1)
	c.check()
}

func (c *versionedCluster) awaitStoppedBy(cause string, nodes ...int) {
	c.t.Helper()
	for _, node := range nodes {
		c.await(fmt.Sprintf("node %d reports %q", node, cause), func() bool {
			return slices.ContainsFunc(c.Node(node).Health().Problems, func(p clusterkit.Problem) bool {
				isOwn := p.Kind == topology.ProblemMachineStopped && p.Subject.Node == nodeID(node)
				return isOwn && strings.Contains(p.Error, cause)
			})
		})
	}
}

func TestUpgrade_NeedsAllNodesAndEndsRollbacks(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newVersionedCluster(t, k, 3, 1)
		c.deployVersion(3, 0, 1, 2)
		c.WaitHealthy()
		c.deployVersion(1, 2)
		c.WaitHealthy()
		c.checkVersion(1)
		want := map[string]int{"node-0": 3, "node-1": 3, "node-2": 1}
		if got := c.describe(); got.Version != 1 || !maps.Equal(got.SupportedVersions, want) {
			t.Errorf("the version is %d, and the nodes support %v", got.Version, got.SupportedVersions)
		}
		c.succeed(c.Stop(2))
		wantRefusal(t, c.upgrade(2), clusterkit.ErrConflict, "not supported by node-2")

		c.build = 3
		c.Restart(2)
		c.WaitHealthy()
		stop := c.startLoad(0)
		c.succeed(c.upgrade(3), c.upgrade(3))
		stop()
		c.checkVersion(3)
		wantRefusal(t, c.upgrade(2), clusterkit.ErrConflict, "cannot be lowered")

		c.deployVersion(2, 2)
		c.awaitStoppedBy("it supports version 2, and the machine has version 3", 2)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if c.Node(2).WaitReady(ctx) == nil {
			t.Error("the older build is ready")
		}
		c.addToAll(1)
		c.deployVersion(3, 2)
		c.check()
		if copies := c.copies(2); copies != 0 {
			t.Errorf("the node has needed %d snapshots after the older build", copies)
		}
	})
}

func TestUpgrade_ReachesAbsentNewAndSplitReplicas(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newVersionedCluster(t, k, 3, 2)
		c.checkVersion(2)
		c.deployVersion(3, 0, 1, 2)
		c.WaitHealthy()
		c.succeed(c.Stop(2), c.upgrade(3))
		c.addToAll(1)
		c.Restart(2)
		c.splitTo(4)
		c.awaitTrims()
		c.Restart(3)
		c.check()
		c.Kill(0, 1, 2, 3)
		c.Restart(0, 1, 2, 3)
		c.WaitHealthy()
		c.checkVersion(3)
	})
}

func TestMigrate_LosesNothingIfItFails(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newVersionedCluster(t, k, 2, 1)
		c.deployVersion(2, 0, 1)
		c.WaitHealthy()
		c.addToAll(1)
		for _, failure := range []struct {
			cause string
			end   func(*counters) error
		}{
			{"Migrate(2): no such column", func(*counters) error { return errors.New("no such column") }},
			{"Migrate(2): panic", func(*counters) error { panic("bug") }},
			{"checking the migrated state", func(m *counters) error { m.Last = 0; return nil }},
		} {
			c.afterMigrate.Store(new(func(m *counters) error {
				clear(m.Totals)
				return errors.Join(m.write(m.dir), failure.end(m))
			}))
			c.succeed(c.upgrade(2))
			c.awaitStoppedBy(failure.cause, 0, 1)
		}
		_, err := c.App(0).Propose(t.Context(), keyName(0), add{Amount: 1})
		wantRefusal(t, err, replica.ErrUnavailable, "the state is unchanged")
		if copies := c.copies(0) + c.copies(1); copies != 0 {
			t.Errorf("the nodes have exchanged %d states that fail in the same way", copies)
		}

		// Node 1 keeps failing, and so has to copy the migrated state.
		c.afterMigrate.Store(new(func(m *counters) error {
			if m.node == nodeID(1) {
				return errors.New("bad disk")
			}
			return nil
		}))
		c.deployVersion(2, 0, 1)
		c.awaitAllApplying()
		c.WaitHealthy()
		c.checkVersion(2)
	})
}

func TestMigrate_SurvivesACrashAndALoss(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newVersionedCluster(t, k, 3, 1)
		c.deployVersion(2, 0, 1, 2)
		c.WaitHealthy()
		c.addToAll(1)
		var halfDone atomic.Int32
		restarted := make(chan struct{})
		c.afterMigrate.Store(new(func(m *counters) error {
			clear(m.Totals)
			err := m.write(m.dir)
			halfDone.Add(1)
			<-restarted
			return err
		}))
		c.succeed(c.upgrade(2))
		c.await("all replicas are migrating", func() bool { return halfDone.Load() == 6 })
		c.Kill(0, 1, 2)
		c.afterMigrate.Store(nil)
		c.Restart(0, 1, 2)
		close(restarted)
		c.WaitHealthy()
		c.checkVersion(2)

		// A partition that starts again from an empty state has lost its upgrade too.
		lost := c.loseOnlyReplicas(1)
		if len(lost) == 0 {
			t.Fatal("node 1 had no partition")
		}
		c.awaitAllApplying()
		c.checkVersion(2)
	})
}

func TestMigrate_MayTakeMinutes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newVersionedCluster(t, onDisk, 2, 1)
		c.deployVersion(2, 0, 1)
		c.WaitHealthy()
		epoch := c.partitionOf(keyName(0)).Epoch
		c.afterMigrate.Store(new(func(*counters) error {
			time.Sleep(6 * time.Minute) // That is more than open may take.
			return nil
		}))
		c.succeed(c.upgrade(2))
		_, err := c.App(0).Propose(t.Context(), keyName(0), add{Amount: 1})
		wantRefusal(t, err, replica.ErrUnavailable, string(machine.PhaseMigrating))
		c.wantText("the problem", c.awaitProblems(topology.ProblemMachineBlocked, 2)[0].Error, "migrating")

		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Minute)
		defer cancel()
		must(c.App(0).Propose(ctx, keyName(0), add{}))
		c.checkVersion(2)
		if p := c.partitionOf(keyName(0)); p.Epoch != epoch {
			t.Errorf("the migration has caused a failover: %+v", p)
		}
	})
}

func TestRestore_AcrossVersions(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		overwrite := tablebackup.Options{Tables: onlyMachine.Tables, Overwrite: true}
		c := newVersionedCluster(t, k, 1, 1)
		older := c.backUp()
		c.deployVersion(2, 0)
		c.WaitHealthy()
		c.succeed(c.upgrade(2))
		newer := c.backUp()
		c.restore(older, overwrite)
		c.checkVersion(2)

		c.deployVersion(1, 0)
		c.awaitStoppedBy("this build is too old", 0)
		wantRefusal(t, c.importChunk(newer.plan(overwrite).Check()), replica.ErrInvalid, "version 2 in the backup")
		c.restore(older, overwrite)
		c.WaitHealthy()
		c.checkVersion(1)

		c.deployVersion(2, 0)
		c.WaitHealthy()
		c.restore(newer, overwrite)
		c.checkVersion(2)
	})
}
