package statemachine_test

import (
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// backup does what "clusterkit backup" does.
type backup struct {
	chunks []*tablebackup.Chunk
	cursor string
	// totals are those that were acknowledged when the backup began.
	totals map[string]int64
}

func (c *cluster) beginBackup() *backup {
	c.mu.Lock()
	defer c.mu.Unlock()
	return &backup{totals: maps.Clone(c.totals)}
}

func (b *backup) isDone() bool { return len(b.chunks) > 0 && b.cursor == "" }

// exportChunk adds one chunk to a backup. No request may take long, whatever the machine does.
func (c *cluster) exportChunk(b *backup) error {
	started := time.Now()
	data, cursor, err := service.Of(attach.Of(c.Node(c.Running()[0]))).Export(c.t.Context(), b.cursor)
	if took := time.Since(started); took > 15*time.Second {
		c.t.Errorf("one chunk took %v", took)
	}
	if err == nil {
		b.chunks, b.cursor = append(b.chunks, must(tablebackup.Parse(data))), cursor
	}
	return err
}

func (c *cluster) finishBackup(b *backup) error {
	for !b.isDone() {
		if len(b.chunks) > 1000 {
			c.t.Fatal("the backup does not end")
		}
		if err := c.exportChunk(b); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) backUp() *backup {
	c.t.Helper()
	b := c.beginBackup()
	c.succeed(c.finishBackup(b))
	return b
}

func (b *backup) plan(options tablebackup.Options) *tablebackup.Plan {
	return must(tablebackup.PlanOf(b.chunks, options))
}

func (c *cluster) importChunk(chunk *tablebackup.Chunk) error {
	return service.Of(attach.Of(c.Node(c.Running()[0]))).Import(c.t.Context(), must(json.Marshal(chunk)))
}

// loadBackup sends all requests of a restore but the last, each of them twice. The result sends the last one.
func (c *cluster) loadBackup(b *backup, options tablebackup.Options) (publish func() error) {
	c.t.Helper()
	requests := append([]*tablebackup.Chunk{b.plan(options).Check()}, must(tablebackup.Requests(b.chunks, options))...)
	last := len(requests) - 1
	for _, request := range requests[:last] {
		c.succeed(c.importChunk(request), c.importChunk(request))
	}
	return func() error { return c.importChunk(requests[last]) }
}

// restore restores a backup that was made without load, and expects its totals from then on.
func (c *cluster) restore(b *backup, options tablebackup.Options) {
	c.t.Helper()
	c.succeed(c.loadBackup(b, options)())
	c.totals = maps.Clone(b.totals)
}

func (c *cluster) succeed(errs ...error) {
	c.t.Helper()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

func skipLongBackupTest(t *testing.T) {
	if testing.Short() {
		t.Skip("the test runs several restarts, splits or large snapshots")
	}
}

func wantRefusal(t *testing.T, err, want error, text string) {
	t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v; want %v with %q", err, want, text)
	}
}

func (c *cluster) splitTo(count int) {
	c.t.Helper()
	c.WaitHealthy()
	c.await("the split succeeds", func() bool {
		return c.Node(c.Running()[0]).Admin().SplitPartitions(c.t.Context(), count) == nil
	})
	c.WaitHealthy()
}

// temporaryDirs counts the directories of a node that hold no current state.
func (c *cluster) temporaryDirs(node int) int {
	return len(must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(node)), "*", "*", "tmp-*"))))
}

// paddingKey is a key whose name makes the archive of its partition longer than a page.
var paddingKey = "{padding}" + strings.Repeat("x", 1<<20)

// padSnapshots makes each snapshot take some time and several pages.
func (c *cluster) padSnapshots(delay time.Duration) {
	c.beforeSave.Store(new(func(_ string, state *counterState) error {
		time.Sleep(delay)
		state.Histories[paddingKey] = 0
		return nil
	}))
}

// tinyLog makes the primaries trim after about 15 commands.
var tinyLog = statemachine.WithRetainBytes(1 << 10)

var onlyMachine = tablebackup.Options{Tables: []string{machineName}}

func TestRestore_IntoAnotherCluster(t *testing.T) {
	skipLongBackupTest(t)
	forEachKind(t, func(t *testing.T, k kind) {
		// The target is the older cluster, so the indexes in the backup are above its revisions.
		target := newCluster(t, k, 3, tinyLog)
		time.Sleep(10 * time.Second)
		source := newCluster(t, k, 1, tinyLog)
		source.addToAll(5)
		b := source.backUp()
		source.Kill(0)
		target.check() // Comparing the replicas does not count as a use.

		target.restore(b, onlyMachine)
		target.Kill(0, 1, 2)
		target.Restart(0, 1, 2)
		target.check()
		wantRefusal(t, target.importChunk(b.plan(onlyMachine).Check()), clusterkit.ErrConflict, "--overwrite")
		target.addToAll(1)
		target.check()
	})
}

func TestRestore_ReachesANodeThatJoinsLater(t *testing.T) {
	skipLongBackupTest(t)
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.addToAll(1)
		c.restore(c.backUp(), tablebackup.Options{Tables: onlyMachine.Tables, Overwrite: true})
		c.check()
		c.await("a trim has deleted the archives", func() bool {
			return !slices.ContainsFunc(c.manager(0).Statuses(), func(s machine.Status) bool { return s.Floor == 0 })
		})
		c.Restart(3)
		c.await("the new node has copied a state", func() bool { return c.copies(3) > 0 })
		c.addToAll(1)
		c.check()
	})
}

func TestRestore_ReachesANodeThatWasDown(t *testing.T) {
	skipLongBackupTest(t)
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.addToAll(1)
		b := c.backUp()
		c.addToAll(1)
		c.Kill(2)
		c.addToAll(1)
		c.restore(b, tablebackup.Options{Tables: onlyMachine.Tables, Overwrite: true})
		c.addToAll(1)
		c.Restart(2)
		c.check()
	})
}

func TestRestore_IntoMorePartitions(t *testing.T) {
	skipLongBackupTest(t)
	forEachKind(t, func(t *testing.T, k kind) {
		source := newCluster(t, k, 1)
		source.addToAll(3)
		b := source.backUp()
		source.Kill(0)

		target := newCluster(t, k, 3)
		publish := target.loadBackup(b, tablebackup.Options{})
		target.splitTo(8)
		wantRefusal(t, publish(), clusterkit.ErrConflict, "were split during the restore")
		target.restore(b, tablebackup.Options{})
		target.check()
		target.addToAll(1)
		target.splitTo(16)
		target.check()
	})
}

func TestBackup_SurvivesAFailoverAndASplitUnderLoad(t *testing.T) {
	skipLongBackupTest(t)
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.addToAll(2)
		c.padSnapshots(0)
		stop := c.startLoad(0)
		b := c.beginBackup()
		for hasFailed, hasSplit := false, false; !hasSplit; {
			c.succeed(c.exportChunk(b))
			parts := b.chunks[len(b.chunks)-1].Parts
			last := parts[len(parts)-1]
			owner := nodeNumber(c.Node(0).Snapshot().Partitions[last.Snapshot.Partition].Primary)
			switch {
			case last.Last:
			case !hasFailed && owner != 0:
				c.Kill(owner)
				c.succeed(c.exportChunk(b))
				c.Restart(owner)
				hasFailed = true
			case hasFailed && last.Snapshot.Partition > 0 && !last.Repeats:
				stop()
				c.beforeSave.Store(nil)
				c.splitTo(8)
				hasSplit = true
			}
		}
		c.succeed(c.finishBackup(b))
		if m := b.plan(onlyMachine).Tables[0]; m.FirstPartitions != 4 || m.Partitions != 8 {
			t.Errorf("the archives have %d to %d partitions, want 4 to 8", m.FirstPartitions, m.Partitions)
		}

		c.succeed(c.loadBackup(b, tablebackup.Options{Overwrite: true})())
		for key, latest := range c.totals {
			got, err := c.total(key)
			if err != nil || got < b.totals[key] || got > latest {
				t.Errorf("%s has the total %d, %v; want %d to %d", key, got, err, b.totals[key], latest)
			}
			c.totals[key] = got
		}
		c.addToAll(1)
		c.check()
	})
}

func TestBackup_WaitsForASlowSnapshotWhileCommandsContinue(t *testing.T) {
	skipLongBackupTest(t)
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 1)
		c.addToAll(1)
		c.padSnapshots(40 * time.Second)
		b := c.beginBackup()
		for !b.isDone() {
			c.succeed(c.exportChunk(b))
			started := time.Now()
			if c.add(0, keyName(len(b.chunks)%keyCount), 0); time.Since(started) > 100*time.Millisecond {
				t.Fatalf("a command took %v", time.Since(started))
			}
		}
		synctest.Wait()
		if count := c.temporaryDirs(0); count > 0 {
			t.Errorf("the backup has left %d snapshots", count)
		}
		c.restore(b, tablebackup.Options{Overwrite: true})
		c.check()
	})
}

func TestBackup_DeletesAnAbandonedSnapshot(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 1)
		c.padSnapshots(0)
		for name, end := range []func(){func() { time.Sleep(3 * time.Minute) }, func() { c.succeed(c.Stop(0)) }} {
			c.succeed(c.exportChunk(c.beginBackup()))
			before := c.temporaryDirs(0)
			end()
			if after := c.temporaryDirs(0); before != 1 || after != 0 {
				t.Errorf("case %d: the node has %d snapshots and then %d, want 1 and 0", name, before, after)
			}
		}
	})
}

func TestBackup_IsIncompleteIfAMachineHasNoSnapshot(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 1, statemachine.WithApplyTimeout(time.Second))
		c.addToAll(1)
		c.beforeSave.Store(new(func(string, *counterState) error { return errors.New("the disk is full") }))
		c.wantGap(c.backUp(), 4, "the disk is full")

		c.padSnapshots(70 * time.Second)
		c.wantGap(c.backUp(), 4, "WithApplyTimeout")
		time.Sleep(10 * time.Second)
		c.beforeSave.Store(nil)

		c.addToAll(1)
		c.Kill(0) // The directories lack the commands since the last Sync.
		c.undeclared.Store(nodeID(0), true)
		c.Restart(0)
		c.wantGap(c.backUp(), 4, "does not declare the machine")

		c.undeclared.Clear()
		c.beforeApply.Store(new(func(string, *statemachine.Command[add]) error { return errors.New("a bug") }))
		c.Kill(0)
		c.Restart(0)
		c.wantGap(c.backUp(), 4, "a bug")
	})
}

func TestBackup_SkipsAMachineThatIsDroppedDuringIt(t *testing.T) {
	skipLongBackupTest(t)
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, inMemory, 1)
		c.addToAll(1)
		c.padSnapshots(0)
		c.restore(c.backUp(), tablebackup.Options{Tables: []string{machineName}, As: "copy"})
		b := c.beginBackup()
		isOfCopy := func(part tablebackup.Part) bool { return part.Snapshot.Machine.Name == "copy" }
		for len(b.chunks) == 0 || !slices.ContainsFunc(b.chunks[len(b.chunks)-1].Parts, isOfCopy) {
			c.succeed(c.exportChunk(b))
		}
		c.succeed(attach.Of(c.Node(0)).Operate(t.Context(), fsm.DropTable{Name: "copy"}), c.finishBackup(b))
		if tables := b.plan(tablebackup.Options{}).Tables; len(tables) != 1 || tables[0].Name != machineName {
			t.Errorf("the backup has %+v", tables)
		}
	})
}

func TestRestore_KeepsAMachineUntilTheNodesDeclareIt(t *testing.T) {
	skipLongBackupTest(t)
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.addToAll(2)
		b := c.backUp()
		restartAll := func() {
			c.Kill(c.Running()...)
			c.Restart(0, 1, 2)
			c.WaitHealthy()
		}
		for i := range 3 {
			c.undeclared.Store(nodeID(i), true)
		}
		restartAll()
		c.succeed(attach.Of(c.Node(0)).Operate(t.Context(), fsm.DropTable{Name: machineName}))
		c.restore(b, onlyMachine)
		// Such a machine is part of the next backup, but no node could check its replacement.
		b = c.backUp()
		wantRefusal(t, c.loadBackup(b, overwrite)(), clusterkit.ErrConflict, "table drop")
		c.succeed(attach.Of(c.Node(0)).Operate(t.Context(), fsm.DropTable{Name: machineName}))
		c.restore(b, onlyMachine)
		c.undeclared.Clear()
		restartAll()
		c.check()
		c.addToAll(1)
	})
}

func TestRestore_ReplacesAUsedMachineAtOneMoment(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		const inBackup, later = 1_000_000, 2_000_000
		c := newCluster(t, k, 3, tinyLog)
		addToEach := func(amount int64) {
			for i := range keyCount {
				c.add(0, keyName(i), amount)
			}
		}
		addToEach(inBackup)
		b := c.backUp()
		addToEach(later)
		publish := c.loadBackup(b, tablebackup.Options{Tables: []string{machineName}, Overwrite: true})

		// Once any call has seen the restored state, no later call may see the old one.
		var hasSeenRestored sync.Map
		observe := func(call func() (int64, error)) (total int64, isRestored bool) {
			_, mustBeRestored := hasSeenRestored.Load(true)
			total, err := call()
			if errors.Is(err, replica.ErrAlreadyApplied) {
				return 0, false // The old machine has had the command, and has ended before its result.
			}
			if isRestored = total < later; isRestored {
				hasSeenRestored.Store(true, true)
			}
			if err != nil || total < inBackup || (mustBeRestored && !isRestored) {
				t.Errorf("got %d, %v; the restore was seen before: %t", total, err, mustBeRestored)
			}
			return total, isRestored
		}
		var callers sync.WaitGroup
		for i := range keyCount {
			callers.Go(func() {
				key, want := keyName(i), int64(inBackup)
				for n := 0; n < 2000 && want < inBackup+5 && !t.Failed(); n++ {
					observe(func() (int64, error) { return c.total(key) })
					total, isRestored := observe(func() (int64, error) {
						return c.App(i%3).Propose(t.Context(), key, add{Amount: 1})
					})
					if isRestored {
						if want++; total != want {
							t.Errorf("%s has the total %d, want %d", key, total, want)
						}
					}
					time.Sleep(time.Duration(1+i) * time.Millisecond)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		before := attach.Of(c.Node(0)).Topology()
		err := publish()
		callers.Wait()
		c.succeed(err)
		// A trim that was meant for the old machine must miss the new one.
		sender := service.Of(attach.Of(c.Node(0))).DB().Router()
		trim := protocol.Write{
			Scope: protocol.Key{Table: machineName}, Calls: []protocol.Call{{ID: sender.NewCallID()}},
			Log: protocol.LogChange{Kind: protocol.LogTrim},
		}
		created := before.Table(machineName).Created
		request := protocol.Request{Op: protocol.OpWrite, CatalogVersion: created, Write: trim}
		var response protocol.Response
		err = errors.Join(sender.SendByKey(t.Context(), "", &request, &response), tableerr.FromResponse(&response))
		wantRefusal(t, err, replica.ErrTableDropped, "a restore has replaced")
		for key := range c.totals {
			c.totals[key] = inBackup + 5
		}
		c.check()
		c.await("the old directories are gone", func() bool {
			return len(must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(0)), "*")))) == 1
		})
	})
}

func TestRestore_NeverLosesAConcurrentCommand(t *testing.T) {
	skipLongBackupTest(t)
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		source := newCluster(t, inMemory, 1)
		source.addToAll(1)
		b := source.backUp()
		source.Kill(0)
		refused, published := 0, 0
		for delay := time.Duration(0); published == 0 && delay < time.Second; delay += 15 * time.Millisecond {
			c := newCluster(t, inMemory, 3)
			publish := c.loadBackup(b, onlyMachine)
			for i := range 3 {
				c.Delay(i, 2*time.Millisecond)
			}
			var caller sync.WaitGroup
			caller.Go(func() {
				time.Sleep(delay)
				if _, err := c.App(1).Propose(t.Context(), keyName(0), add{Amount: 100}); err != nil {
					t.Error(err)
				}
			})
			if err := publish(); err == nil {
				published++
				c.totals = maps.Clone(b.totals)
			} else {
				refused++
				wantRefusal(t, err, clusterkit.ErrConflict, "was written to during the restore")
			}
			caller.Wait()
			c.totals[keyName(0)] += 100
			c.check()
			c.Kill(0, 1, 2)
		}
		if refused == 0 || published == 0 {
			t.Errorf("%d restores were refused and %d published, want both", refused, published)
		}
	})
}

// unsplittable is a machine without Prune.
type unsplittable struct{ checksummedMachine }

func TestRestore_RefusesWhatCannotWork(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		source := newCluster(t, inMemory, 1)
		b := source.backUp()
		source.Kill(0)
		for _, test := range []struct {
			partitions     int
			as, hash, want string
		}{
			{partitions: 2, want: "4 partitions or a multiple"},
			{partitions: 6, want: "4 partitions or a multiple"},
			{partitions: 8, want: "give it a Prune method"},
			{partitions: 4, hash: "another", want: "the same hash"},
			{partitions: 4, as: "notes", want: "is a table in the cluster, but a state machine in the backup"},
		} {
			target := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *replica.Table[add] {
				statemachine.New(node, machineName, func(dir string) (unsplittable, error) {
					opened, err := source.open("", dir)
					return unsplittable{opened}, err
				})
				return replica.New[add](node, "notes", replica.Options{})
			}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = test.partitions })
			host := attach.Of(target.Node(0))
			request := b.plan(tablebackup.Options{Tables: onlyMachine.Tables, As: test.as, Overwrite: true}).Begin()
			request.Restore.Hash += test.hash
			err := service.Of(host).Import(t.Context(), must(json.Marshal(request)))
			wantRefusal(t, err, replica.ErrInvalid, test.want)

			request.Restore.Tables = []tablebackup.TableSummary{{Table: topology.Table{Name: machineName}}}
			request.Restore.Overwrite = false
			err = service.Of(host).Import(t.Context(), must(json.Marshal(request)))
			wantRefusal(t, err, replica.ErrInvalid, "is a state machine in the cluster, but a table in the backup")
			if host.Topology().Restore != nil {
				t.Error("a refused restore has begun")
			}
			target.Kill(0)
		}
	})
}

// A restore or a split gives a machine a first state that an empty log cannot rebuild. If the partition then loses its
// only replica, the command that the error recommends must bring the machine back.
func TestPromote_StartsAgainIfTheFirstStateIsLost(t *testing.T) {
	skipLongBackupTest(t)
	for name, prepare := range map[string]func(*cluster){
		"restore": func(c *cluster) {
			c.restore(c.backUp(), tablebackup.Options{Tables: onlyMachine.Tables, Overwrite: true})
		},
		"split": func(c *cluster) {
			c.await("the split", func() bool { return c.Node(0).Admin().SplitPartitions(c.t.Context(), 8) == nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInMemory(t, func(t *testing.T, c *cluster) {
				c.addToAll(1)
				prepare(c)
				c.check()
				promotions := 0
				for _, key := range c.loseOnlyReplicas(2) {
					if _, err := c.App(0).Propose(t.Context(), key, add{}); errors.Is(err, statemachine.ErrStopped) {
						c.promote(key)
						promotions++
						c.add(0, key, 1)
					}
				}
				t.Logf("%d partitions needed a promotion", promotions)
				c.addToAll(1)
				c.check()
			})
		})
	}
}

// loseOnlyReplicas lowers the replication factor to 1, and removes a node by force. It returns the keys that are lost.
func (c *cluster) loseOnlyReplicas(node int) (keys []string) {
	ctx, admin := c.t.Context(), c.Node(0).Admin()
	if err := admin.Configure(ctx, clusterkit.Settings{ReplicationFactor: 1}); err != nil {
		c.t.Fatal(err)
	}
	c.await("each partition has one replica", func() bool {
		isChanging := func(p *clusterkit.Partition) bool { return len(p.Replicas) > 1 || p.Move != nil }
		return !slices.ContainsFunc(c.Node(0).Snapshot().Partitions, isChanging)
	})
	for key := range c.totals {
		if c.ownerOf(key) == node {
			keys = append(keys, key)
			delete(c.totals, key)
		}
	}
	c.Kill(node)
	c.await("the node is removed", func() bool { return admin.RemoveNode(ctx, nodeID(node), true) == nil })
	return keys
}
