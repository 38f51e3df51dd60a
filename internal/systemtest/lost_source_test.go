package systemtest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// The nodes of a replacement. Nodes 0 and 1 only vote.
const (
	sourceNode    = 2
	successorNode = 3
)

// replacement is a cluster whose only node with data is being copied to its successor. If the successor became ready
// now, an orchestrator would delete the disk of the source.
type replacement struct {
	*clustertest.Cluster[any]
	t        *testing.T
	copyTime atomic.Int64
}

// startReplacement returns when the successor has just joined. With tables, the partitions elect their primaries.
func startReplacement(t *testing.T, partitions, replicas int, hasTables bool) *replacement {
	t.Helper()
	r := &replacement{t: t}
	r.Cluster = clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
		slowCopies(&r.copyTime)(ck)
		if hasTables {
			replica.New[int](ck, "numbers", replica.Options{})
		}
		return nil
	}, func(i int, o *clusterkit.Options) {
		o.ForwardOnly, o.NonVoter = i < sourceNode, i == successorNode
		o.Config.PartitionCount, o.Config.ReplicationFactor = partitions, replicas
	})
	time.Sleep(61 * time.Second) // A new cluster takes shortcuts.
	r.copyTime.Store(int64(time.Hour))
	r.Restart(successorNode)
	return r
}

func (r *replacement) waitReady(node int, d time.Duration) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), d)
	defer cancel()
	return r.Node(node).WaitReady(ctx)
}

// expectWait checks that the successor is not ready for the given time and says why, while the members are.
func (r *replacement) expectWait(d time.Duration) {
	r.t.Helper()
	err := r.waitReady(successorNode, d)
	if err == nil {
		r.t.Fatal("the new node is ready while its source is away")
	}
	for _, want := range []string{"is offline", nodeID(sourceNode), "promote", "remove --force"} {
		if !strings.Contains(err.Error(), want) {
			r.t.Errorf("the error lacks %q: %v", want, err)
		}
	}
	must(r.t, r.waitReady(0, time.Second))
}

func TestReady_WaitsForALostSource(t *testing.T) {
	kill := func(r *replacement) { r.Kill(sourceNode) }
	restart := func(r *replacement) {
		r.Restart(sourceNode)
		if r.waitReady(successorNode, 20*time.Second) == nil {
			r.t.Fatal("the return of the source has made the new node ready without a copy")
		}
		r.copyTime.Store(0)
		r.Restart(successorNode)
	}
	remove := func(r *replacement) {
		must(r.t, r.Node(0).Admin().RemoveNode(r.t.Context(), nodeID(sourceNode), true))
	}
	promote := func(r *replacement) {
		must(r.t, r.Node(0).Admin().PromoteReplica(r.t.Context(), nodeID(successorNode)))
	}
	killAndRestartSuccessor := func(r *replacement) {
		kill(r)
		r.expectWait(10 * time.Second)
		r.Restart(successorNode)
	}
	restartAllBeforeKill := func(r *replacement) {
		for voter := range sourceNode {
			r.Restart(voter)
			must(r.t, r.waitReady(voter, 30*time.Second))
		}
		killAndRestartSuccessor(r)
	}
	restartAllAfterKill := func(r *replacement) {
		kill(r)
		r.expectWait(10 * time.Second)
		for voter := range sourceNode {
			r.Restart(voter)
			must(r.t, r.waitReady(voter, 30*time.Second))
			r.expectWait(10 * time.Second)
		}
		r.Restart(successorNode)
	}
	for name, tc := range map[string]struct {
		partitions, replicas int
		hasTables            bool
		fault, end           func(*replacement)
	}{
		"it returns":               {4, 3, false, kill, restart},
		"it returns with tables":   {4, 3, true, kill, restart},
		"it is removed":            {4, 3, false, kill, remove},
		"it had the only replica":  {4, 1, true, kill, remove},
		"it is cut off":            {4, 3, true, func(r *replacement) { r.Partition(sourceNode) }, remove},
		"the new node restarts":    {4, 3, true, killAndRestartSuccessor, restart},
		"the new node is promoted": {1, 3, true, kill, promote},
		"all restart before":       {4, 3, false, restartAllBeforeKill, restart},
		"all restart afterward":    {4, 3, false, restartAllAfterKill, restart},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := startReplacement(t, tc.partitions, tc.replicas, tc.hasTables)
				if r.waitReady(successorNode, 2*time.Second) == nil {
					t.Fatal("the new node is ready without a copy")
				}
				tc.fault(r)
				r.expectWait(90 * time.Second)
				tc.end(r)
				must(t, r.waitReady(successorNode, 40*time.Second))
			})
		})
	}
}

// The new node has an unfinished copy of some partitions, and no replica of the others.
func TestPromote_EndsTheWaitOfTheNewNode(t *testing.T) {
	for name, tc := range map[string]struct {
		replicas  int
		hasTables bool
	}{
		"hooks": {3, false}, "hooks with one replica": {1, false},
		"tables": {3, true}, "tables with one replica": {1, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := startReplacement(t, 16, tc.replicas, tc.hasTables)
				time.Sleep(2 * time.Second)
				r.Kill(sourceNode)
				r.expectWait(10 * time.Second)
				must(t, r.Node(0).Admin().PromoteReplica(t.Context(), nodeID(successorNode)))
				must(t, r.waitReady(successorNode, 10*time.Second))
				for _, p := range r.Node(0).Snapshot().Partitions {
					if tc.replicas == 1 && p.Replica(nodeID(successorNode)) == nil {
						continue // The node has not waited for it, so it keeps its data.
					}
					if p.Primary != nodeID(successorNode) || p.Losses != 1 {
						t.Errorf("%s has the primary %q and %d losses, want the new node and 1",
							p.ID, p.Primary, p.Losses)
					}
				}
				r.copyTime.Store(0)
				r.Restart(sourceNode)
				must(t, r.waitReady(sourceNode, time.Minute))
			})
		})
	}
}

// The source may be the next node to start, once the earlier ones are ready.
func TestReady_DoesNotWaitForASourceThatItHasNotSeen(t *testing.T) {
	for name, event := range map[string]func(*replacement) (node int){
		"power failure": func(r *replacement) int {
			r.Kill(0, 1, sourceNode, successorNode)
			r.Restart(0, 1, successorNode)
			return successorNode
		},
		"power failure with a silent host": func(r *replacement) int {
			r.Kill(0, 1, sourceNode, successorNode)
			r.Partition(sourceNode)
			r.Restart(0, 1)
			must(r.t, r.waitReady(0, 30*time.Second))
			r.Restart(successorNode)
			return successorNode
		},
		"later join": func(r *replacement) int {
			r.Kill(sourceNode)
			time.Sleep(time.Minute)
			r.Restart(4)
			r.Restart(4)
			return 4
		},
		"restart of a member": func(r *replacement) int {
			r.Kill(sourceNode)
			time.Sleep(time.Minute)
			r.Restart(1)
			return 1
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := startReplacement(t, 4, 3, false)
				must(t, r.waitReady(event(r), 30*time.Second))
			})
		})
	}
}
