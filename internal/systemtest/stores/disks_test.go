package stores

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// diskFaults destroy data. A round has at most one, because a partition may have only two replicas in sync. So some
// disk always has each write that was acknowledged or read, and the ledger needs to excuse no loss.
//
// The list lacks a dump that replaces a running database, which docs/guarantees.md excludes.
var diskFaults = []fault{
	{name: "drain one", weight: 1, inject: strike.drain},
	{name: "report a loss of data", weight: 1, inject: func(s strike) {
		s.callNode(s.nodes[0], (*clusterkit.ClusterKit).ReportDataLoss)
	}},

	{name: "empty a running database", weight: 2, separatesData: true, inject: func(s strike) {
		s.emptyDatabase(s.nodes[0])
	}},
	{name: "empty a database", weight: 2, separatesData: true, inject: func(s strike) {
		s.whileDown(s.emptyDatabase)
	}},
	{name: "kill all, and empty two databases", weight: 1, separatesData: true, inject: strike.emptyTwoDatabases},
	{name: "restore a dump", weight: 3, separatesData: true, inject: func(s strike) {
		s.whileDown(func(i int) { s.databases[i].replace(s.dumps[i]) })
	}},
	{name: "restore another's dump", weight: 1, separatesData: true, inject: func(s strike) {
		dump := s.databases[s.nodes[1]].Dump()
		s.whileDown(func(i int) { s.databases[i].replace(dump) })
	}},

	{name: "delete a DataDir", weight: 2, separatesData: true, inject: func(s strike) { s.whileDown(s.deleteDataDir) }},
	{name: "lose a disk", weight: 1, inject: func(s strike) { s.whileDown(s.loseDisk) }},
	{name: "start all without their DataDirs", weight: 1, separatesData: true, inject: strike.startWithoutDataDirs},
	{name: "restore an old volume", weight: 5, inject: strike.restoreVolume},
}

// volume is a snapshot of a node's DataDir and its database, from the same instant.
type volume struct {
	node     int
	dir      string
	database memdb.Contents
	at       time.Duration
}

// takeSnapshot copies the volume of a random node, which it sometimes stops for that.
func (in *injector) takeSnapshot(rng *rand.Rand) volume {
	i := rng.IntN(in.Len())
	if rng.IntN(4) == 0 {
		in.notef("%s stops for a snapshot", nodeID(i))
		in.stop(i)
		defer in.endFaults()
	}
	synctest.Wait() // Nothing else runs until this goroutine waits again, so the copy is atomic.
	in.notef("a snapshot has the volume of %s", nodeID(i))
	return in.copyVolume(i)
}

func (in *injector) copyVolume(i int) volume {
	v := volume{node: i, dir: in.t.TempDir(), database: in.databases[i].Dump(), at: in.elapsed()}
	in.must(os.CopyFS(v.dir, os.DirFS(in.DataDir(i))))
	return v
}

func (in *injector) must(err error) {
	if err != nil {
		in.failf("%v", err)
	}
}

func (in *injector) emptyDatabase(i int) { in.databases[i].replace(memdb.Contents{}) }
func (in *injector) deleteDataDir(i int) { in.must(os.RemoveAll(in.DataDir(i))) }

func (in *injector) loseDisk(i int) {
	in.deleteDataDir(i)
	in.emptyDatabase(i)
}

// whileDown damages the first node after a crash or a stop, of that node alone or of all.
func (s strike) whileDown(damage func(node int)) {
	verb, end := "kill", s.kill
	if s.rng.IntN(3) == 0 {
		verb, end = "stop", s.stop
	}
	if s.rng.IntN(2) == 0 {
		s.notef("for that, %s all, and start them in turn", verb)
		s.restartInTurn(end, damage)
		return
	}
	s.notef("for that, %s %s", verb, nodeID(s.nodes[0]))
	s.restart(func(nodes ...int) { end(nodes...); damage(nodes[0]) }, s.nodes[:1])
}

func (s strike) restoreVolume() {
	v := pick(s.rng, s.volumes...)
	n := slices.Index(s.nodes, v.node)
	s.nodes[0], s.nodes[n] = s.nodes[n], s.nodes[0]
	s.whileDown(func(i int) {
		s.notef("%s gets its volume of %.3f", nodeID(i), v.at.Seconds())
		s.forgotten[i].Store(s.topology().Version)
		s.must(os.MkdirAll(s.DataDir(i), 0o700))
		s.displaced[i].Store(new(s.copyVolume(i)))
		s.mount(v)
	})
}

func (in *injector) mount(v volume) {
	in.databases[v.node].replace(v.database)
	in.deleteDataDir(v.node)
	in.must(os.CopyFS(in.DataDir(v.node), os.DirFS(v.dir)))
}

// returnVolumesForQuorum takes back an old volume whose node is needed for the quorum, as one of two voters is. The
// others could never catch up without it, so it would stay down forever.
func (in *injector) returnVolumesForQuorum() {
	hasQuorum := func(i int) bool { return attach.Of(in.Node(i)).HasQuorum() }
	for i := range in.Len() {
		if !in.isRunning(i) && in.mayForkRaftLog(i) && !slices.ContainsFunc(in.Running(), hasQuorum) {
			in.notef("%s gets its newest volume back, because there is no quorum without it", nodeID(i))
			in.mount(*in.displaced[i].Load())
			in.forgotten[i].Store(0)
		}
	}
}

// mayForkRaftLog reports whether a node with an old volume could form a majority with nodes that lag behind. That
// majority would lack committed entries, which Raft cannot survive, and docs/guarantees.md excludes.
func (in *injector) mayForkRaftLog(i int) bool {
	return !in.haveOthersApplied(in.forgotten[i].Load(), i)
}

// promoteUnproven acts as the operator of a partition whose last in-sync replica is lost, while nothing proves another
// one complete: after an old volume, or in a store without a bookmark. It promotes only one that is complete, so the
// ledger still excuses no loss.
func (in *injector) promoteUnproven() {
	hasOldVolume := func(r topology.Replica) bool { return in.forgotten[indexOf(r.Node)].Load() != 0 }
	for _, p := range in.topology().Partitions {
		isUnproven := slices.ContainsFunc(p.Replicas, hasOldVolume) || (in.inDataDir && in.hasDestroyed)
		if p.InSync() > 0 || !isUnproven {
			continue
		}
		n := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool {
			return !hasOldVolume(r) && in.isComplete(indexOf(r.Node), p.Index)
		})
		if n < 0 {
			in.failf("no replica of %s has all of its data", p.ID)
			continue
		}
		in.notef("an operator promotes %s in %s", p.Replicas[n].Node, p.ID)
		in.promotions.Add(1)
		in.operate(func(ctx context.Context, a clusterkit.Admin) error {
			return a.PromoteReplica(ctx, p.Replicas[n].Node, p.ID)
		})
	}
}

// emptyTwoDatabases spares the second database if the two have all in-sync replicas of a partition.
func (s strike) emptyTwoDatabases() {
	s.tasks.Wait()
	s.kill(s.nodes...)
	survives := func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && !slices.Contains(s.nodes[:2], indexOf(r.Node))
	}
	wouldBeLost := func(p *topology.Partition) bool { return !slices.ContainsFunc(p.Replicas, survives) }
	if slices.ContainsFunc(s.topology().Partitions, wouldBeLost) {
		s.notef("%s keeps its database, because a partition needs it", nodeID(s.nodes[1]))
	} else {
		s.emptyDatabase(s.nodes[1])
	}
	s.restartInTurn(s.kill, s.emptyDatabase)
}

// startWithoutDataDirs replaces all containers, and forgets to mount their volumes. The nodes must not form a new
// cluster on their databases, and must leave those as they are until the directories return.
func (s strike) startWithoutDataDirs() {
	s.tasks.Wait()
	nodes := s.rng.Perm(s.Len()) // One may have joined by now.
	pick(s.rng, s.kill, s.stop)(nodes...)
	unmounted := s.t.TempDir()
	var before [maxNodes]memdb.Contents
	for _, i := range nodes {
		before[i] = s.databases[i].Dump()
		s.must(os.MkdirAll(s.DataDir(i), 0o700))
		s.must(os.Rename(s.DataDir(i), filepath.Join(unmounted, nodeID(i))))
	}

	s.mayBootstrap.Store(true)
	err := s.Start(nodes...)
	s.mayBootstrap.Store(false)
	s.notef("without their DataDirs, the nodes start with the error %.300v", err)
	time.Sleep(s.pause)
	s.kill(nodes...)
	if err == nil {
		s.failf("a new cluster has formed on the databases of the old one")
	}
	for _, i := range nodes {
		if before[i].Bookmark != "" && !reflect.DeepEqual(s.databases[i].Dump().Rows, before[i].Rows) {
			s.failf("%s has changed the rows in its database, although it had no DataDir", nodeID(i))
		}
		s.deleteDataDir(i)
		s.must(os.Rename(filepath.Join(unmounted, nodeID(i)), s.DataDir(i)))
	}
	s.notef("the DataDirs have returned")
	s.restart(s.kill, nodes)
}
