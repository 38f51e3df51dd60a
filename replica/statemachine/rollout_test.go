package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// binary is one build of the program. Unlike in other tests, a restart with the same one does not count as a change.
type binary struct {
	id uint64
	// forgets makes open lose the totals. doubles makes Apply count a command twice if it has a note, and rewords
	// changes only the result of such a command.
	forgets, doubles, rewords bool
	failsChecksum             bool
	// salt is added to the checksum.
	salt    uint64
	options []statemachine.Option
}

var (
	firstBinary     = binary{id: 1}
	soundBinary     = binary{id: 2}
	forgetfulBinary = binary{id: 3, forgets: true}
	doublingBinary  = binary{id: 4, doubles: true}
)

// rollout is a cluster with one partition, whose nodes start with the binary next.
type rollout struct {
	*cluster
	next binary
	// checksums counts the calls of Checksum, and checksumTime is how long each takes, as a time.Duration.
	checksums, checksumTime atomic.Int64
}

type builtCounters struct {
	*counters
	binary  binary
	rollout *rollout
}

func (c builtCounters) Apply(command command) (int64, error) {
	if c.binary.doubles && command.Value.Note != "" {
		command.Value.Amount *= 2
	}
	total, err := c.counters.Apply(command)
	if c.binary.rewords && command.Value.Note != "" {
		return -total, err
	}
	return total, err
}

func (c builtCounters) Checksum() (uint64, error) {
	c.rollout.checksums.Add(1)
	time.Sleep(time.Duration(c.rollout.checksumTime.Load()))
	if c.binary.failsChecksum {
		panic("a bug")
	}
	sum, err := c.counters.Checksum()
	return sum + c.binary.salt, err
}

// Migrate is not deterministic.
func (c builtCounters) Migrate(int) error {
	if c.node == nodeID(2) {
		clear(c.Histories)
	}
	return nil
}

func (c builtCounters) unwrap() *counters { return c.counters }

type durableBuiltCounters struct{ builtCounters }

func (c durableBuiltCounters) Sync() error { return c.write(c.dir) }

func (r *rollout) declare(k kind, node *clusterkit.ClusterKit, f *faults) app {
	b := r.next
	must(service.Attach(attach.Of(node))).SetBuild(b.id)
	open := func(dir string) (builtCounters, error) {
		c, err := f.open(node.GetMyNodeID(), dir)
		if b.forgets && err == nil { // It also changes the files, as a schema change in open does.
			clear(c.Totals)
			err = c.write(dir)
		}
		return builtCounters{counters: c, binary: b, rollout: r}, err
	}
	if k == inMemory {
		return appOf(statemachine.New(node, machineName, open, b.options...))
	}
	return appOf(statemachine.New(node, machineName, func(dir string) (durableBuiltCounters, error) {
		c, err := open(dir)
		return durableBuiltCounters{c}, err
	}, b.options...))
}

func appOf[M interface {
	statemachine.Machine[add, int64]
	unwrap() *counters
}](set *statemachine.Set[M, add, int64]) app {
	return app{Proposer: &set.Proposer, read: func(ctx context.Context, key string, read func(*counters) error) error {
		return set.Read(ctx, key, func(m M) error { return read(m.unwrap()) })
	}}
}

// runRollouts runs a test for both machines, and for some numbers of replicas. Each has applied a command.
func runRollouts(t *testing.T, sizes []int, test func(*testing.T, *rollout)) {
	t.Parallel()
	for _, nodes := range sizes {
		for _, k := range []kind{inMemory, onDisk} {
			t.Run(fmt.Sprint(nodes, " ", k), func(t *testing.T) {
				r := &rollout{next: firstBinary}
				declare := func(node *clusterkit.ClusterKit, f *faults) app { return r.declare(k, node, f) }
				runCustom(t, nodes, nodes, declare, func(t *testing.T, c *cluster) {
					r.cluster = c
					c.add(0, "alice", 7)
					c.check()
					test(t, r)
				})
			})
		}
	}
}

// deploy restarts nodes in turn, and returns how many have become ready.
func (r *rollout) deploy(b binary, nodes ...int) (ready int) {
	r.next = b
	for _, node := range nodes {
		_ = r.Stop(node) // A cluster of two cannot spare it.
		if r.Restart(node); r.readiness(node) != nil {
			break
		}
		ready++
	}
	return ready
}

func (r *rollout) wantDeployed(b binary, nodes ...int) {
	r.t.Helper()
	if ready := r.deploy(b, nodes...); ready != len(nodes) {
		r.t.Fatalf("%d of the nodes %v are ready: %v", ready, nodes, r.Node(0).Health().Problems)
	}
}

// addWithNote proposes a command for which the binaries differ.
func (r *rollout) addWithNote() {
	must(r.App(0).Propose(r.t.Context(), "alice", add{Amount: 1, Note: "rare"}))
	r.totals["alice"]++
}

// awaitReported waits until health has a kind of problem for exactly some nodes.
func (c *cluster) awaitReported(kind topology.ProblemKind, nodes ...int) {
	c.t.Helper()
	c.await(fmt.Sprintf("health has %s for the nodes %v", kind, nodes), func() bool {
		var got []int
		for _, problem := range c.Node(c.anyNode()).Health().Problems {
			if problem.Kind == kind {
				got = append(got, nodeNumber(problem.Subject.Node))
			}
		}
		return slices.Equal(slices.Sorted(slices.Values(got)), nodes)
	})
}

func TestRollout_HaltsAtTheFirstNodeHoweverSlowTheChecksumIs(t *testing.T) {
	runRollouts(t, []int{2, 3}, func(t *testing.T, r *rollout) {
		r.checksumTime.Store(int64(4 * time.Second))
		if ready := r.deploy(forgetfulBinary, r.Running()...); ready != 0 {
			t.Fatalf("%d nodes are ready", ready)
		}
		r.awaitReported(topology.ProblemMachineStopped, 0)
		r.awaitReported(topology.ProblemMachineDiffers, 0)
		r.add(1, "alice", 1)
		r.wantDeployed(firstBinary, 0)
		r.checksumTime.Store(0)
		r.check()
	})
}

func TestRollout_ThatIgnoresReadinessLosesNothing(t *testing.T) {
	runRollouts(t, []int{1, 3}, func(t *testing.T, r *rollout) {
		for _, node := range r.Running() {
			r.deploy(forgetfulBinary, node)
		}
		r.awaitReported(topology.ProblemMachineStopped, r.Running()...)
		if _, err := r.total("alice"); !errors.Is(err, statemachine.ErrStopped) {
			t.Errorf("got %v, want ErrStopped", err)
		}
		r.wantDeployed(firstBinary, r.Running()...)
		r.awaitAllApplying()
		r.check()
	})
}

func TestRollout_TheLastOldReplicaOutvotesTheNewOnes(t *testing.T) {
	runRollouts(t, []int{3}, func(_ *testing.T, r *rollout) {
		r.wantDeployed(doublingBinary, 0, 1)
		r.addWithNote()
		r.awaitReported(topology.ProblemMachineStopped, 0, 1)
		r.add(2, "alice", 1)
		r.wantDeployed(firstBinary, 0, 1)
		r.check()
	})
}

func TestRollout_OfNewResultsIsNoDifference(t *testing.T) {
	runRollouts(t, []int{3}, func(_ *testing.T, r *rollout) {
		for _, node := range []int{0, 1} {
			r.wantDeployed(binary{id: 5, rewords: true}, node)
			before := r.checksums.Load()
			r.addWithNote()
			r.await("the states are compared", func() bool { return r.checksums.Load() >= before+3 })
		}
		r.check()
		r.awaitProblems("", 0)
	})
}

func TestRollout_ToAllNodesTogetherUsesTheSavedChecksums(t *testing.T) {
	runRollouts(t, []int{1, 3}, func(t *testing.T, r *rollout) {
		for _, faulty := range []binary{forgetfulBinary, {id: 5, failsChecksum: true}} {
			r.stopAndStart(func() { r.next = faulty })
			r.await("the node has tested its build", func() bool { return r.status(0, 0).Problem != "" })
			r.succeed(r.readiness(0))
			r.awaitReported(topology.ProblemMachineStopped, r.Running()...)
			if _, err := r.total("alice"); !errors.Is(err, statemachine.ErrStopped) {
				t.Errorf("got %v, want ErrStopped", err)
			}
		}
		r.stopAndStart(func() { r.next = soundBinary })
		r.check()
		r.awaitProblems("", 0)
	})
}

func TestRollout_AfterAPowerFailureKeepsTheOldState(t *testing.T) {
	runRollouts(t, []int{1, 3}, func(t *testing.T, r *rollout) {
		r.stopAndStart(func() { r.next.options = []statemachine.Option{smallLog} })
		r.awaitAllApplying()
		r.awaitTrims()
		r.next.id, r.next.forgets = forgetfulBinary.id, true
		r.Restart(r.Running()...)
		r.succeed(r.readiness(0))
		r.awaitReported(topology.ProblemMachineSetAside, r.Running()...)
		r.wantText("the health", fmt.Sprint(r.Node(0).Health().Problems), "nothing was compared")
		r.await("the old state has moved aside", func() bool {
			must(r.App(0).Propose(t.Context(), "bob", add{Note: strings.Repeat("x", 4<<10)}))
			return slices.ContainsFunc(r.machineFiles(0, "set-aside-*/state-*/"+stateFile), func(path string) bool {
				return strings.Contains(string(must(os.ReadFile(path))), `"alice":7,`)
			})
		})
	})
}

func TestRollback_OfAnUncomparedBuildReplaysTheLog(t *testing.T) {
	runRollouts(t, []int{1, 3}, func(_ *testing.T, r *rollout) {
		r.stopAndStart(func() {}) // Its checksums say nothing about the next command.
		r.check()
		r.addWithNote()
		r.add(0, "bob", 1)
		r.next = doublingBinary
		r.Restart(r.Running()...)
		r.awaitReported(topology.ProblemMachineSetAside, r.Running()...)
		r.wantDeployed(firstBinary, r.Running()...)
		r.check()
	})
}

func TestRollout_OfAnotherChecksumNeedsItsVersion(t *testing.T) {
	runRollouts(t, []int{1, 3}, func(_ *testing.T, r *rollout) {
		r.deploy(binary{id: 5, salt: 1}, 0)
		r.awaitReported(topology.ProblemMachineStopped, 0)
		declared := binary{id: 6, salt: 1, options: []statemachine.Option{statemachine.WithChecksumVersion(2)}}
		r.wantDeployed(declared, r.Running()...)
		r.check()
		r.awaitReported(topology.ProblemMachineDiffers)
		for _, node := range r.Running() {
			for _, dir := range r.machineFiles(node, "set-aside-*") {
				r.deleteTree(dir)
			}
		}
		r.awaitProblems("", 0)

		declared.id, declared.forgets = 7, true
		r.deploy(declared, 0)
		r.awaitReported(topology.ProblemMachineStopped, 0)
	})
}

func withChecksumVersion2(b binary) binary {
	b.salt, b.options = 1, []statemachine.Option{statemachine.WithChecksumVersion(2)}
	return b
}

func TestRollout_HaltsDuringTheTrialOfAnotherChecksum(t *testing.T) {
	runRollouts(t, []int{2, 3}, func(t *testing.T, r *rollout) {
		r.wantDeployed(withChecksumVersion2(binary{id: 5}), r.Running()...)
		r.wantDeployed(withChecksumVersion2(soundBinary), r.Running()...)
		if ready := r.deploy(withChecksumVersion2(forgetfulBinary), r.Running()...); ready != 0 {
			t.Fatalf("%d nodes are ready", ready)
		}
		r.awaitReported(topology.ProblemMachineStopped, 0)
		r.add(1, "alice", 1)
		r.wantDeployed(withChecksumVersion2(binary{id: 6}), 0) // A rollback need not have the same binary.
		r.check()

		r.wantDeployed(withChecksumVersion2(doublingBinary), 0)
		r.addWithNote()
		r.awaitReported(topology.ProblemMachineStopped, 0)
	})
}

func TestRollout_HaltsAtANodeThatHasMissedTheNewChecksum(t *testing.T) {
	t.Parallel()
	for name, rollback := range map[string]binary{"new": withChecksumVersion2(soundBinary), "old": firstBinary} {
		t.Run("back to the "+name+" checksum", func(t *testing.T) {
			runRollouts(t, []int{3}, func(t *testing.T, r *rollout) {
				r.wantDeployed(withChecksumVersion2(soundBinary), 0, 1)
				r.add(1, "alice", 1)
				if ready := r.deploy(withChecksumVersion2(forgetfulBinary), 2, 0, 1); ready != 0 {
					t.Fatalf("%d nodes are ready", ready)
				}
				r.awaitReported(topology.ProblemMachineStopped, 2)
				r.add(1, "alice", 1)
				r.wantDeployed(rollback, 0, 1, 2)
				r.awaitAllApplying()
				r.check()
			})
		})
	}
}

func TestRollout_ANodeThatJoinsATrialKeepsItsOldState(t *testing.T) {
	runRollouts(t, []int{2}, func(_ *testing.T, r *rollout) {
		r.wantDeployed(withChecksumVersion2(soundBinary), 0)
		r.wantDeployed(withChecksumVersion2(binary{id: 5}), 1)
		r.awaitReported(topology.ProblemMachineSetAside, 0, 1)
		r.check()
	})
}

// Nothing shows which of two builds with the new checksum is the faulty one, so the fix halts too.
func TestRollback_GetsThroughAfterTheFixOfTheNewChecksumHasHalted(t *testing.T) {
	runRollouts(t, []int{3}, func(t *testing.T, r *rollout) {
		r.wantDeployed(withChecksumVersion2(doublingBinary), 0, 1)
		r.addWithNote()
		if r.deploy(withChecksumVersion2(soundBinary), 2) != 0 {
			t.Fatal("the node is ready")
		}
		r.wantDeployed(firstBinary, 2, 0, 1)
		r.awaitAllApplying()
		r.check()
	})
}

func TestRollback_OfAFaultyBuildWithAnotherChecksumGetsThrough(t *testing.T) {
	runRollouts(t, []int{3}, func(_ *testing.T, r *rollout) {
		r.wantDeployed(withChecksumVersion2(doublingBinary), r.Running()...)
		r.awaitReported(topology.ProblemMachineSetAside, r.Running()...)
		r.addWithNote()
		r.wantDeployed(soundBinary, r.Running()...)
		r.check()
	})
}

func TestRestart_WithTheSameBinaryComparesNothing(t *testing.T) {
	runRollouts(t, []int{1, 3}, func(t *testing.T, r *rollout) {
		before := r.checksums.Load()
		for _, node := range r.Running() {
			r.Restart(node)
			r.succeed(r.readiness(node))
		}
		if calls := r.checksums.Load() - before; calls != 0 {
			t.Errorf("the nodes have called Checksum %d times", calls)
		}
	})
}

func TestUpgrade_ComparesTheMigratedStates(t *testing.T) {
	runRollouts(t, []int{3}, func(t *testing.T, r *rollout) {
		r.wantDeployed(binary{id: 5, options: []statemachine.Option{statemachine.WithVersion(2)}}, 0, 1, 2)
		r.succeed(replica.AdminOf(r.Node(0)).AlterTable(t.Context(), machineName, replica.TableChange{Version: new(2)}))
		r.awaitReported(topology.ProblemMachineStopped, 2)
	})
}

func TestStop_PassesOverAnOutvotedReplica(t *testing.T) {
	runRollouts(t, []int{3}, func(t *testing.T, r *rollout) {
		owner := r.ownerOf("alice")
		outvoted := (owner + 1) % 3
		r.doubleOn(outvoted)
		r.add(owner, "alice", 1)
		r.awaitReported(topology.ProblemMachineStopped, outvoted)
		r.await("it has left", func() bool { return !r.isInSync(outvoted, "alice") })
		if r.Node(owner).PrepareRestart(t.Context(), time.Minute) == nil {
			t.Error("a rollout may continue")
		}
		r.succeed(r.Stop(owner))
		r.add(outvoted, "alice", 1)
	})
}

func TestRollout_AFailingSaveDoesNotCopyThePendingState(t *testing.T) {
	runRollouts(t, []int{2}, func(_ *testing.T, r *rollout) {
		var failures atomic.Int64
		r.onSave(func(node string) error {
			if node == nodeID(1) && failures.Add(1) <= 5 {
				return errors.New("too many open files")
			}
			return nil
		})
		r.deploy(forgetfulBinary, 0)
		r.wantDeployed(firstBinary, 0)
		r.check()
	})
}

func TestRollout_ABuildThatHasDifferedDoesNotPassOnTheLastNode(t *testing.T) {
	runRollouts(t, []int{3}, func(_ *testing.T, r *rollout) {
		r.wantDeployed(doublingBinary, 0, 1)
		r.addWithNote()
		r.awaitReported(topology.ProblemMachineStopped, 0, 1)
		r.deploy(doublingBinary, 2)
		r.awaitReported(topology.ProblemMachineStopped, 0, 1, 2)
		r.wantDeployed(firstBinary, 0, 1, 2)
		r.awaitAllApplying()
		r.check()
	})
}

func TestRollback_PrefersTheStateThatTheFaultyBuildHasNotOpened(t *testing.T) {
	runRollouts(t, []int{3}, func(_ *testing.T, r *rollout) {
		r.stopAndStart(func() {})
		r.add(0, "alice", 1)
		r.check()
		r.next = forgetfulBinary
		for node := range 3 {
			r.Restart(node)
			r.awaitReported(topology.ProblemMachineStopped, r.Running()[:node+1]...)
		}
		r.wantDeployed(firstBinary, 0, 1, 2)
		r.awaitAllApplying()
		r.check()
	})
}

func TestRollout_HaltsAlthoughTheReplicasDiffer(t *testing.T) {
	runRollouts(t, []int{2}, func(t *testing.T, r *rollout) {
		r.diverge()
		if r.deploy(forgetfulBinary, 0) != 0 {
			t.Error("the node is ready")
		}
		r.wantDeployed(soundBinary, 0, 1)
		r.awaitReported(topology.ProblemMachineDiffers, 0, 1)
	})
}

func TestRollout_StopsWhenTheNodeWithTheSavedChecksumReturns(t *testing.T) {
	runRollouts(t, []int{3}, func(_ *testing.T, r *rollout) {
		r.succeed(r.Stop(2))
		r.next = forgetfulBinary
		r.Restart(0, 1)
		r.awaitReported(topology.ProblemMachineSetAside, 0, 1)
		r.Restart(2)
		r.awaitReported(topology.ProblemMachineStopped, 0, 1, 2)

		r.Kill(2) // The others remember why.
		r.Restart(0, 1)
		r.await("the build is still refused", func() bool { return r.status(0, 0).Problem != "" })
	})
}

func TestRestore_UnderAnotherBuildSaysThatNothingWasCompared(t *testing.T) {
	runRollouts(t, []int{1}, func(_ *testing.T, r *rollout) {
		b := r.backUp()
		r.deploy(forgetfulBinary, 0)
		r.restore(b, overwrite)
		r.awaitReported(topology.ProblemMachineSetAside, 0)
	})
}

func TestMove_DoesNotBypassAClosedState(t *testing.T) {
	t.Parallel()
	for name, isTrimmed := range map[string]bool{"by a copy": true, "by a replay": false} {
		t.Run(name, func(t *testing.T) {
			runRollouts(t, []int{1}, func(t *testing.T, r *rollout) {
				if isTrimmed {
					r.wantDeployed(binary{id: 5, options: []statemachine.Option{smallLog}}, 0)
					r.awaitTrims()
				}
				r.deploy(forgetfulBinary, 0)
				r.next.id = 6
				if r.Restart(1); r.drains(0) {
					t.Fatalf("the new replica has taken over: %+v", r.status(1, 0))
				}
				r.awaitReported(topology.ProblemMachineStopped, 0, 1)
			})
		})
	}
}
