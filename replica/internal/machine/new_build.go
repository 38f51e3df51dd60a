package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// New builds
//
// Suppose that a new build drops a field when it opens the state. No result shows that for a while. A state that
// another binary has run is therefore pending, whether the node has restarted or has just copied it. It serves no call,
// keeps the node from being ready, and is not saved, until it has been compared with the first of these that exists:
//
//  1. A running replica that can vouch for it, the reference. The applier opens the state, and comparer.run compares.
//  2. The checksum that the old build has saved at its stop. This state may be the only good one, so the applier tests
//     a copy, and leaves the original closed if that fails.
//  3. Nothing. The replica serves, and sets the old state aside.

const (
	// A replica without a reference asks each node for askTimeout, and for answerTimeout in all.
	askTimeout, answerTimeout = time.Second, 10 * time.Second
	// rollbackTime is how long a state stays uncompared, and avoids saves so that a rollback starts from the old one.
	rollbackTime = time.Hour

	awaitsComparison = "waits for the comparison of its new build"
	reasonUncompared = "nothing was compared when a new build started from it"
)

var errContradicted = errors.New("this build does not reproduce the checksum of the previous one: " +
	"roll back, or raise WithChecksumVersion if the change is intended")

var errBetterStateClosed = errors.New("the state that it must be compared with is closed: roll back the other nodes")

// underThisBuild returns what the stored checks of a state mean in this process.
func (r *replica) underThisBuild(checks verdict.Checks) verdict.Checks {
	if !r.machine.isDeclared() {
		return checks
	}
	if checks = checks.Under(r.manager.config.Build); !r.machine.Checksums {
		checks.Standing = verdict.Trusted
	}
	return checks
}

// hasStandingLocked reports whether the replica runs a state with a standing.
func (r *replica) hasStandingLocked(standing verdict.Standing) bool {
	return r.machine.isDeclared() && r.state.Partitions != 0 && r.state.Checks.Standing == standing
}

// openUnderThisBuild is openInstance, with the precautions that a pending state needs.
func (a *applier) openUnderThisBuild() error {
	// The next start must know that this binary may have changed the files.
	if err := a.amendChecks(func(*verdict.Checks) {}); err != nil {
		return err
	}
	if a.dir.Manifest().Checks.Standing != verdict.Pending {
		return a.openInstance()
	}
	if peers := a.comparer.surveyPeers(); peers.Reference != "" {
		return a.openForComparison(peers)
	} else if peers.HasBuildDiffered || a.dir.Manifest().Checks.IsRefused {
		return a.refuseBuild()
	}
	isSound, err := a.testSavedChecksum()
	if err != nil {
		return err
	}
	if isSound {
		a.hasPassedAlone = true
		err = a.amendChecks(func(checks *verdict.Checks) {
			if checks.MayBeSpoiled() {
				checks.ChecksumDiffers = ""
			}
			checks.Standing, checks.DoubtedAt = verdict.Trusted, a.dir.Manifest().Index // It may have missed commands.
		})
		return cmp.Or(err, errReopen)
	}
	// If all nodes restart together, another one may have saved a checksum.
	for started := time.Now(); err == nil; err = a.wait(time.After(monitorInterval)) {
		switch peers := a.comparer.surveyPeers(); {
		case peers.Reference != "":
			return a.openForComparison(peers)
		case peers.HasBuildFailed:
			return a.refuseBuild()
		case peers.HasBetterState:
			return errBetterStateClosed
		case peers.LacksAnswer && time.Since(started) < answerTimeout:
		case peers.AwaitsTest && time.Since(started) < a.machine.slowStepTimeout():
		default:
			return a.openUncompared(peers.Trial(a.describe()))
		}
	}
	return err
}

// refuseBuild records that this build has failed on another node, whose rollback is going to remove that evidence.
func (a *applier) refuseBuild() error {
	err := a.amendChecks(func(checks *verdict.Checks) { checks.Standing, checks.IsRefused = verdict.Pending, true })
	return cmp.Or(err, errContradicted)
}

// surveyPeers asks the other running replicas what they can do for this pending one.
func (c *comparer) surveyPeers() (survey verdict.Survey) {
	r, m := c.replica, c.replica.manager
	t, own := m.host.Topology(), r.describe()
	own.Checks = r.durableState().Checks // It is still pending, even if it has failed a test.
	if r.partition >= len(t.Partitions) {
		return verdict.Survey{LacksAnswer: true}
	}
	nodes, request := sources(t, r.partition, own.Node), newRequest(requestStanding, r.machine.record, r.partition, 0)
	if i := slices.Index(nodes, t.Partitions[r.partition].Primary); i > 0 { // It is the one that is never behind.
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	for i := 0; i < len(nodes) && survey.Reference == "" && !c.lacksReference.Load(); i++ {
		var peer verdict.Answer
		ctx, cancel := context.WithTimeout(r.ctx, askTimeout)
		if err := m.ask(ctx, nodes[i], request, &peer); err != nil {
			peer.Problem = err.Error()
		}
		cancel()
		if survey.Add(own, peer); survey.Reference != "" && isOut(t.Partitions[r.partition], survey.Reference) {
			survey.Reference, survey.JoinsTrial, survey.LacksAnswer = "", false, true // It may yet become a learner.
		}
	}
	return survey
}

// testSavedChecksum reports whether this build reads and saves the state as the previous one has left it. It returns
// false without an error if it cannot tell.
func (a *applier) testSavedChecksum() (isSound bool, err error) {
	header := a.dir.Manifest().Header
	if header.Index == 0 && a.log.lacks(format.CommandLog.IsUsed) {
		return true, nil
	}
	if a.savedChecksumErr != nil || !a.machine.canTest(&header) {
		return false, a.savedChecksumErr
	}
	release, err := a.manager.saves.acquire(a.ctx)
	if err != nil {
		return false, err
	}
	defer release()
	copied, err := a.temps.copyState(a.dir.StatePath(), header)
	defer a.temps.remove(copied)
	if err == nil {
		header.Limit = header.Index + 1 // An engine that has stored later commands cannot be compared.
		err = a.callWithin(2*a.machine.slowStepTimeout(), "Checksum", func() error {
			return a.temps.probeThroughSave(copied, &header)
		})
		a.endStep()
		isSound = err == nil && (!header.HasResumed || a.log.endsAt(header.Index))
	}
	if lacksRoom(err) {
		return false, fmt.Errorf("%w to test the new build in a copy: add disk space: %w", errNoRoom, err)
	}
	if errors.Is(err, errOtherChecksum) {
		a.savedChecksumErr = errContradicted
		a.manager.logger.Error("a state machine differs", a.logAttrs("error", err)...)
	} else if !isSound {
		a.update(func() { a.hasSavedChecksum = false })
	}
	return isSound, a.savedChecksumErr // openInstance reports the other errors, or recovers from them.
}

// setCopyAside keeps a copy of the closed state, if the disk has room.
func (a *applier) setCopyAside() error {
	if err := a.manager.keeping.Acquire(a.ctx, 1); err != nil {
		return err
	}
	defer a.manager.keeping.Release(1)
	if err := a.manager.checkRoom(statedir.Size(a.dir.StatePath())); err != nil {
		a.manager.logger.Warn("a new build runs in the only copy of a state", a.logAttrs("error", err)...)
		return nil
	}
	copied, err := a.temps.copyState(a.dir.StatePath(), a.dir.Manifest().Header)
	defer a.temps.remove(copied)
	if err != nil {
		return err
	}
	return a.dir.SetCopyAside(copied, a.dir.Manifest(), reasonUncompared)
}

// openForTrial is openInstance for a build that cannot be compared with the old one, whose files it leaves intact.
func (a *applier) openForTrial() error {
	if a.machine.Syncs { // It changes its only directory, perhaps as soon as it opens.
		if err := a.setCopyAside(); err != nil {
			return err
		}
	}
	return a.openInstance()
}

// openForComparison opens a state that has a reference. An agreement with a baseline says nothing about the build
// before the trial, so a replica that joins the trial keeps its old state too.
func (a *applier) openForComparison(peers verdict.Survey) error {
	if !peers.JoinsTrial {
		return a.openInstance()
	}
	if err := a.openForTrial(); err != nil {
		return err
	}
	return a.setAside(reasonUncompared)
}

// openUncompared opens a state that nothing can vouch for, and keeps what the old build has left.
func (a *applier) openUncompared(trial verdict.Standing) error {
	if err := a.openForTrial(); err != nil {
		return err
	}
	return a.proceedUncompared(trial)
}

func (a *applier) proceedUncompared(trial verdict.Standing) error {
	a.manager.logger.Warn("a state machine serves under a new build without a comparison", a.logAttrs()...)
	if err := a.setAside(reasonUncompared); err != nil {
		return err
	}
	a.hasPassedAlone = false
	return a.amendChecks(func(checks *verdict.Checks) { checks.Standing = trial })
}

// isAccepted reports whether an uncompared build has run for rollbackTime, or an operator has deleted the old states.
func (r *replica) isAccepted() bool {
	if !r.durableState().Checks.Standing.IsOnTrial() {
		return false
	}
	warns := func(n *topology.Node) bool {
		return n.HasMachineProblem(r.machine.record.Name, topology.ProblemMachineSetAside)
	}
	return time.Since(r.manager.started) >= rollbackTime ||
		(!slices.ContainsFunc(r.manager.host.Topology().Nodes, warns) &&
			!statedir.HasReason(r.machine.path, reasonUncompared))
}
