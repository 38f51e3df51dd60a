package matrix

import (
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// rollouts deploy a faulty build to one node at a time, for as long as GET /ready allows it, and then roll it back.
var rollouts = []event{
	{name: "rollout-cannot-open", shortSize: 2, needs: []requirement{machines}, play: faultyRollout(cannotOpen)},
	{name: "rollout-opens-empty", shortSize: 2, needs: []requirement{machines}, play: faultyRollout(opensEmpty)},
	{name: "rollout-cannot-apply", shortSize: 3, needs: []requirement{machines}, play: faultyRollout(cannotApply)},
	{name: "rollout-opens-less", shortSize: 3, needs: []requirement{machines}, play: faultyRollout(opensLess)},
	{name: "rollout-erases", shortSize: 1, needs: []requirement{machines}, play: faultyRollout(erases)},
	{name: "rollout-saves-less", shortSize: 1, needs: []requirement{machines}, play: faultyRollout(savesLess)},
	{
		name: "rollout-misapplies", shortSize: 2, needs: []requirement{machines, witness},
		play: faultyRollout(misapplies),
	},
	{name: "rollout-during-trial", shortSize: 2, needs: []requirement{machines, witness}, play: faultyRolloutOnTrial},
	{name: "rollout-cannot-migrate", shortSize: 1, needs: []requirement{machines}, play: failMigration},
}

// witness is for a bug that shows only when two builds apply the same command. For that reason, no event deploys it to
// all nodes together, or to new nodes, which may have no command to replay after their snapshots.
var witness = nodes(2, 5, "no old build applies the same commands")

func faultyRollout(bug machineBug) func(*world) {
	return func(w *world) {
		w.endTrial()
		w.expectHaltedRollout(bug)
	}
}

// faultyRolloutOnTrial deploys a bug right after a build with a new checksum, which nothing could compare.
func faultyRolloutOnTrial(w *world) {
	changeChecksum(w)
	w.expectHaltedRollout(opensLess)
}

// expectHaltedRollout expects that the bug never gets past the first node.
func (w *world) expectHaltedRollout(bug machineBug) {
	endOutage := func() {}
	if w.size == 1 {
		endOutage = w.outage("no node runs a build that works")
	}
	w.build.bug = bug
	var changed []int
	for _, i := range w.cluster.Running() {
		w.stop(i)
		if w.size > 1 {
			w.expectService() // The new build has a command to replay in each partition.
		}
		w.start(i)
		changed = append(changed, i)
		if !w.passesReadiness(i) {
			break
		}
	}
	w.pass(rolloutDeadline)
	// The event continues after these failures, to show how much they cost.
	if len(changed) > 1 {
		w.t.Errorf("the faulty build has reached the nodes %v, want only the first", changed)
	}
	if health := w.cluster.Node(changed[0]).Health(); !health.Has(topology.ProblemMachineStopped) {
		w.t.Errorf("%+v names no stopped machine", health)
	}
	if w.size > 1 {
		w.expectAllWrites("before the rollback")
		w.expectBlameOnly(changed...)
	}

	w.build.bug = noBug
	w.restartInTurn(changed...)
	endOutage()
	w.expectAllWrites("after the rollback")
	w.awaitSoundMachines()
}

// faultySurge replaces one node at a time with a node of a new name. A new node is ready without any data as long as
// the cluster can spare an old one, so the surge may halt only at a later node.
func faultySurge(bug machineBug) func(*world) {
	return func(w *world) {
		w.endTrial()
		w.build.bug = bug
		var faulty, retired []int
		for _, old := range w.cluster.Running() {
			added := w.newNodes(1)[0]
			w.start(added)
			faulty = append(faulty, added)
			if !w.passesReadiness(added) {
				break
			}
			w.stop(old)
			retired = append(retired, old)
		}
		w.expectAllWrites("before the rollback")
		w.expect(len(retired) < len(faulty), "the surge has halted")
		w.expectBlameOnly(faulty...)

		w.build.bug = noBug
		w.stop(faulty[len(retired)]) // An orchestrator first deletes the node that is not ready.
		for _, i := range faulty[:len(retired)] {
			w.add(1)
			w.stop(i)
		}
		w.retire(slices.Concat(retired, faulty))
		w.awaitSoundMachines()
	}
}

// changeResults deploys a build whose states are the same as before. Nothing may block its rollout, a new node next
// to both builds, or its rollback.
func changeResults(w *world) {
	all := w.cluster.Running()
	w.build.negatesResults = true
	w.restartInTurn(all[0])
	w.expectService()
	added := w.add(1)
	w.restartInTurn(all[1:]...)
	w.settle()
	w.awaitSoundMachines()
	w.leave(added...)
	w.build.negatesResults = false
	rollingRestart(w)
	w.awaitSoundMachines()
}

// changeChecksum deploys a build that computes its checksums in another way, and says so.
func changeChecksum(w *world) {
	w.build.checksumVersion++
	rollingRestart(w)
	w.awaitSoundMachines()
}

// passesReadiness reports whether a node becomes ready, even for a moment. It gives up when health has reported a
// faulty machine for rolloutDeadline.
func (w *world) passesReadiness(node int) bool {
	w.t.Helper()
	began := time.Now()
	for lastSound := began; time.Since(lastSound) < rolloutDeadline; time.Sleep(retryPause) {
		if w.checkReady(node) == nil {
			return true
		}
		if len(w.machineFaults(node)) == 0 {
			lastSound = time.Now()
		}
		w.expect(time.Since(began) < settleLimit, "%s becomes ready, or health says why not", nodeID(node))
	}
	w.logf("the rollout halts: %v", w.checkReady(node))
	return false
}

// machineFaults returns what the health of a node says about machines that have stopped or differ, on any node.
func (w *world) machineFaults(node int) []topology.Problem {
	health := w.cluster.Node(node).Health()
	return slices.Concat(health.Find(topology.ProblemMachineStopped), health.Find(topology.ProblemMachineDiffers))
}

// expectBlameOnly checks that health accuses no node with the good build.
func (w *world) expectBlameOnly(faulty ...int) {
	w.t.Helper()
	for _, p := range w.machineFaults(w.anyNode()) {
		if p.Subject.Node != "" && !slices.Contains(faulty, nodeNumber(p.Subject.Node)) {
			w.t.Errorf("the nodes %v have the faulty build, but health says %+v", faulty, p)
		}
	}
}

func (w *world) awaitSoundMachines() {
	w.t.Helper()
	w.await("no machine has stopped or differs", recoveryLimit, func() error {
		if faults := w.machineFaults(w.anyNode()); len(faults) > 0 {
			return fmt.Errorf("health has %+v", faults)
		}
		return nil
	})
}

// expectAllWrites reads every acknowledged write. Unlike audit, it excuses no loss, and lets the event continue.
func (w *world) expectAllWrites(when string) {
	w.t.Helper()
	keys, missing := w.ledger.keys(), 0
	for _, key := range keys {
		found, err := w.machines(w.anyNode()).has(w.within(callLimit), key)
		w.must("read "+key+" "+when, err)
		if !found {
			missing++
		}
	}
	if missing > 0 {
		w.t.Errorf("%d of %d acknowledged writes are missing %s", missing, len(keys), when)
	}
}
