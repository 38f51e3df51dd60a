package raftstore

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// commitNames commits count entries, and waits until all running members have applied them.
func (c *cluster) commitNames(count int) {
	c.t.Helper()
	c.waitUntil("a leader", func() bool { return c.leader() != nil })
	for range count {
		if _, err := c.commitName(c.leader(), fmt.Sprint(c.leader().store.LastIndex())); err != nil {
			c.t.Fatal(err)
		}
	}
	c.waitUntil("convergence", c.converged)
}

// alter changes the topology of a running member, as a faulty build would.
func (m *member) alter(change func(*topology.Topology)) {
	altered := *m.store.Topology()
	change(&altered)
	m.store.fsm.topology.Store(&altered)
}

// forkInSnapshot gives the member a wrong topology that outlasts a restart.
func (m *member) forkInSnapshot() {
	m.t.Helper()
	m.alter(func(t *topology.Topology) { t.PublishedRestore = "wrong" })
	m.takeSnapshot()
}

func (m *member) takeSnapshot() {
	m.t.Helper()
	if err := m.store.raft.Snapshot().Error(); err != nil {
		m.t.Fatal(err)
	}
}

// copyDir copies the DataDir of the member, which may be running.
func (m *member) copyDir() string {
	m.t.Helper()
	dir := m.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(m.dir)); err != nil {
		m.t.Fatal(err)
	}
	return dir
}

func (m *member) adoptTopology(from string) error {
	s := mustOpenStopped(m.t, m.dir)
	_, err := s.AdoptTopology(from, time.Now())
	return errors.Join(err, s.Close())
}

func TestChecksums_HaveACommonIndexIfTheVersionsDiffer(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		wrong := c.follower(leader)
		wrong.alter(func(t *topology.Topology) { t.PrimariesFollowLoad = true })
		entry := fsm.Entry{Commands: []fsm.Command{fsm.SetFollowLoad{Follow: true}}}
		result, err := leader.store.Commit(t.Context(), entry)
		if err := errors.Join(err, leader.store.raft.Barrier(0).Error()); err != nil { // It skips the state machine.
			t.Fatal(err)
		}
		c.waitUntil("the entry arrives", func() bool { return wrong.store.Checksums()[result.Index] != 0 })
		if wrong.store.Topology().Version == leader.store.Topology().Version {
			t.Fatal("the entry has changed both topologies")
		}
		got, want := wrong.store.Checksums(), leader.store.Checksums()
		if len(got) != 1 || len(want) != 1 || want[result.Index] == 0 || maps.Equal(got, want) {
			t.Errorf("got %v and %v, want different checksums at index %d", got, want, result.Index)
		}
	})
}

func TestChecksums_KeepRecentCheckpoints(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := &Store{fsm: &stateMachine{}}
		wantIndexes := func(want ...uint64) {
			t.Helper()
			if got := slices.Sorted(maps.Keys(s.Checksums())); !slices.Equal(got, want) {
				t.Errorf("got checksums at %v, want %v", got, want)
			}
		}
		wantIndexes()
		for index := uint64(2); index <= 1030; index += 2 { // The odd entries are Raft's own.
			s.fsm.remember(index, &topology.Topology{Version: index})
		}
		wantIndexes(766, 1022, 1030)
		time.Sleep(checkpointLifetime)
		wantIndexes(1030)
	})
}

func TestAdoptTopology_EndsAFork(t *testing.T) {
	for name, before := range map[string]func(c *cluster, right *member){
		"the other node has no snapshot": func(*cluster, *member) {},
		"it has one of a later term": func(c *cluster, right *member) {
			for _, m := range c.members {
				if m.store != nil {
					m.crash()
					m.start()
				}
			}
			c.commitNames(3)
			right.takeSnapshot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newCluster(t, 3, tuning{})
				wrong := c.leader() // It has voted.
				right := c.follower(wrong)
				c.commitNames(1)
				wrong.forkInSnapshot()
				c.commitNames(3)
				wrong.crash()
				before(c, right)

				old, oldVote := readState(t, wrong.dir), readVote(t, wrong.dir)
				for range 2 {
					time.Sleep(time.Second) // The names of backups and snapshots have the time.
					if err := wrong.adoptTopology(right.copyDir()); err != nil {
						t.Fatal(err)
					}
				}
				got, vote := readState(t, wrong.dir), readVote(t, wrong.dir)
				if got.LastIndex < old.LastIndex || got.Term < max(old.Term, got.LastTerm) || vote != oldVote {
					t.Errorf("got %+v and the vote %q, after %+v and %q", got.State, vote, old.State, oldVote)
				}
				if files := snapshotStateFiles(t, wrong.dir); len(files) != 1 {
					t.Errorf("got the snapshots %v, want only the new one", files)
				}
				wrong.start()
				c.commitNames(1)
				if got, want := wrong.store.Checksums(), right.store.Checksums(); !maps.Equal(got, want) {
					t.Errorf("got the checksums %v, want %v", got, want)
				}
			})
		})
	}
}

// readVote returns the term and the candidate of a stopped member's last vote, which must exist.
func readVote(t *testing.T, dir string) string {
	t.Helper()
	id, err := disk.ReadExistingIdentity(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	log, err := recovery.OpenLogReadOnly(id)
	if err != nil {
		t.Fatal(err)
	}
	term, termErr := log.GetUint64([]byte("LastVoteTerm"))
	candidate, candidateErr := log.Get([]byte("LastVoteCand"))
	if err := errors.Join(termErr, candidateErr, log.Close(), id.Close()); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d %s", term, candidate)
}

func TestAdoptTopology_ChangesNothingWithoutAUsableCopy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		right := c.leader()
		wrong := c.follower(right)
		stale := right.copyDir()
		c.commitNames(1)
		wrong.forkInSnapshot()
		wrong.crash()
		damaged := right.copyDir()
		deleteEntry(t, damaged, 3)
		foreign := c.add("node-4", tuning{})
		bootstrap := bootstrapCommand
		bootstrap.ClusterID = "c-2"
		if err := foreign.store.Bootstrap(t.Context(), bootstrap); err != nil {
			t.Fatal(err)
		}

		before := hashFiles(t, wrong.dir)
		wantError(t, wrong.adoptTopology(stale), "the copy lacks entry", "caught up")
		wantError(t, wrong.adoptTopology(damaged), "entry 3", "copy them again")
		if err := wrong.adoptTopology(damaged); strings.Contains(err.Error(), "recover") {
			t.Errorf("got %v, want no advice to recover", err)
		}
		wantError(t, wrong.adoptTopology(foreign.copyDir()), "the copy to cluster c-2")
		if changed := changedFiles(before, hashFiles(t, wrong.dir)); len(changed) > 0 {
			t.Errorf("the files %v have changed", changed)
		}
	})
}

func BenchmarkRemember(b *testing.B) {
	var m stateMachine
	t := new(topology.Topology)
	b.ReportAllocs()
	for index := uint64(1); b.Loop(); index++ {
		m.remember(index, t)
	}
}
