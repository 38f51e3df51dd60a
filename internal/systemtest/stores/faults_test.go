package stores

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// fault is one kind of fault or operation.
type fault struct {
	name   string
	weight int // how often it is drawn
	// separatesData says that the fault separates a database from its DataDir, which settings.inDataDir rules out.
	separatesData bool
	inject        func(strike)
}

// faults has those that destroy nothing, and diskFaults the others.
var faults = []fault{
	{name: "kill one", weight: 2, inject: func(s strike) { s.restart(s.kill, s.nodes[:1]) }},
	{name: "kill all", weight: 1, inject: func(s strike) { s.restart(s.kill, s.nodes) }},
	{name: "stop one", weight: 3, inject: func(s strike) { s.restart(s.stop, s.nodes[:1]) }},
	{name: "stop two", weight: 1, inject: func(s strike) { s.restart(s.stop, s.nodes[:2]) }},
	{name: "stop all", weight: 1, inject: func(s strike) { s.restart(s.stop, s.nodes) }},
	{name: "kill all, and start them in turn", weight: 1, inject: func(s strike) {
		s.restartInTurn(s.kill, func(int) {})
	}},

	{name: "isolate one", weight: 2, inject: func(s strike) { s.Partition(s.nodes[0]) }},
	{name: "isolate two", weight: 1, inject: func(s strike) { s.Partition(s.nodes[:2]...) }},
	{name: "cut a link", weight: 2, inject: func(s strike) { s.Cut(s.nodes[0], s.nodes[1]) }},
	{name: "delay one", weight: 1, inject: func(s strike) { s.Delay(s.nodes[0], s.pause/10) }},
	{name: "heal the network", weight: 3, inject: func(s strike) { s.Heal() }},

	{name: "break one database", weight: 3, inject: func(s strike) { s.breakDatabases(s.nodes[:1]) }},
	{name: "break several databases", weight: 3, inject: func(s strike) {
		s.breakDatabases(s.nodes[:2+s.rng.IntN(len(s.nodes)-1)])
	}},

	{name: "move partitions", weight: 2, inject: strike.movePartitions},
	{name: "drain one, if three remain", weight: 1, inject: func(s strike) { s.withSpareNode(s.drain) }},
	{name: "one leaves, if three remain", weight: 1, inject: func(s strike) { s.withSpareNode(s.leave) }},
	{name: "uncordon all", weight: 1, inject: func(s strike) { s.uncordon() }},
	{name: "join", weight: 1, inject: strike.join},
	{name: "split", weight: 2, inject: strike.split},
}

// injector injects the faults of one round. They overlap, because each runs in the background.
type injector struct {
	*world
	dumps   [maxNodes]memdb.Contents // from the beginning of the round
	volumes []volume                 // from the beginnings of this round and the earlier ones
	isBusy  [maxNodes]atomic.Bool    // A task is stopping or starting the node.
	// forgotten is the version of the topology at which a node has got an old volume, or 0. See mayForkRaftLog.
	forgotten [maxNodes]atomic.Uint64
	// displaced is the volume that the old one has replaced.
	displaced    [maxNodes]atomic.Pointer[volume]
	tasks        sync.WaitGroup
	hasDestroyed bool
	spareNodes   int
	isSplitting  atomic.Bool
}

// strike is one injection of a fault. It has its own generator, so that its choices do not affect later ones.
type strike struct {
	*injector
	rng   *rand.Rand
	nodes []int         // all, in a random order; the fault hits the first ones
	pause time.Duration // how long the fault lasts, if it ends by itself
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// mostlyShort returns a duration up to limit, with an average of a quarter of it.
func mostlyShort(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(rng.Float64() * rng.Float64() * float64(limit)).Round(time.Millisecond)
}

func (in *injector) injectRandomFault(seeds *rand.Rand) {
	rng := rand.New(rand.NewPCG(seeds.Uint64(), 0))
	var weighted []fault
	choices := faults
	if !in.hasDestroyed {
		choices = slices.Concat(faults, diskFaults)
	}
	for _, f := range choices {
		if !f.separatesData || !in.inDataDir {
			weighted = append(weighted, slices.Repeat([]fault{f}, f.weight)...)
		}
	}
	f := pick(rng, weighted...)
	s := strike{injector: in, rng: rng, pause: mostlyShort(rng, 6*time.Second), nodes: rng.Perm(in.Len())}
	in.notef("FAULT: %s, of the nodes %v, with a pause of %v", f.name, s.nodes, s.pause)
	in.hasDestroyed = in.hasDestroyed || slices.ContainsFunc(diskFaults, func(d fault) bool { return d.name == f.name })
	f.inject(s)
}

// onNode runs a task in the background, unless the node is busy with another.
func (in *injector) onNode(i int, task func()) {
	if !in.isBusy[i].CompareAndSwap(false, true) {
		in.notef("%s is busy with an earlier fault", nodeID(i))
		return
	}
	in.tasks.Go(func() {
		defer in.isBusy[i].Store(false)
		task()
	})
}

// callNode calls a node in the background. The other faults may make that fail.
func (in *injector) callNode(i int, call func(*clusterkit.ClusterKit, context.Context) error) {
	node := in.Node(i)
	in.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := call(node, ctx); err != nil {
			in.notef("an operation on %s has failed: %.100v", nodeID(i), err)
		}
	})
}

// operate runs an operation on any node.
func (in *injector) operate(operation func(context.Context, clusterkit.Admin) error) {
	if running := in.Running(); len(running) > 0 {
		in.callNode(running[rand.N(len(running))], func(node *clusterkit.ClusterKit, ctx context.Context) error {
			return operation(ctx, node.Admin())
		})
	}
}

// revive starts a node unless it runs, as a supervisor does. A node that has left returns as a new one.
func (in *injector) revive(i int) {
	if in.isRunning(i) {
		return
	}
	if i < in.Len() {
		in.kill(i)
	}
	if in.mayForkRaftLog(i) {
		in.notef("%s stays down until the others have caught up with the Raft log", nodeID(i))
		return
	}
	in.notef("%s starts", nodeID(i))
	err := in.Start(i)
	if err != nil {
		in.notef("%.200v", err)
		in.kill(i)
	}
	if errors.Is(err, clusterkit.ErrLeft) {
		in.loseDisk(i)
	}
}

func (in *injector) uncordon() {
	for _, node := range in.topology().Nodes {
		if node.Intent != topology.IntentNone {
			in.operate(func(ctx context.Context, a clusterkit.Admin) error { return a.Uncordon(ctx, node.ID) })
		}
	}
}

func (s strike) restart(end func(...int), nodes []int) {
	for _, i := range nodes {
		s.onNode(i, func() {
			end(i)
			time.Sleep(s.pause)
			s.revive(i)
		})
	}
}

// restartInTurn ends all nodes together, damages the first, and starts each after its own pause. The pauses are long
// enough for the early nodes to elect a leader, and to give up on the others.
func (s strike) restartInTurn(end func(...int), damage func(node int)) {
	for n, i := range s.nodes {
		pause := pick(s.rng, 0, s.pause, mostlyShort(s.rng, 40*time.Second))
		s.onNode(i, func() {
			if end(i); n == 0 {
				damage(i)
			}
			time.Sleep(pause)
			s.revive(i)
		})
	}
}

func (s strike) breakDatabases(nodes []int) {
	c := pick(s.rng, down, flaky, flaky, hanging, slow, readOnly, noReply)
	for _, i := range nodes {
		s.notef("the database of %s is %s", nodeID(i), c)
		s.databases[i].setCondition(c)
		s.tasks.Go(func() {
			time.Sleep(2 * s.pause)
			s.databases[i].setCondition(sound)
			s.notef("the database of %s is sound", nodeID(i))
		})
	}
}

func (s strike) movePartitions() {
	for range 3 {
		id, to := pick(s.rng, s.topology().Partitions...).ID, nodeID(pick(s.rng, s.nodes...))
		s.operate(func(ctx context.Context, a clusterkit.Admin) error { return a.MovePartition(ctx, id, "", to) })
	}
}

func (s strike) join() {
	if i := s.Len(); i < maxNodes {
		s.onNode(i, func() { s.revive(i) })
	}
}

// withSpareNode removes a node if three remain. Two would lose their quorum with either's DataDir.
func (s strike) withSpareNode(remove func()) {
	if s.spareNodes > 0 {
		s.spareNodes--
		remove()
	}
}

func (s strike) leave() { s.callNode(s.nodes[0], (*clusterkit.ClusterKit).Leave) }

func (s strike) drain() {
	s.operate(func(ctx context.Context, a clusterkit.Admin) error { return a.Drain(ctx, nodeID(s.nodes[0]), nil) })
}

func (s strike) split() {
	if count := len(s.topology().Partitions); count < 4*s.partitions {
		s.isSplitting.Store(true)
		s.operate(func(ctx context.Context, a clusterkit.Admin) error { return a.SplitPartitions(ctx, 2*count) })
	}
}

// endFaults ends the faults, and waits until the cluster has recovered. It only starts nodes and cancels drains, with
// the exception of promoteUnproven.
func (in *injector) endFaults() {
	const timeout = 6 * time.Minute
	in.notef("the network heals, and no more faults follow")
	in.Heal()
	in.tasks.Wait()
	for began := time.Now(); time.Since(began) < timeout; {
		for i := range in.Len() {
			in.onNode(i, func() { in.revive(i) })
		}
		in.uncordon()
		if time.Since(began) > time.Minute {
			in.returnVolumesForQuorum()
			in.promoteUnproven()
		}
		in.tasks.Wait()
		if _, ok := in.awaitCalm(time.Second, 10*time.Second); ok {
			in.notef("the cluster has recovered")
			for i := range in.databases {
				in.databases[i].isReplaced.Store(false)
			}
			return
		}
	}
	in.failf("the cluster waits for an operator, %v after the faults:%s", timeout, in.problems())
}
