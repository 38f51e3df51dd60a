package raftstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// faultyStore is a disk.Backend that stalls, fails or panics on demand.
type faultyStore struct {
	disk.Backend
	stall   atomic.Pointer[chan struct{}] // if set, StoreLogs blocks until the channel is closed
	failing atomic.Pointer[error]
	panics  atomic.Bool
}

func (s *faultyStore) StoreLogs(logs []*raft.Log) error {
	if c := s.stall.Load(); c != nil {
		<-*c
	}
	if err := s.failing.Load(); err != nil {
		return *err
	}
	return s.Backend.StoreLogs(logs)
}

func (s *faultyStore) Set(key, v []byte) error {
	if s.panics.Load() {
		panic("stand-in store failed")
	}
	if err := s.failing.Load(); err != nil {
		return *err
	}
	return s.Backend.Set(key, v)
}

// newFaultyCluster returns a three-node cluster and each member's faultyStore.
func newFaultyCluster(t *testing.T) (*cluster, map[*member]*faultyStore) {
	t.Helper()
	var created []*faultyStore
	c := newCluster(t, 3, tuning{wrap: func(inner disk.Backend) disk.Backend {
		s := &faultyStore{Backend: inner}
		created = append(created, s)
		return s
	}})
	stores := make(map[*member]*faultyStore)
	for i, m := range c.members {
		stores[m] = created[i]
	}
	return c, stores
}

// A leader with a stalled disk stops sending heartbeats, so the other voters elect a new leader. Real nodes
// notice sooner through their leases; see disk-hung-leader in bench/scenario/faults.
func TestDiskStall_LeaderIsReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, stores := newFaultyCluster(t)
		oldLeader := c.leader()
		gate := make(chan struct{})
		stores[oldLeader].stall.Store(&gate)
		done := make(chan error, 1)
		go func() {
			_, err := c.commitName(oldLeader, "hung")
			done <- err
		}()
		start := time.Now()
		c.waitUntil("a new leader", func() bool { l := c.leader(); return l != nil && l != oldLeader })
		// Allow two election timeouts, each of which Raft may randomize up to double.
		if d := time.Since(start); d > disk.StallTimeout+4*heartbeatTimeout {
			t.Errorf("electing a new leader took %v", d)
		}
		if oldLeader.store.IsLeader() {
			t.Error("the stalled node still reports that it leads")
		}
		if uuid, _ := oldLeader.store.Leader(); uuid == oldLeader.id.UUID() {
			t.Error("the stalled node reports itself as the leader")
		}
		if _, err := c.commitName(c.leader(), "new"); err != nil {
			t.Fatal(err)
		}
		stores[oldLeader].stall.Store(nil)
		close(gate)
		// The entry never reached a follower, so the commit cannot succeed.
		if err := <-done; !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("the stalled commit: got %v, want ErrUnknown", err)
		}
		c.waitUntil("the stalled node follows", func() bool { return appliedName(oldLeader) == "new" })
		if err := oldLeader.store.Err(); err != nil {
			t.Errorf("got %v after the disk recovered in time, want no failure", err)
		}
	})
}

func TestDiskStall_FailsNodeAfterTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, stores := newFaultyCluster(t)
		leader := c.leader()
		gate := make(chan struct{})
		stores[leader].stall.Store(&gate)
		done := make(chan error, 1)
		go func() {
			_, err := c.commitName(leader, "hung")
			done <- err
		}()
		<-leader.store.health.Context().Done()
		wantError(t, leader.store.Err(), "disk stalled", logFile)
		if err := <-done; !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("the hung commit: %v, want ErrUnknown", err)
		}
		wantError(t, leader.store.Close(), "disk stalled")
		leader.stop()
		wantError(t, <-leader.runErr, "disk stalled")
		close(gate)
		<-leader.store.stopped
		leader.store.calls.Wait()
		if err := leader.id.Close(); err != nil {
			t.Error(err)
		}
		leader.store = nil
	})
}

func TestStorageError_StopsNodeWithoutPanic(t *testing.T) {
	for name, corrupt := range map[string]func(*faultyStore){
		"no space": func(s *faultyStore) {
			err := errors.New("no space left on device")
			s.failing.Store(&err)
		},
		"panic": func(s *faultyStore) { s.panics.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c, stores := newFaultyCluster(t)
				leader := c.leader()
				term := leader.store.Term()
				corrupt(stores[leader])
				if name == "panic" {
					// A vote request with a later term makes Raft write to its stable store.
					other := c.members[0]
					if other == leader {
						other = c.members[1]
					}
					if err := other.store.campaign(t.Context()); err != nil {
						t.Fatal(err)
					}
				} else if _, err := c.commitName(leader, "x"); !errors.Is(err, topology.ErrUnknown) {
					t.Errorf("commit on a failing disk: %v, want ErrUnknown", err)
				}
				<-leader.store.health.Context().Done()
				advice := map[string]string{"no space": "free some space", "panic": "aside"}
				wantError(t, leader.store.Err(), logFile, advice[name])
				if leader.store.IsLeader() {
					t.Error("the failed node leads")
				}
				if _, err := c.commitName(leader, "x"); !errors.Is(err, topology.ErrUnavailable) {
					t.Errorf("commit after the failure: got %v, want ErrUnavailable", err)
				}
				c.waitUntil("a new leader", func() bool { n := c.leader(); return n != nil && n != leader })
				if c.leader().store.Term() <= term {
					t.Error("the term did not increase")
				}
				if _, err := c.commitName(c.leader(), "y"); err != nil {
					t.Error(err)
				}
				leader.stop()
				if err := <-leader.runErr; err == nil {
					t.Error("Run returned nil, want the storage failure")
				}
				leader.runErr <- nil // the cleanup calls crash, which receives from runErr again
			})
		})
	}
}

func TestApply_UndecodableEntryStopsNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		_ = leader.store.raft.Apply([]byte{1, 1, 2}, 0).Error() // a known version, but not JSON
		<-leader.store.health.Context().Done()
		// The next leader commits the entry and fails too. The third node fails only if it learns the commit
		// index.
		c.waitUntil("a second node fails", func() bool {
			failed := 0
			for _, m := range c.members {
				if m.store.Err() != nil {
					failed++
				}
			}
			return failed >= 2
		})
		for _, m := range c.members {
			if err := m.store.Err(); err != nil {
				wantError(t, err, "entry", logFile, "upgrade")
			}
			if !m.store.Topology().Bootstrapped() {
				t.Error("the topology was lost")
			}
		}
	})
}

// newDataDir returns the DataDir of a stopped single-node cluster with a few log entries.
func newDataDir(t *testing.T) string {
	t.Helper()
	c := &cluster{t: t, net: newMemNet()}
	m := c.add("node-1", tuning{})
	if err := m.store.Bootstrap(t.Context(), bootstrapCommand); err != nil {
		t.Fatal(err)
	}
	c.register(m)
	c.waitUntil("the identity has the cluster ID", func() bool {
		return m.id.ClusterID() == bootstrapCommand.ClusterID
	})
	for _, name := range []string{"alpha-alpha-alpha", "omega-omega-omega"} {
		if _, err := c.commitName(m, name); err != nil {
			t.Fatal(err)
		}
	}
	m.crash()
	return m.dir
}

// reopen opens and closes the DataDir of node-1, and returns any error.
func reopen(t *testing.T, dir string) error {
	t.Helper()
	id, err := beginRun(dir, "node-1")
	if err != nil {
		return err
	}
	s, err := Open(Config{Identity: id, Streams: newMemNet().listen("node-1:9001"), Address: "node-1:9001"})
	if err == nil {
		err = s.Close()
	}
	return errors.Join(err, id.Close())
}

func TestOpen_RejectsCorruptDataDir(t *testing.T) {
	edit := func(f func(b []byte) []byte) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			path := filepath.Join(dir, logFile)
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, f(b), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	tests := map[string]struct {
		corrupt func(*testing.T, string)
		want    []string
	}{
		"one flipped bit": {edit(func(b []byte) []byte {
			for i := 0; ; {
				n := bytes.Index(b[i:], []byte("omega-omega"))
				if n < 0 {
					return b
				}
				b[i+n] ^= 1
				i += n + 1
			}
		}), []string{logFile, "checksum", "aside"}},
		"emptied": {edit(func([]byte) []byte { return nil }), []string{logFile, "empty", "aside"}},
		"not a log at all": {edit(func(b []byte) []byte { return bytes.Repeat([]byte("x"), len(b)) }),
			[]string{logFile, "aside"}},
		"deleted": {func(t *testing.T, dir string) {
			if err := os.Remove(filepath.Join(dir, logFile)); err != nil {
				t.Fatal(err)
			}
		}, []string{logFile, "missing", "aside"}},
		"log of another node": {func(t *testing.T, dir string) {
			copyFile(t, filepath.Join(newDataDir(t), logFile), filepath.Join(dir, logFile))
		}, []string{logFile, "not the one", "aside"}},
		"identity deleted": {func(t *testing.T, dir string) {
			if err := os.Remove(filepath.Join(dir, identityFile)); err != nil {
				t.Fatal(err)
			}
		}, []string{identityFile, "aside"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				dir := newDataDir(t)
				if err := reopen(t, dir); err != nil {
					t.Fatalf("before the corruption: %v", err)
				}
				tt.corrupt(t, dir)
				wantError(t, reopen(t, dir), tt.want...)
			})
		})
	}
}

func TestPreamble_RejectsOtherCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		c.waitUntil("the leader's DataDir names its cluster", func() bool { return c.members[0].id.ClusterID() != "" })
		m := newMember(t, c.net, "node-2")
		id, err := beginRun(m.dir, m.name)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(id.SetCluster("c-9", "test"), id.Close()); err != nil {
			t.Fatal(err)
		}
		m.start()
		c.members = append(c.members, m)
		c.register(m)
		// The node rejects Raft connections from another cluster.
		time.Sleep(5 * time.Second)
		if m.store.Topology().Bootstrapped() {
			t.Error("the node received the topology of another cluster")
		}
	})
}

// A node with a wiped disk restarts at its old address, where the leader still sends requests for its old
// UUID.
func TestPreamble_WipedNodeRejectsOldUUID(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		wiped := c.members[1]
		if wiped == leader {
			wiped = c.members[2]
		}
		oldUUID := wiped.id.UUID()
		wiped.crash()
		if err := os.RemoveAll(wiped.dir); err != nil {
			t.Fatal(err)
		}
		wiped.start()
		time.Sleep(5 * time.Second) // the new UUID is not registered, so no request is meant for it
		if got := wiped.store.Consensus(); got.LastLogIndex != 0 || got.Term != 0 || wiped.id.UUID() == oldUUID {
			t.Errorf("the wiped node accepted requests for its old UUID: %+v", got)
		}
	})
}

func TestCommit_RejectsOversizedEntry(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		n := c.members[0].node()
		n.Name = string(bytes.Repeat([]byte("x"), fsm.MaxEntryBytes))
		_, err := c.members[0].store.Commit(t.Context(),
			fsm.Entry{Commands: []fsm.Command{fsm.RegisterNode{Node: n}}})
		wantError(t, err, "bytes", "split")
		if errors.Is(err, topology.ErrUnknown) {
			t.Error("got ErrUnknown for an entry that was never appended")
		}
	})
}

// In a one-way network partition, a node can reach its peers but receives nothing from the leader.
func TestHealth_RequiresLeaderContact(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		isolated := c.follower(leader)
		time.Sleep(time.Minute)
		if !leader.store.Healthy() || !isolated.store.Healthy() {
			t.Error("an idle node is unhealthy")
		}
		c.net.setPartitioned(isolated.addr, true)
		time.Sleep(leaderContactTimeout + time.Second)
		if isolated.store.Healthy() {
			t.Error("the node is healthy without contact from the leader")
		}
		if !leader.store.Healthy() {
			t.Error("the leader is unhealthy")
		}
		c.net.setPartitioned(isolated.addr, false)
		c.waitUntil("the node is healthy again", isolated.store.Healthy)
	})
}

func TestSetDiskStuck_DetectsStallSooner(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, stores := newFaultyCluster(t)
		leader := c.leader()
		gate := make(chan struct{})
		defer close(gate)
		stores[leader].stall.Store(&gate)
		go func() { _, _ = c.commitName(leader, "stalled") }()
		time.Sleep(200 * time.Millisecond) // twice the timeout of a stuck disk
		for _, stuck := range []bool{false, true, false} {
			leader.store.SetDiskStuck(stuck)
			if healthy := leader.store.Healthy(); healthy == stuck {
				t.Errorf("SetDiskStuck(%t): Healthy = %t", stuck, healthy)
			}
		}
	})
}
