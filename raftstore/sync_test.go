package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

func TestIsIrreversible(t *testing.T) {
	t.Parallel()
	leave := func(i int) func(*topology.Topology) {
		return func(t *topology.Topology) {
			t.Nodes[i] = &topology.Node{ID: t.Nodes[i].ID, UUID: t.Nodes[i].UUID, Intent: topology.IntentLeave}
		}
	}
	for _, tt := range []struct {
		name   string
		change func(*topology.Topology)
		want   bool
	}{
		{"a new primary", func(t *topology.Topology) { t.Partitions = []*topology.Partition{{Primary: "b"}} }, false},
		{"another node leaves", leave(0), false},
		{"this node leaves", leave(1), true},
		{"this node is removed", func(t *topology.Topology) { t.Nodes = t.Nodes[:1] }, true},
		{"the cluster is known", func(t *topology.Topology) { t.ClusterID = "c-1" }, true},
		{"a split", func(t *topology.Topology) { t.Partitions = []*topology.Partition{{}, {}} }, true},
		{"a table is dropped", func(t *topology.Topology) { t.Tables = nil }, true},
		{"a table is replaced", func(t *topology.Topology) { t.Tables = []*topology.Table{{Name: "users"}} }, true},
	} {
		before := &topology.Topology{
			Nodes:      []*topology.Node{{ID: "other", UUID: "u-other"}, {ID: "self", UUID: "u-self"}},
			Partitions: []*topology.Partition{{}},
			Tables:     []*topology.Table{{Name: "users"}},
		}
		after := *before
		after.Nodes = slices.Clone(before.Nodes)
		tt.change(&after)
		if got := isIrreversible(before, &after, "u-self"); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.name, got, tt.want)
		}
	}
}

// With a bound DataDir and an empty log, a node could mistake itself for an interrupted bootstrap.
func TestSync_NewNodeHasItsLogBeforeItKnowsTheCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		joiner := c.add("node-4", tuning{})
		changed, unsubscribe := joiner.store.Subscribe()
		defer unsubscribe()
		register := fsm.Entry{Commands: []fsm.Command{fsm.RegisterNode{Node: joiner.node()}}}
		if _, err := c.leader().store.Commit(t.Context(), register); err != nil {
			t.Fatal(err)
		}
		for joiner.store.Topology().Node("node-4") == nil {
			<-changed
		}
		joiner.losePower()
		if state := readState(t, joiner.dir); !state.Topology.Bootstrapped() {
			t.Errorf("the log has no cluster: %+v", state)
		}
	})
}

// In an older cluster, a new node receives its own record in a later request than the cluster's first entry.
func TestSync_NewNodeCanBeRecoveredOnceItHasJoined(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		for i := range 2 * maxFeedEntries {
			c.mustCommitName(fmt.Sprint(i))
		}
		joiner := c.add("node-4", tuning{})
		joiner.store.transport.Intercept(func(ctx context.Context, rpc raft.RPC) *raft.RPCResponse {
			time.Sleep(time.Millisecond) // The node applies each request before the next one arrives.
			return joiner.store.intercept(ctx, rpc)
		})
		c.register(joiner)
		c.waitUntil("the node has joined", func() bool { return joiner.store.Topology().Node("node-4") != nil })
		joiner.losePower()
		if _, err := readState(t, joiner.dir).PlanRecovery(nil); err != nil {
			t.Error(err)
		}
	})
}

// A non-voter's disk fails in the background, where no request of Raft waits for the result.
func TestSync_FailingDiskStopsANonVoter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var store *faultyStore // that of the last member
		c, nonVoter := newFedCluster(t, tuning{wrap: func(inner disk.Backend) disk.Backend {
			store = &faultyStore{Backend: inner}
			return store
		}})
		errDisk := errors.New("input/output error")
		store.failing.Store(&errDisk)
		c.mustCommitName("deferred")
		time.Sleep(syncDelay)
		synctest.Wait()
		if err := nonVoter.store.Err(); !errors.Is(err, errDisk) || nonVoter.store.Healthy() {
			t.Errorf("the node reports %v, want the disk's error", err)
		}
	})
}

func TestSync_StalledDiskMakesANonVoterUnhealthy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, nonVoter := newFedCluster(t, tuning{})
		release := make(chan struct{})
		nonVoter.store.StallWrites(release)
		c.mustCommitName("deferred")
		time.Sleep(syncDelay + disk.StallTimeout + time.Millisecond)
		if nonVoter.store.Healthy() {
			t.Error("the node is healthy although its disk has stalled")
		}
		c.mustCommitName("during the stall")
		close(release)
		nonVoter.crash()
		if got := readState(t, nonVoter.dir).Topology.Node("node-1").Name; got != "during the stall" {
			t.Errorf("after Close the log has %q, want the last commit", got)
		}
	})
}
