package rebalance

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// faultyRollout describes a cluster in which some nodes get a build that cannot copy.
type faultyRollout struct {
	partitions, replicas, nodes, zones int
	isWeighted                         bool
	storage                            topology.Storage
	faulty                             int           // the number of nodes with the build
	deployment                         deployment    // how they get it
	hangs                              bool          // their copies end only with CopyTimeout
	copyTime                           time.Duration // of the sound nodes
}

type deployment string

const (
	inPlace     deployment = "in place"
	surge       deployment = "surge"       // new names join
	replacement deployment = "replacement" // new names join, and as many old nodes are killed
	blueGreen   deployment = "blue/green"  // new names join, and as many old nodes drain
	unnoticed   deployment = "unnoticed"   // the nodes keep their replicas without a copy, and then another is killed
)

func randomFaultyRollout(rng *rand.Rand) faultyRollout {
	r := faultyRollout{
		partitions: 16 << rng.IntN(5), replicas: 1 + rng.IntN(3), nodes: 3 + rng.IntN(7),
		zones: []int{0, 0, 2, 3}[rng.IntN(4)], isWeighted: rng.IntN(4) == 0,
		storage:    []topology.Storage{topology.StorageDurable, topology.StorageVolatile}[rng.IntN(2)],
		deployment: []deployment{inPlace, inPlace, surge, replacement, blueGreen, unnoticed}[rng.IntN(6)],
		faulty:     1, hangs: rng.IntN(4) == 0, copyTime: []time.Duration{0, 2, 30}[rng.IntN(3)] * time.Second,
	}
	if r.replicas == 1 && (r.deployment == replacement || r.deployment == unnoticed) {
		r.deployment = surge // Otherwise the only replicas of some partitions would be gone.
	}
	if r.copyTime >= slowCopyThreshold {
		r.zones = 0 // Healing leaves a zone whose copies are all slow, also after a mere crash.
	}
	if r.nodes >= 5 && rng.IntN(3) == 0 {
		r.faulty = 2
	}
	return r
}

// start returns the balanced cluster before the rollout.
func (r faultyRollout) start(t *testing.T) *simCluster {
	sim := newSimCluster(t, r.partitions, r.replicas, 0)
	sim.settings.CopyTimeout = 40 * time.Second
	sim.customize = func(i int, n *topology.Node) {
		n.Hooks, n.Storage = topology.HookTransition, r.storage
		if r.zones > 0 {
			n.Zone = fmt.Sprint("zone-", i%r.zones)
		}
		if r.isWeighted {
			n.Weight = 1 + i%2
		}
	}
	for i := range r.nodes {
		sim.join(i)
	}
	sim.converge()
	sim.advance(2 * time.Minute)
	sim.converge()
	return sim
}

// deploy starts the faulty build, and returns its nodes.
func (r faultyRollout) deploy(sim *simCluster) (faulty []int) {
	for k := range r.faulty {
		old, i := r.nodes-1-k, r.nodes+k
		switch r.deployment {
		case inPlace:
			i = old
		case replacement:
			sim.failTogether(topology.DownCrash, old)
		case blueGreen:
			sim.apply(fsm.SetIntent{Node: nodeID(old), Intent: topology.IntentDrain})
		case unnoticed:
			sim.failTogether(topology.DownCrash, 1)
			faulty = append(faulty, old)
			continue
		case surge:
		}
		sim.join(i)
		faulty = append(faulty, i)
	}
	return faulty
}

// replicaCounts returns the number of replicas that each node holds or copies.
func replicaCounts(t *topology.Topology) map[string]int {
	counts := make(map[string]int)
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			counts[r.Node]++
		}
	}
	return counts
}

// limitsAmong returns 1.25 times the share of each sound node, if those had all replicas. A share is at least what the
// node has now, and may be rounded up.
func limitsAmong(t *topology.Topology, isSound func(*topology.Node) bool) map[string]int {
	problem := placement.Problem{
		ReplicationFactor: t.Config.ReplicationFactor, Replicas: make([][]int32, len(t.Partitions)),
	}
	for _, n := range t.Nodes {
		if isSound(n) {
			problem.Nodes = append(problem.Nodes, placement.Node{Key: n.ID, Zone: n.Zone, Weight: n.Weight})
		}
	}
	type class struct {
		zone   string
		weight int
	}
	replicas, nodes := make(map[class]float64), make(map[class]float64)
	for _, k := range slices.Concat(placement.Replicas(problem).Replicas...) {
		replicas[class{problem.Nodes[k].Zone, problem.Nodes[k].Weight}]++
	}
	for _, n := range problem.Nodes {
		nodes[class{n.Zone, n.Weight}]++
	}
	limits := replicaCounts(t)
	for _, n := range t.Nodes {
		c := class{n.Zone, n.Weight}
		if share := replicas[c] / nodes[c]; isSound(n) {
			limits[n.ID] = max(limits[n.ID], int(1.25*share), int(share)+1)
		} else {
			limits[n.ID] = math.MaxInt32
		}
	}
	return limits
}

func TestFaultyBuild_OverloadsNoSoundNode(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		r := randomFaultyRollout(rand.New(rand.NewPCG(seed, 5)))
		if testing.Short() && (r.partitions > 32 || seed >= 40) {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r.check(t)
		})
	}
}

func (r faultyRollout) check(t *testing.T) {
	sim := r.start(t)
	faulty := r.deploy(sim)
	isFaulty := func(id string) bool { return slices.ContainsFunc(faulty, func(i int) bool { return nodeID(i) == id }) }
	isSound := func(n *topology.Node) bool { return n.CanTakeReplicas() && !isFaulty(n.ID) }
	limits := limitsAmong(sim.topo, isSound)
	if r.deployment == blueGreen && r.hangs {
		for _, n := range sim.topo.Nodes[:r.nodes] {
			limits[n.ID]++ // The planner takes a move for granted until it times out, and refills its source.
		}
	}
	run := func(d time.Duration, outcome func(string, time.Duration) fsm.AckStep) {
		t.Helper()
		for end := sim.now + d; sim.now < end; {
			sim.runCopies(minCopyPause, func(node string, age time.Duration) fsm.AckStep {
				if counts := replicaCounts(sim.topo); counts[node] > limits[node] {
					t.Fatalf("%+v: at %v, %s has over %d replicas: %v", r, sim.now, node, limits[node], counts)
				}
				return outcome(node, age)
			})
			sim.advance(time.Second - minCopyPause)
		}
	}
	outcome := func(node string, age time.Duration) fsm.AckStep {
		switch {
		case !isFaulty(node):
			return copiesTake(r.copyTime)(node, age)
		case r.hangs:
			return ""
		}
		return fsm.AckPostponed
	}
	run(4*time.Minute, outcome)
	before := replicaCounts(sim.topo)
	run(2*time.Minute, outcome)
	if sound := topology.CountFunc(sim.topo.Nodes, isSound); sound >= r.replicas && r.deployment != unnoticed {
		for id, count := range replicaCounts(sim.topo) {
			if isFaulty(id) && count > before[id]+sim.settings.WithDefaults().NodeCopies {
				t.Fatalf("%+v: the planner keeps copying to %s: %d replicas, then %d", r, id, before[id], count)
			}
		}
	}
	for _, i := range faulty {
		sim.join(i)
	}
	run(time.Minute, copiesTake(0))
	for _, i := range faulty {
		if sim.countInState(i, topology.ReplicaInSync) == 0 || sim.countInState(i, topology.ReplicaOut) > 0 {
			t.Errorf("%+v: %s has not recovered after the rollback", r, nodeID(i))
		}
	}
}

func TestFailingReceivers(t *testing.T) {
	t.Parallel()
	// Each partition lists its primary first. A capital letter is a replica whose copy has failed.
	for name, tc := range map[string]struct{ partitions, want string }{
		"no failure":                        {"ab bc cd", ""},
		"one round":                         {"abD bcD", ""},
		"more than one round":               {"abD bcD acD", "d"},
		"other copies succeed":              {"abD bcD acD ad", ""},
		"two nodes fail alike":              {"aCD ab", "cd"},
		"one failure during healing":        {"aD bd cd", "d"},
		"a partition that fails everywhere": {"aBCD bc cd db", ""},
		"too few others":                    {"aBC aD", ""},
	} {
		topo := &topology.Topology{Config: topology.Config{ReplicationFactor: 2}}
		for _, id := range "abcd" {
			topo.Nodes = append(topo.Nodes, &topology.Node{ID: string(id), State: topology.NodeActive})
		}
		for holders := range strings.FieldsSeq(tc.partitions) {
			p := &topology.Partition{Primary: holders[:1]}
			for _, id := range holders {
				r := topology.Replica{Node: strings.ToLower(string(id)), State: topology.ReplicaInSync}
				if unicode.IsUpper(id) {
					r.State, r.Problem = topology.ReplicaOut, "the copy has failed"
				}
				p.Replicas = append(p.Replicas, r)
			}
			topo.Partitions = append(topo.Partitions, p)
		}
		failing := failingReceivers(topo)
		for _, n := range topo.Nodes {
			if want := strings.Contains(tc.want, n.ID); failing[n.ID] != want {
				t.Errorf("%s: %s is failing: %t, want %t", name, n.ID, failing[n.ID], want)
			}
		}
	}
}
