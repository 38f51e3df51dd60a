//go:build clusterkit_next

package raftstore

import (
	"encoding/json"
	"fmt"
	"io"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// commitAndRead commits commands through the leader, and returns the bytes that its log stores for them.
func commitAndRead(c *cluster, commands ...fsm.Command) []byte {
	c.t.Helper()
	store := c.leader().store
	result, err := store.Commit(c.t.Context(), fsm.Entry{Commands: commands})
	if err != nil || result.Err() != nil {
		c.t.Fatalf("commit: %v, %v", err, result.Err())
	}
	var entry raft.Log
	if err := store.disk.GetLog(result.Index, &entry); err != nil {
		c.t.Fatal(err)
	}
	return entry.Data
}

// wantFormat checks the version of an entry or snapshot. Only version 15 is not plain JSON.
func wantFormat(t *testing.T, what string, encoded []byte, want int) {
	t.Helper()
	got, isJSON := fsm.ClusterVersionOf(encoded), json.Valid(encoded[1:])
	if got != want || isJSON == (want == 15) {
		t.Errorf("%s: got version %d (JSON: %t), want version %d", what, got, isJSON, want)
	}
}

func TestNextBuild_UsesNewFormatOnlyAfterRaise(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		shortLog := tuning{snapshotThreshold: 1 << 20, snapshotInterval: voterFailureTimeout, trailingLogs: 1}
		c := newCluster(t, 3, shortLog)
		for _, m := range c.members {
			record := m.node()
			record.MaxClusterVersion = 15
			wantFormat(t, "entry before the raise", commitAndRead(c, fsm.RegisterNode{Node: record}), 13)
		}
		absent := c.follower(c.leader())
		absent.crash()
		wantFormat(t, "the raise", commitAndRead(c, fsm.RaiseClusterVersion{To: 15}), 13)
		for i := range 5 {
			wantFormat(t, "entry after the raise", commitAndRead(c, fsm.PutData{Key: fmt.Sprint(i)}), 15)
		}
		if err := c.leader().store.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		if got := absent.id.ClusterVersion(); got != 13 {
			t.Errorf("the absent node's DataDir has version %d, want 13", got)
		}

		absent.start()
		c.waitUntil("the absent node catches up", c.converged)
		snapshots, err := absent.store.snapshots.List()
		if err != nil || len(snapshots) == 0 {
			t.Fatalf("got %d snapshots, %v; want the leader's", len(snapshots), err)
		}
		_, reader, err := absent.store.snapshots.Open(snapshots[0].ID)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = reader.Close() }()
		state, err := io.ReadAll(reader)
		if err != nil {
			t.Fatal(err)
		}
		wantFormat(t, "snapshot", state, 15)
		for _, m := range c.members {
			if got := m.id.ClusterVersion(); got != 15 {
				t.Errorf("the DataDir of %s has version %d, want 15", m.name, got)
			}
		}
	})
}
