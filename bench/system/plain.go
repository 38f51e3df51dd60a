package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Plain is the library without a store. Its nodes register OnPartitionChange, with nothing to copy. On their KV port,
// they serve a PlainStatus and the calls of that hook.
var Plain = withEnv(
	cluster.System{Name: plainName, Durability: "stores no data", Start: startPlain, Serve: servePlain},
	cluster.ServeVariable, plainName)

const plainName = "plain"

// startPlain waits for the status of the nodes, and not for their topologies. With thousands of partitions, encoding
// those would cost the nodes more CPU time than forming the cluster.
func startPlain(ctx context.Context, spec cluster.Spec) (cluster.Deployment, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c, err := cluster.New(ctx, program, spec)
	if err != nil {
		return nil, err
	}
	if err = c.StartAll(ctx); err == nil {
		_, err = WaitPlainSettled(ctx, c.Nodes())
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return deployment{c, func(context.Context, *cluster.Cluster) (cluster.Client, error) {
		return nil, errors.New("system plain stores no data: choose another system")
	}}, nil
}

// WaitPlainSettled waits until each of the Plain nodes has a settled topology that includes all of them. It returns the
// time at which the last one got it.
func WaitPlainSettled(ctx context.Context, nodes []*cluster.Node) (last time.Time, _ error) {
	for _, n := range nodes {
		status, err := WaitPlain(ctx, n, func(s PlainStatus) bool { return s.Settled && s.Active == len(nodes) })
		if err != nil {
			return time.Time{}, err
		}
		if status.Since.After(last) {
			last = status.Since
		}
	}
	return last, nil
}

// WaitPlain polls a Plain node until its status satisfies the condition.
func WaitPlain(ctx context.Context, n *cluster.Node, condition func(PlainStatus) bool) (status PlainStatus, err error) {
	err = cluster.Poll(ctx, "the status of "+n.ID, func() error {
		err := n.Do(ctx, http.MethodGet, cluster.KV, "/", nil, &status)
		if err == nil && !condition(status) {
			return fmt.Errorf("it is %+v", status)
		}
		return err
	})
	return status, err
}

// PlainStatus summarizes the topology of a Plain node. The node records the times itself, because
// polling a hundred nodes often enough would overload the machine.
type PlainStatus struct {
	// Active is the number of active nodes.
	Active int
	// Settled is true if all partitions have their replicas, none is moving, and the load is balanced.
	Settled bool
	// Since is the time at which Active or Settled last changed.
	Since time.Time
	// MarkedDown is how often an active node has been marked as down since this one started.
	MarkedDown int
}

func servePlain(ctx context.Context) error {
	var tracker sync.WaitGroup
	defer tracker.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return serve(ctx, clusterkit.Options{MinCopyTime: -1}, func(ck *clusterkit.ClusterKit) http.Handler {
		mux := http.NewServeMux()
		mux.Handle("/calls", recordHookCalls(ck))
		var status atomic.Pointer[PlainStatus]
		tracker.Go(func() { trackStatus(ctx, ck, &status) })
		mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(status.Load()) // the client retries
		})
		return mux
	})
}

// HookCall is a call of OnPartitionChange on a Plain node.
type HookCall struct {
	At time.Time
	// Partition is the ID of the partition.
	Partition string
	// CopyFrom is the ID of the node that has the data, or empty if there is none.
	CopyFrom string
	// CopyTo is the ID of the node that must copy the partition.
	CopyTo string
}

// recordHookCalls registers OnPartitionChange, and returns a handler that lists its calls.
func recordHookCalls(ck *clusterkit.ClusterKit) http.HandlerFunc {
	var mu sync.Mutex
	var calls []HookCall
	ck.OnPartitionChange(func(partition string, copyFrom, copyTo *clusterkit.Node) {
		mu.Lock()
		defer mu.Unlock()
		call := HookCall{At: time.Now(), Partition: partition, CopyTo: copyTo.ID}
		if copyFrom != nil {
			call.CopyFrom = copyFrom.ID
		}
		calls = append(calls, call)
	})
	return func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		_ = json.NewEncoder(w).Encode(calls) // the client retries
	}
}

// HookCalls returns the calls of a Plain node's hook since the given time, in order.
func HookCalls(ctx context.Context, n *cluster.Node, since time.Time) (calls []HookCall, err error) {
	err = n.Do(ctx, http.MethodGet, cluster.KV, "/calls", nil, &calls)
	return slices.DeleteFunc(calls, func(call HookCall) bool { return call.At.Before(since) }), err
}

// WaitHookCalls waits until a Plain node has called its hook since the given time, and returns these calls in order.
func WaitHookCalls(ctx context.Context, n *cluster.Node, since time.Time) (calls []HookCall, err error) {
	err = cluster.Poll(ctx, "OnPartitionChange on "+n.ID, func() error {
		calls, err = HookCalls(ctx, n, since)
		if err == nil && len(calls) == 0 {
			return errors.New("it has not fired")
		}
		return err
	})
	return calls, err
}

// trackStatus publishes a new status after each change of the topology.
func trackStatus(ctx context.Context, ck *clusterkit.ClusterKit, published *atomic.Pointer[PlainStatus]) {
	var status PlainStatus
	var previous map[string]topology.Load
	for version := uint64(0); ck.WaitVersion(ctx, version+1) == nil; {
		current := ck.Snapshot()
		version = current.Version
		active, settled := current.Loads(), isSettled(current)
		for id := range previous {
			if _, isActive := active[id]; !isActive {
				status.MarkedDown++
			}
		}
		previous = active
		if len(active) != status.Active || settled != status.Settled {
			status.Active, status.Settled, status.Since = len(active), settled, time.Now()
		}
		published.Store(new(status))
	}
}

func isSettled(t *topology.Topology) bool {
	for _, p := range t.Partitions {
		if p.Move != nil || p.InSync() < min(t.Config.ReplicationFactor, len(t.Nodes)) {
			return false
		}
	}
	var primaries, copies []int
	for _, load := range t.Loads() {
		primaries = append(primaries, load.Primaries)
		copies = append(copies, load.Replicas)
	}
	even := func(counts []int) bool { return len(counts) > 0 && slices.Max(counts)-slices.Min(counts) <= 1 }
	return even(primaries) && even(copies)
}
