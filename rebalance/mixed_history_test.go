package rebalance

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

var mixedSeeds = flag.Uint64("mixed-seeds", 40, "the number of histories in TestPlan_RulesDoNotUndoEachOther")

// Pins, zones, weights, declarations, suspensions, singletons and the load each have a rule in the planner. The test
// mixes them all with faults and splits. Whenever the events stop, the planner must come to rest, and a dry run must
// agree that there is nothing to do.
func TestPlan_RulesDoNotUndoEachOther(t *testing.T) {
	t.Parallel()
	for seed := range *mixedSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			h := newMixedHistory(t, seed)
			for range 30 {
				h.mixedEvent()
				switch h.rng.IntN(8) {
				case 0:
					h.checkComesToRest()
				case 1, 2, 3:
					h.run(time.Duration(1+h.rng.IntN(8)) * load.SampleInterval)
				default: // The next event interrupts the moves.
					h.apply(h.plan().Commands...)
				}
			}
			h.checkComesToRest()
			h.recoverFromFaults()
			h.checkComesToRest()
		})
	}
}

// mixedHistory is a randomHistory whose nodes differ in their zones and programs, and whose partitions get requests.
type mixedHistory struct {
	*randomHistory
	zones int
	// programs has what a node may declare when it starts.
	programs [][]topology.Workload
	// kinds has the kinds of storage that a node may have.
	kinds []topology.Storage
	fault fault
	// rates has the requests a second, by partition. It is empty in an idle cluster.
	rates []float64
}

func newMixedHistory(t *testing.T, seed uint64) *mixedHistory {
	rng := rand.New(rand.NewPCG(seed, 4))
	h := &mixedHistory{
		randomHistory: &randomHistory{rng: rng, failing: make(map[int]bool), nodes: 2 + rng.IntN(6)},
		zones:         1 + rng.IntN(3), fault: onNodes(),
		kinds: [][]topology.Storage{
			{topology.StorageNone}, {topology.StorageDurable},
			{topology.StorageNone, topology.StorageDurable},
		}[rng.IntN(3)],
	}
	work := []topology.Workload{rooms, importJob, mailJob}
	for i := range rng.IntN(9) {
		work = append(work, topology.Singleton{Name: fmt.Sprint("singleton-", i)}.Workload())
	}
	h.programs = [][]topology.Workload{work}
	isOmitted := func(topology.Workload) bool { return rng.IntN(4) == 0 }
	for range rng.IntN(3) {
		h.programs = append(h.programs, slices.DeleteFunc(slices.Clone(work), isOmitted))
	}
	hasTables := !slices.Contains(h.kinds, topology.StorageNone) && rng.IntN(2) == 0
	h.simCluster = newSimClusterWith(t, 1+rng.IntN(24), 1+rng.IntN(3), 0, hasTables)
	h.customize = h.chooseProgram
	for i := range h.nodes {
		h.join(i)
	}
	return h
}

func (h *mixedHistory) chooseProgram(i int, n *topology.Node) {
	n.Zone = fmt.Sprint("zone-", i%h.zones)
	n.Workloads = h.programs[h.rng.IntN(len(h.programs))]
	withStorage(h.kinds[h.rng.IntN(len(h.kinds))])(n)
	n.ForwardOnly = i > 0 && h.rng.IntN(8) == 0
}

func (h *mixedHistory) mixedEvent() {
	i, partition := h.rng.IntN(h.nodes), h.rng.IntN(len(h.topo.Partitions))
	switch h.rng.IntN(16) {
	case 0:
		inPartition := func(_, p int) bool { return p == partition }
		h.fault = []fault{onNodes(), onNodes(i), onNodes(i, 0), everywhere, inPartition}[h.rng.IntN(5)]
	case 1:
		h.rates = make([]float64, h.rng.IntN(1+len(h.topo.Partitions)))
		for rank, p := range h.rng.Perm(len(h.rates)) {
			h.rates[p] = 1000 / float64(1+rank)
		}
	case 2:
		h.split()
	case 3:
		from := ""
		if replicas := h.topo.Partitions[partition].Replicas; len(replicas) > 0 {
			from = replicas[h.rng.IntN(len(replicas))].Node
		}
		if move, err := ManualMove(h.topo, topology.PartitionID(partition), from, nodeID(i)); err == nil {
			h.apply(move)
		}
	case 4:
		h.apply(fsm.Unpin{Partition: partition})
	case 5:
		h.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1 + h.rng.IntN(3)}})
	case 6:
		h.join(i)
	default:
		h.randomEvent()
	}
}

func (h *mixedHistory) split() {
	split := fsm.Split{Count: 2 * len(h.topo.Partitions), CapableNodes: make(map[string]uint64)}
	for _, n := range h.topo.Nodes {
		split.CapableNodes[n.ID] = n.Incarnation
	}
	if split.Count <= 32 {
		h.apply(split)
	}
}

// run lets time pass, in which the nodes report their loads and failing jobs, and the planner acts on them.
func (h *mixedHistory) run(d time.Duration) {
	h.t.Helper()
	for range d / load.SampleInterval {
		h.advance(load.SampleInterval)
		h.sample(h.rates)
		h.reportFailures(h.fault)
		h.convergeWithFaults()
	}
}

// checkComesToRest fails unless the cluster has two minutes without a move, soon after the events have stopped.
func (h *mixedHistory) checkComesToRest() {
	h.t.Helper()
	h.apply(fsm.ResumeMoves{})
	for range 15 {
		changes, copies := h.roleChanges(), h.copies
		if h.run(2 * time.Minute); changes() == 0 && h.copies == copies {
			h.checkRolesFollowWork()
			h.checkPreviewAgrees()
			return
		}
	}
	h.t.Fatal("partitions still move after 30 minutes without an event")
}

// checkPreviewAgrees fails if a dry run does not converge, or has moves although the planner waits for nothing.
func (h *mixedHistory) checkPreviewAgrees() {
	h.t.Helper()
	preview, err := Preview(h.topo, topology.Scenario{}, h.settings)
	if err != nil {
		h.t.Fatal(err)
	}
	isUnwell := func(n *topology.Node) bool {
		return n.State != topology.NodeActive || n.RestartTTL != 0 || n.Impaired()
	}
	isCatchingUp := func(p *topology.Partition) bool { return p.Primary == "" || p.InSync() < len(p.Replicas) }
	awaitsJoins := (&Input{Topology: h.topo, Memory: h.memory, Now: h.now}).expectsJoin(new(Output))
	if awaitsJoins || h.topo.Pause != nil || slices.ContainsFunc(h.topo.Nodes, isUnwell) ||
		slices.ContainsFunc(h.topo.Partitions, isCatchingUp) {
		return
	}
	if r := h.topo.Rebalance; len(preview.Moves) > 0 || (r != nil && !r.Done) {
		h.t.Fatalf("the planner is at rest in the rebalance %+v, and a dry run has the moves %+v", r, preview.Moves)
	}
}
