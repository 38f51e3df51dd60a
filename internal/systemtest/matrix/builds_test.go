package matrix

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// builds are deployments that change the code of the state machines.
var builds = []event{
	{name: "upgrade", shortSize: 3, needs: []requirement{machines}, play: upgrade},
	{name: "early-rollback", shortSize: 2, needs: []requirement{machines}, play: rollBackBeforeUpgrade},
	{name: "late-rollback", shortSize: 3, needs: []requirement{machines, spareVote}, play: rollBackAfterUpgrade},
	{name: "canary-cannot-open", shortSize: 3, needs: []requirement{machines, spareVote}, play: faultyCanary},
	{name: "all-open-empty", shortSize: 3, needs: []requirement{machines}, play: faultyEverywhere(opensEmpty)},
	{name: "all-cannot-apply", shortSize: 2, needs: []requirement{machines}, play: faultyEverywhere(cannotApply)},
	{name: "all-open-less", shortSize: 3, needs: []requirement{machines}, play: faultyEverywhere(opensLess)},
	{name: "all-erase", shortSize: 2, needs: []requirement{machines}, play: faultyEverywhere(erases)},
	{name: "all-save-less", shortSize: 2, needs: []requirement{machines}, play: faultyEverywhere(savesLess)},
	{name: "surge-opens-less", shortSize: 1, needs: []requirement{machines}, play: faultySurge(opensLess)},
	{name: "surge-saves-less", shortSize: 3, needs: []requirement{machines}, play: faultySurge(savesLess)},
	{name: "new-results", shortSize: 2, needs: []requirement{machines}, play: changeResults},
	{name: "new-checksum", shortSize: 3, needs: []requirement{machines}, play: changeChecksum},
}

// machineBuild is the code of a tally.
type machineBuild struct {
	// version is the highest one that the build supports.
	version int
	bug     machineBug
	// checksumVersion changes the checksum of every state, and the build declares that.
	checksumVersion int
	// negatesResults changes what Apply returns, but not what it does.
	negatesResults bool
}

type machineBug int

const (
	noBug machineBug = iota
	cannotOpen
	// opensEmpty does not find its file.
	opensEmpty
	cannotApply
	// cannotMigrate erases the state and its file, and then fails.
	cannotMigrate

	// The remaining bugs cause no error and change no result, so only a checksum reveals them.

	// opensLess reads the index from its file, but not the marks, as if that field had been renamed.
	opensLess
	// erases is opensLess, and also deletes the marks from its file.
	erases
	// savesLess leaves the marks out of its file.
	savesLess
	// misapplies stores each mark under another key.
	misapplies
)

var errFaultyBuild = errors.New("the build is faulty")

// rolloutDeadline is how long a team watches a faulty build. The nodes retry several times within it.
const rolloutDeadline = 15 * time.Second

func upgrade(w *world) {
	w.build.version++
	rollingRestart(w)
	w.raiseVersion()
	w.expectMigrated()
}

// raiseVersion first removes the members that earlier events have stopped permanently. The cluster would refuse the
// upgrade, because they could return with the old build.
func (w *world) raiseVersion() {
	for _, n := range w.topology().Nodes {
		if i := nodeNumber(n.ID); !slices.Contains(w.cluster.Running(), i) {
			w.removeByForce(i)
		}
	}
	w.operate("upgrade", func() error { return w.machines(w.anyNode()).entries.upgrade(w.within(operationLimit)) })
}

// expectMigrated waits until every open replica has the version of the build.
func (w *world) expectMigrated() {
	w.expectService()
	for _, i := range w.cluster.Running() {
		a := w.machines(i)
		w.await("the replicas have migrated", callLimit, func() error {
			a.mu.Lock()
			defer a.mu.Unlock()
			for m := range a.open {
				if m.name == "entries" && m.state.Version != w.build.version {
					return fmt.Errorf("%s has version %d", m.dir, m.state.Version)
				}
			}
			return nil
		})
	}
}

// rollBackBeforeUpgrade runs the next version on all nodes. That alone must not prevent a rollback.
func rollBackBeforeUpgrade(w *world) {
	w.build.version++
	rollingRestart(w)
	w.expectService()
	w.build.version--
	rollingRestart(w)
}

func rollBackAfterUpgrade(w *world) {
	upgrade(w)
	previous := w.build
	previous.version--
	w.expectStoppedRollout(previous)
}

func faultyCanary(w *world) {
	faulty := w.build
	faulty.bug = cannotOpen
	w.expectStoppedRollout(faulty)
}

// expectStoppedRollout starts one node with a build that must never become ready, and then rolls it back.
func (w *world) expectStoppedRollout(faulty machineBuild) {
	node, good := w.replicasOfAPartition()[0], w.build
	w.build = faulty
	w.stop(node)
	w.start(node)
	for end := time.Now().Add(rolloutDeadline); time.Now().Before(end); time.Sleep(retryPause) {
		w.expect(w.checkReady(node) != nil, "%s is not ready with the faulty build", nodeID(node))
	}
	w.expectStoppedMachine(w.cluster.Node(node))
	w.build = good
	w.restartInTurn(node)
}

func (w *world) expectStoppedMachine(node *clusterkit.ClusterKit) {
	health := node.Health()
	w.expect(len(health.Find(topology.ProblemMachineStopped)) > 0, "%+v names the machine", health)
	w.expect(len(health.Find(topology.ProblemNoIntactReplica)) == 0, "%+v blames no disk", health)
}

// endTrial accepts the running build as an operator does, by deleting the states that were set aside. An earlier event
// may have left it on trial. Nothing then checks a deployment to all nodes together, nor any other if the trial follows
// a crash. A power failure is enough, because clustertest counts each start as a new binary.
func (w *world) endTrial() {
	var setAside []string
	for _, i := range w.cluster.Running() {
		dirs, err := filepath.Glob(filepath.Join(w.cluster.DataDir(i), machinesDir, "*", "set-aside-*"))
		w.must("find the states that were set aside", err)
		setAside = append(setAside, dirs...)
	}
	if len(setAside) == 0 {
		return
	}
	for _, dir := range setAside {
		w.must("delete a state that was set aside", os.RemoveAll(dir))
	}
	w.await("no node keeps an old state", recoveryLimit, func() error {
		for _, i := range w.cluster.Running() {
			if kept := w.cluster.Node(i).Health().Find(topology.ProblemMachineSetAside); len(kept) > 0 {
				return fmt.Errorf("health has %+v", kept)
			}
		}
		return nil
	})
}

// faultyEverywhere restarts all nodes together with a bug, and then deploys the previous build node by node.
func faultyEverywhere(bug machineBug) func(*world) {
	return func(w *world) {
		w.endTrial()
		defer w.outage("no node runs a build that works")()
		all := w.cluster.Running()
		w.stop(all...)
		w.build.bug = bug
		w.start(all...)
		w.deployFix()
	}
}

func failMigration(w *world) {
	w.build.version++
	w.build.bug = cannotMigrate
	rollingRestart(w)
	defer w.outage("no node can migrate")()
	w.raiseVersion()
	w.deployFix()
	w.expectMigrated()
}

// deployFix replaces a build whose machines stop on all nodes.
func (w *world) deployFix() {
	w.pass(rolloutDeadline)
	w.expectStoppedMachine(w.cluster.Node(w.anyNode()))
	w.build.bug = noBug
	rollingRestart(w)
	w.awaitSoundMachines()
}
