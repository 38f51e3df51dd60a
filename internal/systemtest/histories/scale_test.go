package histories

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var (
	formingNodes = flag.Int("forming", 10, "number of nodes in the large cluster of TestFormation_NeedsFewEntries")
	manyNodes    = flag.Int("many", 10, "number of nodes in TestManyNodes")
)

// joinFirstNode keeps a node from asking hundreds of others when it starts.
func joinFirstNode(_ int, o *clusterkit.Options) { o.JoinAddr, _, _ = strings.Cut(o.JoinAddr, ",") }

// TestFormation_NeedsFewEntries counts the log entries in which a new cluster spreads its empty partitions. Every node
// stores and applies each entry, so their number decides what a formation costs.
func TestFormation_NeedsFewEntries(t *testing.T) {
	for _, tc := range []struct {
		nodes, partitions int
		maxEntries        uint64
	}{
		{nodes: 4, partitions: 1024, maxEntries: 120},
		{nodes: *formingNodes, partitions: 256, maxEntries: 80},
	} {
		t.Run(fmt.Sprintf("%d nodes, %d partitions", tc.nodes, tc.partitions), func(t *testing.T) {
			all := func(int) bool { return true } // The checks would take most of the time.
			run(t, settings{partitions: tc.partitions, instantHooks: true, skipChecks: all}, func(w *world) {
				w.start(0)
				w.start(nodeRange(1, tc.nodes)...)
				w.await(5*time.Minute, "balanced", func(t *topology.Topology) bool {
					return t.Rebalance != nil && t.Rebalance.Done && w.settled(t)
				})
				balanced := w.topology(0)
				entries := balanced.Version - balanced.Rebalance.Session + 1
				w.t.Logf("%d entries", entries)
				if entries > tc.maxEntries {
					w.t.Errorf("the moves took %d log entries, want at most %d", entries, tc.maxEntries)
				}
			})
		})
	}
}

// TestManyNodes checks that convergence and failover times do not grow with the cluster size. The
// cluster must settle soon after its last node starts, and must fail over within 500 ms of a crash,
// including a crash of the Raft leader. Virtual time measures protocol delays, not CPU cost.
func TestManyNodes(t *testing.T) {
	const coreNodes = 5 // They keep running while the others join.
	// Each check visits every node, so only a few nodes run the checks.
	s := settings{partitions: 16, option: joinFirstNode, skipChecks: func(i int) bool { return i >= 2*coreNodes }}
	run(t, s, func(w *world) {
		w.form(coreNodes)
		admin, others := w.cluster.Node(0).Admin(), nodeRange(coreNodes, *manyNodes)
		w.must(admin.PauseRebalancing(w.t.Context(), 0, "nodes join"))
		// On every join, Raft sends the full configuration to all running nodes. With a thousand of them, that
		// would overload one machine, so each node crashes once it has joined.
		for _, i := range others {
			w.start(i)
			w.await(time.Minute, "joined", func(t *topology.Topology) bool { return t.Active(nodeID(i)) })
			w.kill(i)
		}

		began := time.Now()
		w.start(others...)
		w.must(admin.ResumeRebalancing(w.t.Context()))
		w.awaitSettled(time.Minute)
		w.t.Logf("%d nodes have settled %v after a concurrent start", *manyNodes, time.Since(began))

		lastPrimary := 0
		for _, p := range w.topology(0).Partitions {
			lastPrimary = max(lastPrimary, nodeNumber(p.Primary))
		}
		w.killAndAwaitFailover(lastPrimary, 500*time.Millisecond)
		w.killAndAwaitFailover(0, 500*time.Millisecond) // the Raft leader
	})
}
