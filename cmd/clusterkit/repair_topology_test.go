package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
	"github.com/skshohagmiah/clusterkit/topology"
)

// forkedKey is the custom data in which the nodes differ.
const forkedKey = "price"

// The repair follows docs/problems.md#topology_differs.
func TestTopologyDiffers_IsReportedAndRepaired(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		nodes, wrong int
		// altered has the nodes whose snapshots get another value. A restart would cost node-0 its leadership, so the
		// others change instead if it is to be the wrong one.
		altered []int
		groups  string
	}{
		"a follower": {3, 2, []int{2}, "node-0, node-1 against node-2"},
		"the leader": {3, 0, []int{1, 2}, "node-0 against node-1, node-2"},
		"two nodes":  {2, 1, []int{1}, "node-0 against node-1"},
	} {
		t.Run(name, func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				s := newShop(t, shopConfig{nodes: tt.nodes, hasTable: true})
				settings := topology.Settings{ReplicationFactor: tt.nodes}
				mustSucceed(t, s.Node(0).Admin().Configure(t.Context(), settings))
				right := (tt.wrong + 1) % tt.nodes
				mustSucceed(t, s.Node(0).CustomData().Set(t.Context(), forkedKey, []byte("1")))
				for _, i := range tt.altered {
					s.alterSnapshot(i)
				}
				if status := s.statusOf(right); tt.wrong == 0 && status.Leader != "node-0" {
					t.Fatalf("%s leads, want node-0", status.Leader)
				}
				rows, stock := s.fill("row", 40, 0), make(map[string]int)
				for i := range 40 {
					stock[fmt.Sprint(i)] = i
					mustSucceed(t, s.App(i%tt.nodes).stock.Set(t.Context(), fmt.Sprint(i), i))
				}
				s.awaitFork(tt.groups)

				mustSucceed(t, s.Stop(tt.wrong))
				s.intercept(func(_ context.Context, node int, method string, partition int) error {
					t.Errorf("node-%d calls %s for partition %d, but no data is lost", node, method, partition)
					return nil
				})
				repair := &repairTopologyCmd{DataDir: s.DataDir(tt.wrong), From: copyRaftFiles(t, s.DataDir(right))}
				wantContains(t, "the output", outputOf(t, repair), "Done.", fmt.Sprintf("Start node-%d", tt.wrong))
				s.Restart(tt.wrong)
				s.awaitFork("")
				s.WaitHealthy()

				s.wantRows(rows)
				want, _ := s.Node(right).CustomData().Get(forkedKey)
				for i := range tt.nodes {
					if got := scanAll(t, s.App(i).stock); !maps.Equal(got, stock) {
						t.Errorf("node-%d reads %v, want %v", i, got, stock)
					}
					if got, _ := s.Node(i).CustomData().Get(forkedKey); !slices.Equal(got, want) {
						t.Errorf("node-%d has the custom data %q, want %q", i, got, want)
					}
				}
				verify := &verifyCmd{apiClient: s.client()}
				wantContains(t, "the output", outputOf(t, verify), "All replicas are intact and equal.")
			})
		})
	}
}

// The entries reach node-2 so late that it never has the latest index of another node.
func TestTopologyDiffers_IsFoundInABusyCluster(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		s := newShop(t, shopConfig{nodes: 3, lacksStore: true})
		mustSucceed(t, s.Node(0).CustomData().Set(t.Context(), forkedKey, []byte("1")))
		ctx, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		s.alterSnapshot(2)
		s.Delay(2, 100*time.Millisecond)
		writer.Go(func() {
			for i := 0; wakeup.Sleep(ctx, 25*time.Millisecond); i++ {
				_ = s.Node(0).CustomData().Set(ctx, "counter", fmt.Append(nil, i)) // A failure only slows it down.
			}
		})
		s.awaitFork("node-0, node-1 against node-2")
	})
}

// alterSnapshot restarts a node with a snapshot in which forkedKey has another value.
func (s *shop) alterSnapshot(node int) {
	s.t.Helper()
	mustSucceed(s.t, s.Stop(node))
	stopped, err := recovery.OpenStopped(s.DataDir(node), "")
	mustSucceed(s.t, err)
	state := stopped.State()
	mustSucceed(s.t, stopped.Close())
	state.Topology.Data[0].Value = []byte("2")
	id, err := raftstore.ReadIdentity(state.Dir, state.NodeID)
	mustSucceed(s.t, err)
	meta := raft.SnapshotMeta{
		Index: state.LastIndex, Term: state.LastTerm, Configuration: state.Configuration, ConfigurationIndex: 1,
	}
	mustSucceed(s.t, errors.Join(recovery.ReplaceLog(id, meta, state.Topology), id.Close()))
	s.Restart(node)
	s.awaitInSync()
}

// awaitInSync is like WaitHealthy, but tolerates a fork.
func (s *shop) awaitInSync() {
	s.t.Helper()
	s.awaitStatus("all replicas are in sync", func(status clusterStatus) bool {
		return len(status.Problems) == len(status.Find(topology.ProblemTopologyDiffers))
	})
}

// awaitFork waits until every node reports a fork with the given groups, or none for "".
func (s *shop) awaitFork(groups string) {
	s.t.Helper()
	s.awaitStatus(fmt.Sprintf("the fork is %q", groups), func(status clusterStatus) bool {
		found := status.Find(topology.ProblemTopologyDiffers)
		if groups == "" || len(found) == 0 {
			return groups == "" && len(found) == 0
		}
		return status.Health.Status == topology.Critical && strings.HasSuffix(found[0].Message, ", "+groups+")") &&
			strings.Contains(found[0].Advice, "clusterkit repair-topology --data-dir DIR --from COPY")
	})
}

// awaitStatus waits for up to a minute until the status of each node has matched.
func (s *shop) awaitStatus(what string, matches func(clusterStatus) bool) {
	s.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for _, i := range s.Running() {
		for status := s.statusOf(i); !matches(status); status = s.statusOf(i) {
			if time.Now().After(deadline) {
				s.t.Fatalf("timed out waiting until %s: node-%d reports %v", what, i, status.Problems)
			}
			time.Sleep(time.Second)
		}
	}
}

func (s *shop) statusOf(node int) clusterStatus {
	s.t.Helper()
	s.entry.Store(int32(node))
	status, err := getStatus(s.t.Context(), s.client().connect())
	mustSucceed(s.t, err)
	return status
}

// copyRaftFiles returns a directory with a copy of the Raft files of a running node.
func copyRaftFiles(t *testing.T, from string) string {
	t.Helper()
	to := t.TempDir()
	for _, name := range []string{"identity.json", "raft.db"} {
		b, err := os.ReadFile(filepath.Join(from, name))
		mustSucceed(t, err)
		mustSucceed(t, os.WriteFile(filepath.Join(to, name), b, 0o600))
	}
	mustSucceed(t, os.CopyFS(filepath.Join(to, "snapshots"), os.DirFS(filepath.Join(from, "snapshots"))))
	return to
}
