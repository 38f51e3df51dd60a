package cluster

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/topology"
)

// watchInterval is the resolution of times measured with a Watcher. An unchanged topology costs
// the node only a 304 response.
const watchInterval = 2 * time.Millisecond

var active = topology.NodeActive.String()

// Views maps each observed node to its latest topology, which is nil before its first response.
// The predicates on Views are false if it is empty or a topology is missing.
type Views map[*Node]*api.Document

// All reports whether every topology satisfies the condition.
func (v Views) All(condition func(*api.Document) bool) bool {
	for _, doc := range v {
		if doc == nil || !condition(doc) {
			return false
		}
	}
	return len(v) > 0
}

// AllPartitions reports whether every partition of every topology satisfies the condition.
func (v Views) AllPartitions(condition func(api.PartitionDocument) bool) bool {
	return v.All(func(doc *api.Document) bool {
		for _, p := range doc.Cluster.PartitionMap.Partitions {
			if !condition(p) {
				return false
			}
		}
		return true
	})
}

// Agree reports whether all nodes have the same version, in which all of them are active.
func (v Views) Agree() bool {
	return v.All(func(doc *api.Document) bool {
		for n, other := range v {
			if other == nil || other.Cluster.Version != doc.Cluster.Version || Status(doc, n.ID) != active {
				return false
			}
		}
		return true
	})
}

// Healthy reports whether every partition is healthy.
func (v Views) Healthy() bool {
	return v.AllPartitions(func(p api.PartitionDocument) bool { return p.State == string(topology.StateHealthy) })
}

// Settled reports whether the nodes agree on a healthy, balanced topology.
func (v Views) Settled() bool { return v.Agree() && v.Healthy() && v.All(Balanced) }

// Replaced reports whether every partition has a primary other than the given nodes.
func (v Views) Replaced(nodes ...*Node) bool {
	return v.AllPartitions(func(p api.PartitionDocument) bool {
		return p.PrimaryNode != "" && !slices.ContainsFunc(nodes, func(n *Node) bool { return n.ID == p.PrimaryNode })
	})
}

// NoMoves reports whether no partition is moving or has learners.
func (v Views) NoMoves() bool {
	return v.AllPartitions(func(p api.PartitionDocument) bool {
		return p.State != string(topology.StateMoving) && len(p.Learners)+len(p.Lagging) == 0
	})
}

// Status returns a node's status in a topology, or "" if it is not a member.
func Status(doc *api.Document, id string) string {
	for _, n := range doc.Cluster.Nodes {
		if n.ID == id {
			return n.Status
		}
	}
	return ""
}

// Loads returns the numbers of primaries and of in-sync copies by node ID. Every active node has an entry.
func Loads(doc *api.Document) (primaries, copies map[string]int) {
	primaries = make(map[string]int)
	for _, n := range doc.Cluster.Nodes {
		if n.Status == active {
			primaries[n.ID] = 0
		}
	}
	copies = maps.Clone(primaries)
	for _, p := range doc.Cluster.PartitionMap.Partitions {
		primaries[p.PrimaryNode]++
		copies[p.PrimaryNode]++
		for _, id := range p.ReplicaNodes {
			copies[id]++
		}
	}
	return primaries, copies
}

// Balanced reports whether the Loads of any two nodes differ by at most one.
func Balanced(doc *api.Document) bool {
	primaries, copies := Loads(doc)
	return isEven(primaries) && isEven(copies)
}

func hasEvenCopies(doc *api.Document) bool {
	_, copies := Loads(doc)
	return isEven(copies)
}

func isEven(load map[string]int) bool {
	counts := slices.Collect(maps.Values(load))
	return len(counts) > 0 && slices.Max(counts)-slices.Min(counts) <= 1
}

// String gives the version of each node, and summarizes the newest topology. It explains why a wait has failed.
func (v Views) String() string {
	versions := make(map[string]uint64)
	var newest *api.Document
	for n, doc := range v {
		if doc == nil {
			continue
		}
		versions[n.ID] = doc.Cluster.Version
		if newest == nil || doc.Cluster.Version > newest.Cluster.Version {
			newest = doc
		}
	}
	if newest == nil {
		return "no node has responded"
	}
	states := make(map[string]int)
	for _, p := range newest.Cluster.PartitionMap.Partitions {
		states[p.State]++
	}
	primaries, copies := Loads(newest)
	return fmt.Sprintf("versions %v, partitions %v, primaries %v, copies %v", versions, states, primaries, copies)
}

// Holders returns the sorted IDs of the nodes that hold each partition, including learners.
func Holders(doc *api.Document) map[string][]string {
	holders := make(map[string][]string)
	for id, p := range doc.Cluster.PartitionMap.Partitions {
		holders[id] = slices.Concat(p.ReplicaNodes, p.Learners, p.Lagging)
		if p.PrimaryNode != "" {
			holders[id] = append(holders[id], p.PrimaryNode)
		}
		slices.Sort(holders[id])
	}
	return holders
}

// Watcher polls the topologies of a fixed set of nodes. Start it before a fault to time the reaction.
type Watcher struct {
	cancel  context.CancelFunc
	pollers sync.WaitGroup
	changed chan struct{}

	mu    sync.Mutex
	views Views
}

// Watch starts polling the nodes. The caller must stop the watcher.
func Watch(ctx context.Context, nodes []*Node) *Watcher {
	ctx, cancel := context.WithCancel(ctx)
	w := &Watcher{cancel: cancel, changed: make(chan struct{}, 1), views: make(Views)}
	for _, n := range nodes {
		w.views[n] = nil
	}
	for _, n := range nodes {
		w.pollers.Go(func() { w.poll(ctx, n) })
	}
	return w
}

// Stop ends the polling.
func (w *Watcher) Stop() {
	w.cancel()
	w.pollers.Wait()
}

func (w *Watcher) poll(ctx context.Context, n *Node) {
	header := http.Header{}
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for ; ctx.Err() == nil; <-ticker.C {
		var doc api.Document
		request, cancel := context.WithTimeout(ctx, time.Second)
		responseHeader, err := n.do(request, http.MethodGet, HTTP, "/cluster", header.Clone(), nil, &doc)
		cancel()
		if err != nil {
			continue // unchanged or unreachable
		}
		header.Set("If-None-Match", responseHeader.Get("ETag"))
		w.mu.Lock()
		w.views[n] = &doc
		w.mu.Unlock()
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
}

// Wait waits until the views of the nodes that are still running satisfy the condition.
// The description appears in the error. Only one goroutine may wait at a time.
func (w *Watcher) Wait(ctx context.Context, description string, condition func(Views) bool) error {
	for {
		w.mu.Lock()
		views := maps.Clone(w.views)
		w.mu.Unlock()
		maps.DeleteFunc(views, func(n *Node, _ *api.Document) bool { return !n.Running() })
		if condition(views) {
			return nil
		}
		select {
		case <-w.changed:
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w: %v", description, ctx.Err(), views)
		}
	}
}

// Wait watches the running nodes until their views satisfy the condition.
func (c *Cluster) Wait(ctx context.Context, description string, condition func(Views) bool) error {
	w := Watch(ctx, c.Running())
	defer w.Stop()
	return w.Wait(ctx, description, condition)
}

// WaitSettled waits until the views of the running nodes are Settled. If the leader has moved primaries because of
// their load, their numbers may differ.
func (c *Cluster) WaitSettled(ctx context.Context) error {
	return c.Wait(ctx, "the cluster to settle", func(v Views) bool {
		return v.Agree() && v.Healthy() && v.isBalancedByCountOrLoad(ctx)
	})
}

// WaitRecovered is like WaitSettled, but accepts an unbalanced cluster while a node is suspended. Such a node
// gets no primaries until its next trial.
func (c *Cluster) WaitRecovered(ctx context.Context) error {
	return c.Wait(ctx, "the cluster to recover", func(v Views) bool {
		// A new mark changes the topology's version, so the watcher evaluates this again.
		return v.Agree() && v.Healthy() && (v.isBalancedByCountOrLoad(ctx) || c.hasSuspendedNode(ctx))
	})
}

// isBalancedByCountOrLoad reports whether the copies are even, and the primaries are even or follow the load. The
// metric for the latter comes from the topology, so it changes only with the version.
func (v Views) isBalancedByCountOrLoad(ctx context.Context) bool {
	if !v.All(hasEvenCopies) {
		return false
	}
	if v.All(Balanced) {
		return true
	}
	for n := range v {
		if metrics, err := n.Metrics(ctx); err == nil {
			return metrics["clusterkit_primaries_follow_load"] == 1
		}
	}
	return false
}

// hasSuspendedNode returns false if no node responds.
func (c *Cluster) hasSuspendedNode(ctx context.Context) bool {
	type node struct{ Marks []string }
	var response struct{ Nodes []node }
	return c.Get(ctx, "/nodes", &response) == nil &&
		slices.ContainsFunc(response.Nodes, func(n node) bool { return slices.Contains(n.Marks, "suspended") })
}
