package raftstore

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// mustOpenStopped opens the DataDir of a stopped member, and closes it when the test ends.
func mustOpenStopped(t *testing.T, dir string) *recovery.StoppedStore {
	t.Helper()
	s, err := recovery.OpenStopped(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// readState returns the state in the DataDir of a stopped member.
func readState(t *testing.T, dir string) recovery.StoredState {
	t.Helper()
	s := mustOpenStopped(t, dir)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return s.State()
}

// recoverDir recovers a DataDir and returns the path of the backup.
func recoverDir(t *testing.T, dir string, keep ...recovery.Survivor) string {
	t.Helper()
	s := mustOpenStopped(t, dir)
	r, err := s.State().PlanRecovery(keep)
	if err != nil {
		t.Fatal(err)
	}
	backup, err := s.Recover(r, time.Now())
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return backup
}

// encodeTopology returns the snapshot encoding of a topology, which includes its receipts.
func encodeTopology(t *testing.T, topo *topology.Topology) []byte {
	t.Helper()
	b, err := fsm.EncodeSnapshot(topo)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// hashFiles returns the SHA-256 of every file under dir, by relative path.
func hashFiles(t *testing.T, dir string) map[string][32]byte {
	t.Helper()
	out := make(map[string][32]byte)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		rel, relErr := filepath.Rel(dir, path)
		out[filepath.ToSlash(rel)] = sha256.Sum256(b)
		return errors.Join(err, relErr)
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// changedFiles returns the sorted names of the files that differ between two results of hashFiles.
func changedFiles(a, b map[string][32]byte) []string {
	var out []string
	for name, sum := range a {
		if b[name] != sum {
			out = append(out, name)
		}
	}
	for name := range b {
		if _, ok := a[name]; !ok {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// mostUpToDate returns the member with the most up-to-date log. All members must be down.
func mostUpToDate(t *testing.T, members []*member) *member {
	t.Helper()
	return slices.MaxFunc(members, func(a, b *member) int {
		stateA, stateB := readState(t, a.dir), readState(t, b.dir)
		if stateA.LastTerm != stateB.LastTerm {
			return int(stateA.LastTerm) - int(stateB.LastTerm)
		}
		return int(stateA.LastIndex) - int(stateB.LastIndex)
	})
}

// newCrashedCluster runs three voters, one of which misses the last 40 entries, and then crashes them all. It
// returns the cluster, the member with the most up-to-date log, the lagging member, and the last committed
// topology.
func newCrashedCluster(t *testing.T, tune tuning) (c *cluster, newest, laggard *member, last *topology.Topology) {
	t.Helper()
	c = newCluster(t, 3, tune)
	leader := c.leader()
	laggard = c.members[0]
	if laggard == leader {
		laggard = c.members[1]
	}
	laggard.crash()
	for i := range 40 {
		if _, err := c.commitName(leader, fmt.Sprintf("name-%d", i)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.waitUntil("convergence", c.converged)
	last = leader.store.Topology()
	c.close()
	newest = mostUpToDate(t, c.members)
	if newest == laggard {
		t.Fatal("the lagging member has the most up-to-date log")
	}
	return c, newest, laggard, last
}

func TestRecover_SingleSurvivorLeadsAndOthersRejoin(t *testing.T) {
	for name, tune := range map[string]tuning{"log only": {}, "snapshots": smallSnapshots} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c, newest, laggard, last := newCrashedCluster(t, tune)
				before := readState(t, newest.dir)
				if (before.SnapshotIndex > 0) != (name == "snapshots") {
					t.Fatalf("got snapshot index %d, want a snapshot only in the snapshots case", before.SnapshotIndex)
				}
				if got := encodeTopology(t, before.Topology); !bytes.Equal(got, encodeTopology(t, last)) {
					t.Errorf("got topology:\n%s\nwant:\n%s", got, encodeTopology(t, last))
				}
				if len(before.Servers) != 3 || before.ClusterID != "c-1" || before.Term < before.LastTerm {
					t.Errorf("unexpected stored state: %+v", before)
				}
				recoverDir(t, newest.dir)
				newest.start()
				if got := newest.store.Topology(); got.Version != before.LastIndex+before.LastTerm*fsm.RecoveryGap ||
					appliedName(newest) != last.Node("node-1").Name {
					t.Errorf("restarted with version %d and %q, after %d and %q",
						got.Version, appliedName(newest), before.LastIndex, last.Node("node-1").Name)
				}
				c.waitUntil("the node leads", newest.store.IsLeader)
				if got := newest.store.Voters(); !slices.Equal(got, []string{newest.id.UUID()}) {
					t.Errorf("got voters %v, want only the survivor", got)
				}
				if _, err := c.commitName(newest, "after"); err != nil {
					t.Fatal(err)
				}
				// A survivor that was not recovered rejoins with its old log. A replacement node joins with
				// an empty disk.
				laggard.start()
				c.register(laggard)
				fresh := c.add("node-4", tune)
				c.register(fresh)
				c.waitUntil("both nodes have caught up and vote", func() bool {
					return appliedName(laggard) == "after" && appliedName(fresh) == "after" &&
						len(newest.store.Voters()) == 3
				})
				if err := fsm.Check(newest.store.Topology()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestRecover_TwoSurvivorsOfFive(t *testing.T) {
	for name, tt := range map[string]struct {
		uncommitted int
		repeats     bool
	}{
		"a short stale log": {1, false},
		"a long stale log":  {20, false},
		// The laggard's snapshot then has the higher index, although the other one is newer.
		"the laggard is recovered again": {1, true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) { testTwoSurvivors(t, tt.uncommitted, tt.repeats) })
		})
	}
}

func testTwoSurvivors(t *testing.T, uncommitted int, repeats bool) {
	c, newest, laggard, last := newDivergedCluster(t, uncommitted)
	keep := []recovery.Survivor{
		{NodeID: newest.name, Address: newest.addr},
		{NodeID: laggard.name, Address: laggard.addr},
	}
	recoverDir(t, newest.dir, keep...)
	recoverDir(t, laggard.dir, keep[1], keep[0])
	isLaggardAhead := func() bool { return readState(t, laggard.dir).LastIndex > readState(t, newest.dir).LastIndex }
	if isLaggardAhead() {
		t.Error("the laggard has the higher version, so its topology will go back")
	}
	for repeats && !isLaggardAhead() {
		time.Sleep(time.Second) // backup names contain the time
		recoverDir(t, laggard.dir, keep[1], keep[0])
	}
	laggard.start()
	newest.start()
	c.waitUntil("the member with the newest log leads", newest.store.IsLeader)
	if got := newest.store.Voters(); len(got) != 2 {
		t.Errorf("got voters %v, want the two survivors", got)
	}
	if got := appliedName(newest); got != last {
		t.Errorf("last committed name is %q, got %q", last, got)
	}
	for _, name := range []string{"after the recovery", "after a restart"} {
		c.waitUntil("a leader", func() bool { return c.leader() != nil })
		c.mustCommitName(name)
		c.waitUntil("both have the entry", func() bool { return appliedName(laggard) == name && c.converged() })
		a, b := encodeTopology(t, newest.store.Topology()), encodeTopology(t, laggard.store.Topology())
		if !bytes.Equal(a, b) {
			t.Errorf("the topologies differ:\n%s\n%s", a, b)
		}
		laggard.crash()
		laggard.start()
	}
}

// newDivergedCluster runs five voters. It partitions the leader, which appends entries that never commit.
// The others commit a different entry in a later term. It then crashes all members, and returns the old
// leader as laggard and the last committed name as last.
func newDivergedCluster(t *testing.T, uncommitted int) (c *cluster, newest, laggard *member, last string) {
	t.Helper()
	c = newCluster(t, 5, tuning{})
	laggard = c.isolateWithUncommitted(uncommitted)
	laggard.crash()
	last = "committed"
	if _, err := c.commitName(c.leader(), last); err != nil {
		t.Fatal(err)
	}
	c.waitUntil("convergence", c.converged)
	c.close()
	c.net.setPartitioned(laggard.addr, false)
	newest = mostUpToDate(t, c.members)
	if got := readState(t, laggard.dir).Topology.Node("node-1").Name; got != "never committed" {
		t.Fatalf("the old leader's log ends with %q, want its uncommitted entry", got)
	}
	return c, newest, laggard, last
}

// A former leader keeps its uncommitted entries after a snapshot until the next entry arrives.
func TestRecover_IgnoresTheEntriesThatASnapshotHasOutdated(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{snapshotThreshold: 1 << 20, snapshotInterval: time.Hour, trailingLogs: 1})
		former := c.isolateWithUncommitted(25)
		former.crash()
		for i := range 10 {
			c.mustCommitName(fmt.Sprint("committed ", i))
		}
		leader := c.leader().store
		if err := leader.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		former.addr = "elsewhere:9001" // Only the snapshot reaches it there.
		former.start()
		feed := &sender{store: leader, term: leader.Term(), to: Server{UUID: former.id.UUID(), Address: former.addr}}
		accepted, err := feed.sendSnapshot(t.Context())
		if !accepted || former.store.LastIndex() <= leader.LastIndex() {
			t.Fatalf("the snapshot has ended with %v, and the node has %+v, so the test proves nothing",
				err, former.store.Consensus())
		}
		c.close()

		recoverDir(t, former.dir)
		former.start()
		c.waitUntil("the survivor leads", former.store.IsLeader)
		if got := appliedName(former); got != "committed 9" {
			t.Errorf("the survivor has %q, want the last committed name", got)
		}
	})
}

// A second recovery succeeds even if the node has not run since the first.
func TestRecover_CanBeRepeated(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, newest, _, last := newCrashedCluster(t, tuning{})
		for range 2 {
			recoverDir(t, newest.dir)
			time.Sleep(time.Second) // backup names contain the time
		}
		newest.start()
		c.waitUntil("the node leads", newest.store.IsLeader)
		if got, want := appliedName(newest), last.Node("node-1").Name; got != want {
			t.Errorf("got name %q, want %q", got, want)
		}
	})
}

func TestOpenStopped_ChangesNoFiles(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		_, newest, _, _ := newCrashedCluster(t, smallSnapshots)
		before := hashFiles(t, newest.dir)
		s := mustOpenStopped(t, newest.dir)
		if _, err := s.State().PlanRecovery(nil); err != nil {
			t.Fatal(err)
		}
		if diff := changedFiles(before, hashFiles(t, newest.dir)); diff != nil {
			t.Errorf("files changed unexpectedly: %v", diff)
		}
	})
}

func TestRecover_ChangesOnlyLogAndSnapshots(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		_, newest, _, _ := newCrashedCluster(t, smallSnapshots)
		unrelatedFile := filepath.Join(newest.dir, "hooks.db")
		if err := os.WriteFile(unrelatedFile, []byte("unrelated data"), 0o600); err != nil {
			t.Fatal(err)
		}
		stateBefore, before := readState(t, newest.dir), hashFiles(t, newest.dir)
		backup := recoverDir(t, newest.dir)
		for _, name := range changedFiles(before, hashFiles(t, newest.dir)) {
			if name != logFile && !strings.HasPrefix(name, snapshotDir+"/") &&
				!strings.HasPrefix(name, filepath.Base(backup)+"/") {
				t.Errorf("%s changed unexpectedly", name)
			}
		}
		// Roll back by copying the backup over the files.
		for _, name := range []string{logFile, snapshotDir} {
			if err := os.RemoveAll(filepath.Join(newest.dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.CopyFS(filepath.Join(newest.dir, snapshotDir),
			os.DirFS(filepath.Join(backup, snapshotDir))); err != nil {
			t.Fatal(err)
		}
		copyFile(t, filepath.Join(backup, logFile), filepath.Join(newest.dir, logFile))
		copied := hashFiles(t, newest.dir)
		for name := range copied {
			if strings.HasPrefix(name, filepath.Base(backup)+"/") {
				delete(copied, name)
			}
		}
		if diff := changedFiles(before, copied); diff != nil {
			t.Errorf("files differ after the rollback: %v", diff)
		}
		if again := readState(t, newest.dir); again.LastIndex != stateBefore.LastIndex ||
			!slices.Equal(again.Servers, stateBefore.Servers) {
			t.Errorf("after the rollback: got %+v, want %+v", again, stateBefore)
		}
	})
}
