package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// put commits a value of custom data.
func (c *cluster) put(m *member, key string, value []byte) {
	c.t.Helper()
	if _, err := m.store.Commit(c.t.Context(),
		fsm.Entry{Commands: []fsm.Command{fsm.PutData{Key: key, Value: value}}}); err != nil {
		c.t.Fatal(err)
	}
}

// logLength returns the number of entries in the member's log.
func (m *member) logLength(t *testing.T) uint64 {
	t.Helper()
	first, err := m.store.disk.FirstIndex()
	if err != nil {
		t.Fatal(err)
	}
	last, err := m.store.disk.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	return last - first + 1
}

// Large entries trigger a snapshot long before Raft's entry count would. A member that was down during the
// compaction still catches up.
func TestCompaction_TriggeredByBytes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const limit, valueSize = 256 << 10, 4 << 10
		c := newCluster(t, 3, tuning{compactionBytes: limit})
		leader := c.leader()
		down := c.follower(leader)
		down.crash()
		for i := range 600 {
			c.put(leader, fmt.Sprintf("key-%d", i%8), bytes.Repeat([]byte{byte(i)}, valueSize))
		}
		synctest.Wait() // waits for a snapshot in progress
		// Of the 600 entries, only the trailing entries and those appended since the last snapshot may
		// remain.
		if n := leader.logLength(t); n > 3*defaultTrailingLogs {
			t.Errorf("%d entries remain in the log, want at most %d", n, 3*defaultTrailingLogs)
		}
		down.start()
		c.waitUntil("convergence", c.converged)
		if d := down.store.Topology().Datum("key-7"); d == nil ||
			!bytes.Equal(d.Value, leader.store.Topology().Datum("key-7").Value) {
			t.Errorf("the restarted member has %v, want the leader's value", d)
		}
		bytesBeforeRestart := leader.store.fsm.compaction.bytes.Load()
		leader.crash()
		leader.start()
		trigger := &leader.store.fsm.compaction
		if trigger.snapshotSize.Load() < 8*valueSize || trigger.bytes.Load() > bytesBeforeRestart+valueSize {
			t.Errorf("after a restart: snapshot size %d, %d bytes since the snapshot",
				trigger.snapshotSize.Load(), trigger.bytes.Load())
		}
	})
}

// Small entries do not reach the byte threshold.
func TestCompaction_NotTriggeredBySmallEntries(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		for i := range 50 {
			c.put(c.leader(), "key", []byte{byte(i)})
		}
		synctest.Wait() // waits for a snapshot in progress
		if got := c.leader().store.Consensus().SnapshotIndex; got != 0 {
			t.Errorf("got a snapshot at index %d, want none", got)
		}
	})
}

// The signal that a snapshot is due can arrive after that snapshot was taken.
func TestCompaction_IgnoresStaleSignal(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		leader := newCluster(t, 1, tuning{}).leader()
		leader.store.fsm.compaction.due <- struct{}{}
		synctest.Wait()
		if got := leader.store.Consensus().SnapshotIndex; got != 0 {
			t.Errorf("got a snapshot at index %d, want none", got)
		}
	})
}

func TestCompactionTrigger_Threshold(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		sizes    []int
		snapshot int
		wantDue  bool
	}{
		{sizes: nil},
		{sizes: []int{50, 50}},
		{sizes: []int{50, 51}, wantDue: true},
		{sizes: []int{101}, snapshot: 200},
		{sizes: []int{100, 101}, snapshot: 200, wantDue: true},
	} {
		trigger := compactionTrigger{limit: 100, due: make(chan struct{}, 1)}
		trigger.setSnapshotSize(tc.snapshot)
		for _, n := range tc.sizes {
			trigger.add(n)
		}
		if due := len(trigger.due) == 1; due != tc.wantDue {
			t.Errorf("%+v: got due = %v", tc, due)
		}
	}
}

// Every configuration entry lists all servers, and a joining node would have to receive all of those entries.
func TestCompactionTrigger_CountsConfigurations(t *testing.T) {
	t.Parallel()
	f := &stateMachine{compaction: compactionTrigger{limit: 10, due: make(chan struct{}, 1)}}
	f.StoreConfiguration(1, raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "10.0.0.1:9001"}}})
	if len(f.compaction.due) == 0 {
		t.Error("no snapshot is due")
	}
}

func TestCompaction_RetriesFailedSnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const limit = 16 << 10
		c := newCluster(t, 1, tuning{compactionBytes: limit})
		leader := c.leader()
		dir := filepath.Join(leader.dir, snapshotDir)
		if err := errors.Join(os.Remove(dir), os.WriteFile(dir, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		for range 4 {
			c.put(leader, "key", make([]byte, limit/4))
		}
		synctest.Wait()
		if err := errors.Join(leader.store.Err(), os.Remove(dir), os.Mkdir(dir, 0o700)); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("a snapshot", func() bool {
			snapshots, err := leader.store.snapshots.List()
			return err == nil && len(snapshots) > 0
		})
	})
}
