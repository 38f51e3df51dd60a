package matrix

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// wrapUpTime is how long a job or the holder of a lock works after its cancellation. A successor that does not wait
// for it is therefore seen to overlap. It is below the 100 ms that a failover allows.
const wrapUpTime = 50 * time.Millisecond

// successorDelay is how long the successor of a job or a lock may wait after a failover without proof of an exit. GET
// /failovers measures only until the partitions accept writes.
const successorDelay = 3200 * time.Millisecond

// rideThrough is the default of Failover.RideThrough, less the time that work gets to return.
const rideThrough = 2900 * time.Millisecond

// holders records who runs each job and who holds each lock, in all processes of a world. It fails the test if a
// resource has two holders, or if its token does not rise. It is safe for concurrent use.
type holders struct {
	t *testing.T

	mu sync.Mutex
	// latest has the last tenure of each resource.
	latest map[string]*tenure
	// interrupted has the tenures that have ended against the will of their holders, oldest first.
	interrupted []*tenure
	// work has the node of each handler and job whose context has not ended. The keys are those contexts.
	work sync.Map
}

// tenure is one run of a job, or one acquisition of a lock.
type tenure struct {
	name  string
	node  *clusterkit.ClusterKit
	token uint64
	// partition is the partition of a job.
	partition int
	// mayRepeatToken allows the token of the previous tenure in the same process. A job restarts with its token after
	// an aborted move.
	mayRepeatToken bool
	// losses is the Partition.Losses of a lock. A reported loss of its row voids the guarantees.
	losses                 uint64
	began, canceled, ended time.Time
}

func (t *tenure) String() string {
	return fmt.Sprintf("%s on %s with the token %d", t.name, t.node.GetMyNodeID(), t.token)
}

// isRunning reports whether the holder is at work. A simulated crash ends no goroutine, but it does end that.
func (t *tenure) isRunning() bool { return t.ended.IsZero() && t.node.Err() == nil }

// begin records that a tenure covers the resources from now on.
func (h *holders) begin(next *tenure, resources ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	next.began = time.Now()
	var checked *tenure
	for _, resource := range resources {
		previous := h.latest[resource]
		h.latest[resource] = next
		if previous == nil || previous == checked || previous.losses != next.losses {
			continue
		}
		checked = previous
		isRepeated := next.mayRepeatToken && next.node == previous.node && next.token == previous.token
		if previous.isRunning() {
			h.t.Errorf("there are two holders: %v has begun while %v runs", next, previous)
		} else if next.token <= previous.token && !isRepeated {
			h.t.Errorf("the token has not risen: %v follows %v", next, previous)
		}
	}
}

func (h *holders) end(t *tenure) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t.ended = time.Now()
}

// interrupt ends a tenure whose context was canceled.
func (h *holders) interrupt(t *tenure) {
	h.mu.Lock()
	t.canceled = time.Now()
	h.interrupted = append(h.interrupted, t)
	h.mu.Unlock()
	select {
	case <-time.After(wrapUpTime):
	case <-t.node.Done():
	}
	h.end(t)
}

// track records that a node is at work until ctx is done.
func (h *holders) track(ctx context.Context, node *clusterkit.ClusterKit) {
	h.work.Store(&ctx, node)
	context.AfterFunc(ctx, func() { h.work.Delete(&ctx) })
}

// isAtWork reports whether a process has a handler or a job whose context has not ended.
func (h *holders) isAtWork(node *clusterkit.ClusterKit) bool {
	for _, worker := range h.work.Range {
		if worker == node {
			return true
		}
	}
	return false
}

// expectWorkEnds is called when the nodes have just lost their majority. It checks that each cancels its work before
// the cluster replaces it, and that it does so soon after its lease even if the cluster cannot.
func (w *world) expectWorkEnds(nodes ...int) {
	w.t.Helper()
	const (
		step  = 5 * time.Millisecond
		slack = 50 * time.Millisecond
	)
	isIdle := func(i int) bool { return !w.holders.isAtWork(w.cluster.Node(i)) }
	for began := time.Now(); ; time.Sleep(step) {
		nodes = slices.DeleteFunc(slices.Clone(nodes), isIdle)
		for _, i := range nodes {
			// A short lease may be replaced while its node still takes the silence for a gap.
			isReplaced := !w.topology().Active(nodeID(i)) && time.Since(began) > topology.GapTolerance+slack
			if isReplaced || time.Since(began) > lease.MaxDuration+topology.StopMargin {
				w.fatalf("%s is still at work %v after it has lost its majority", nodeID(i), time.Since(began))
			}
		}
		if len(nodes) == 0 {
			return
		}
	}
}

// holderOf returns the process that works on a resource, or nil.
func (h *holders) holderOf(resource string) *clusterkit.ClusterKit {
	if t := h.tenureOf(resource); t != nil {
		return t.node
	}
	return nil
}

// tenureOf returns the running tenure of a resource, or nil.
func (h *holders) tenureOf(resource string) *tenure {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t := h.latest[resource]; t != nil && t.isRunning() {
		return t
	}
	return nil
}

// watchBystanders is called before the victims fail. The result is called when the cluster has recovered. If a quorum
// has remained, it checks that the other nodes have kept their jobs and locks. Otherwise the victim is one
// of two voters, and the other must have kept them for Failover.RideThrough.
func (w *world) watchBystanders(victims []int) (check func()) {
	w.holders.mu.Lock()
	defer w.holders.mu.Unlock()
	earlier, failed := len(w.holders.interrupted), time.Now()
	return func() {
		w.t.Helper()
		for _, t := range w.holders.list(earlier) {
			isBystander := !t.began.After(failed) && !slices.Contains(victims, nodeNumber(t.node.GetMyNodeID()))
			if isBystander && (w.hasQuorum() || t.canceled.Sub(failed) < rideThrough) {
				w.fatalf("the failure of %v has interrupted a healthy node: %v", victims, t)
			}
		}
	}
}

// list returns the interrupted tenures, except for the first skip.
func (h *holders) list(skip int) []*tenure {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.interrupted[skip:])
}
