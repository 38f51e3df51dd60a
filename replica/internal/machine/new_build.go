package machine

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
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
	// rollbackTime is how long an uncompared replica avoids saves, so that a rollback starts from the old state.
	rollbackTime = time.Hour

	awaitsComparison = "waits for the comparison of its new build"
	reasonUncompared = "nothing was compared when a new build started from it"
)

var errContradicted = errors.New("its checksum is not the one that the previous build has saved: " +
	"roll back, or raise WithChecksumVersion if the change is intended")

// UnknownBuild returns an identity that no other process has.
func UnknownBuild() uint64 { return rand.Uint64() } //#nosec G404 -- it is no secret

// ExecutableBuild returns a hash of the program's file, or UnknownBuild if it cannot read that.
func ExecutableBuild() uint64 {
	path, _ := os.Executable() // Without a path, Open fails.
	file, err := os.Open(path) //#nosec G304 -- it is this program
	if err != nil {
		return UnknownBuild()
	}
	digest := xxhash.New()
	if _, err = io.Copy(digest, file); errors.Join(err, file.Close()) != nil {
		return UnknownBuild()
	}
	return digest.Sum64()
}

// underThisBuild returns what the stored checks of a state mean in this process.
func (r *replica) underThisBuild(checks statedir.Checks) statedir.Checks {
	if !r.machine.isDeclared() {
		return checks
	}
	if checks = checks.Under(r.manager.build); !r.machine.Checksums {
		checks.Standing = statedir.Trusted
	}
	return checks
}

// hasStandingLocked reports whether the replica runs a state with a standing.
func (r *replica) hasStandingLocked(standing statedir.Standing) bool {
	return r.machine.isDeclared() && r.state.Partitions != 0 && r.state.Checks.Standing == standing
}

// openUnderThisBuild is openInstance, with the precautions that a pending state needs.
func (a *applier) openUnderThisBuild() error {
	// The next start must know that this binary may have changed the files.
	if err := a.amendChecks(func(*statedir.Checks) {}); err != nil {
		return err
	}
	if a.dir.Manifest().Checks.Standing != statedir.Pending || a.comparer.surveyPeers().reference != "" {
		return a.openInstance()
	}
	isSound, err := a.testSavedChecksum()
	if err != nil {
		return err
	}
	if isSound {
		a.hasPassedAlone = true
		err = a.amendChecks(func(checks *statedir.Checks) {
			if checks.Standing = statedir.Trusted; checks.ChecksumDiffers != "" {
				checks.ChecksumDiffers, checks.DoubtedAt = "", 1 // Only the others can show that it has ended.
			}
		})
		return cmp.Or(err, errReopen)
	}
	// If all nodes restart together, another one may have saved a checksum.
	for started := time.Now(); err == nil; err = a.wait(time.After(monitorInterval)) {
		switch peers := a.comparer.surveyPeers(); {
		case peers.reference != "":
			return a.openInstance()
		case peers.hasBuildFailed:
			return errContradicted
		case time.Since(started) >= peers.patience:
			return a.openUncompared()
		}
	}
	return err
}

// peerSurvey is what the other replicas can do for a pending one.
type peerSurvey struct {
	// reference is a node that can vouch for it, or "". Without one, patience is how long one may take to appear.
	reference string
	patience  time.Duration
	// hasBuildFailed means that the same build is contradicted on another node.
	hasBuildFailed bool
}

func (c *comparer) surveyPeers() (peers peerSurvey) {
	r, m := c.replica, c.replica.manager
	t, own := m.host.Topology(), r.describe().of(m.host.ID())
	if r.partition >= len(t.Partitions) {
		return peerSurvey{patience: answerTimeout}
	}
	for _, node := range sources(t, r.partition, own.Node) {
		var peer Answer
		ctx, cancel := context.WithTimeout(r.ctx, askTimeout)
		err := m.ask(ctx, node, newRequest(requestStanding, r.machine.record, r.partition, 0), &peer)
		cancel()
		switch {
		case err != nil:
			peers.patience = max(peers.patience, answerTimeout)
		case peer.ChecksumVersion != own.ChecksumVersion:
		case peer.Checks.Standing == statedir.Contradicted:
			peers.hasBuildFailed = peers.hasBuildFailed || peer.Checks.SharesRollout(own.Checks)
		case peer.HasStopped:
		case peer.of(node).CanVouchFor(own) && c.referenceFailures.Load() < compareAttempts:
			return peerSurvey{reference: node}
		case peer.Checks.Standing == statedir.Pending && peer.HasSavedChecksum:
			peers.patience = r.machine.slowStepTimeout()
		}
	}
	return peers
}

// testSavedChecksum reports whether this build reads the closed state as the previous one has left it. It returns
// false without an error if it cannot tell.
func (a *applier) testSavedChecksum() (isSound bool, err error) {
	header := a.dir.Manifest().Header
	if header.Index == 0 && a.log.lacks(format.CommandLog.IsUsed) {
		return true, nil
	}
	if a.savedChecksumErr != nil || !a.describe().HasSavedChecksum {
		return false, a.savedChecksumErr
	}
	release, err := a.manager.saves.acquire(a.ctx)
	if err != nil {
		return false, err
	}
	defer release()
	copied, err := a.copyIfRoom()
	defer a.temps.remove(copied)
	if err == nil && (copied != "" || a.machine.Syncs) { // On a full disk, an engine has only the original.
		header.Limit = header.Index + 1 // An engine that has stored later commands cannot be compared.
		err = a.callWithin(2*a.machine.slowStepTimeout(), "Checksum", func() error {
			_, err := a.machine.probe(cmp.Or(copied, a.dir.StatePath()), &header)
			return err
		})
		a.endStep()
		isSound = err == nil
	}
	if errors.Is(err, errOtherChecksum) {
		a.savedChecksumErr = errContradicted
	} else if !isSound {
		a.update(func() { a.hasSavedChecksum = false })
	}
	return isSound, a.savedChecksumErr // openInstance reports the other errors, or recovers from them.
}

// copyIfRoom is temps.copyState for the closed state. It returns "" if the disk has no room.
func (a *applier) copyIfRoom() (string, error) {
	if lacksRoom(a.manager.checkRoom(statedir.Size(a.dir.StatePath()))) {
		return "", nil
	}
	return a.temps.copyState(a.dir.StatePath(), a.dir.Manifest().Header)
}

// openUncompared opens a state that nothing can vouch for, and keeps what the old build has left.
func (a *applier) openUncompared() error {
	if a.machine.Syncs { // It changes its only directory, perhaps as soon as it opens.
		if err := a.manager.keeping.Acquire(a.ctx, 1); err != nil {
			return err
		}
		copied, err := a.copyIfRoom()
		a.manager.keeping.Release(1)
		defer a.temps.remove(copied)
		if err == nil && copied != "" {
			err = a.dir.SetCopyAside(copied, a.dir.Manifest(), reasonUncompared)
		}
		if err != nil {
			return err
		}
	}
	if err := a.openInstance(); err != nil {
		return err
	}
	return a.proceedUncompared()
}

func (a *applier) proceedUncompared() error {
	a.manager.logger.Warn("a state machine serves under a new build without a comparison", a.logAttrs()...)
	if err := a.setAside(reasonUncompared); err != nil {
		return err
	}
	a.hasPassedAlone, a.rollbackEnd = false, time.Now().Add(rollbackTime)
	a.manager.findSetAside()
	return a.amendChecks(func(checks *statedir.Checks) { checks.Standing = statedir.Uncompared })
}

// isSuspect reports whether a save might replace a good state by a wrong one.
func (a *applier) isSuspect() bool {
	checks := a.dir.Manifest().Checks
	return !checks.Standing.Serves() || checks.Differs() ||
		(checks.Standing == statedir.Uncompared && time.Now().Before(a.rollbackEnd))
}
