package machine

import (
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// New builds
//
// Suppose that a new build drops a field when it opens the state. No result shows that for a while. Each replica
// therefore starts a comparison when it first runs under another binary.
//
// If all nodes restart together, they all drop the field, and agree. So a graceful stop records the checksum of the
// running machine, and each start from that checkpoint has to find the same. A rollback that does ends the difference.

const (
	// buildPollInterval is how often a node looks for a replica that it has to compare.
	buildPollInterval = 250 * time.Millisecond
	// maxComparePause is the longest pause after such a comparison has failed.
	maxComparePause = time.Hour
	// A start compares the states that have at most maxStopChecksumBytes. A stop has stopChecksumTime to begin the
	// checksums that only serve that comparison.
	stopChecksumTime     = time.Second
	maxStopChecksumBytes = 64 << 20

	stopDifference = "its checksum is not the one that the previous build had when it stopped"
	// unreadableDifference is followed by the error.
	unreadableDifference = "its state cannot be read: "
)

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

// firstChecks returns the checks of an empty state. It needs no comparison unless it is going to replay commands.
func (c *comparer) firstChecks() statedir.Checks {
	r := c.replica
	var isUsed bool
	_, err := r.log.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		isUsed, err = log.IsUsed(iterator)
		return err
	})
	if err != nil || isUsed || !r.machine.Checksums {
		return statedir.Checks{IsNew: err != nil || isUsed}
	}
	return statedir.Checks{Build: r.manager.config.Build()}
}

// rereadState ends an unreadableDifference from before the start, if this process can read the state.
//
// Suppose that a faulty build opens no snapshot. A comparison takes that for a damaged state, and no copy can replace
// it. The state is intact, however, so after a rollback it only needs the usual comparison of a new build.
func (c *comparer) rereadState() {
	r, self := c.replica, c.replica.manager.host.ID()
	for attempt := 1; r.ctx.Err() == nil; attempt++ {
		r.mu.Lock()
		difference := r.state.Checks.ChecksumDiffers
		r.mu.Unlock()
		if !strings.HasPrefix(difference, unreadableDifference) {
			return
		}
		in := r.manager.inspect(r.ctx, r.machine.record, r.partition, []string{self})
		in.computeChecksums()
		err := in.err()
		if err == nil {
			err = c.recordChecks(func(checks *statedir.Checks) {
				if checks.ChecksumDiffers == difference {
					checks.ChecksumDiffers, checks.Build = "", 0
					c.isCompared.Store(false)
				}
			})
		}
		in.close()
		if err == nil || in.answers[self].IsUnreadable {
			return
		}
		wakeup.Sleep(r.ctx, wakeup.Backoff(attempt, buildPollInterval, maxComparePause))
	}
}

// compareNewBuild returns when the replica has been compared under this binary, or has ended.
func (c *comparer) compareNewBuild() {
	r := c.replica
	m := r.manager
	for failures := 0; !c.isCompared.Load() && wakeup.Sleep(r.ctx, buildPollInterval); {
		t := m.host.Topology()
		r.mu.Lock()
		isReady := r.phase == PhaseApplying && r.hasCaughtUp && r.partition < len(t.Partitions) && c.pending == 0
		isEmpty, checks := r.applied == 0, r.state.Checks
		r.mu.Unlock()
		if !isReady {
			continue
		}
		build, nodes := m.config.Build(), comparableNodes(t, r.partition)
		if isEmpty || checks.Build == build || checks.Differs() {
			_ = c.recordChecks(func(checks *statedir.Checks) { checks.Build = build }) // The next start tries again.
			return
		}
		if len(nodes) < 2 || !slices.Contains(nodes, m.host.ID()) {
			continue
		}
		if problem := c.compareOnce(nodes); !c.isCompared.Load() && r.ctx.Err() == nil {
			failures++
			m.logger.Warn("skipped the comparison of a state machine under a new build, and will try again",
				r.logAttrs("error", problem)...)
			wakeup.Sleep(r.ctx, wakeup.Backoff(failures, comparePause, maxComparePause))
		}
	}
}

// compareOnce makes one attempt for compareNewBuild, and returns the problems of the nodes.
func (c *comparer) compareOnce(nodes []string) error {
	r := c.replica
	m := r.manager
	if err := m.comparingBuild.Acquire(r.ctx, 1); err != nil {
		return err
	}
	defer m.comparingBuild.Release(1)
	in := m.inspect(r.ctx, r.machine.record, r.partition, nodes)
	defer in.close()
	if c.isCompared.Load() { // Another node has been faster.
		return nil
	}
	// Replicas that are known to differ must not outvote the last one of the old build.
	maps.DeleteFunc(in.answers, func(_ string, answer Answer) bool { return answer.Differs || answer.IsUnsupported })
	if len(in.answers) < 2 {
		c.isCompared.Store(true)
		return nil
	}
	in.compare(m.host.Topology().Partitions[r.partition].Primary)
	return in.err()
}

// liveChecksum returns the checksum of the open instance, or 0 if it has none. Commands would wait, so it is for stops.
func (a *applier) liveChecksum() (sum uint64) {
	if !a.machine.Checksums {
		return 0
	}
	err := a.alongsideReads(func() error {
		return guard.Isolate(func() (err error) {
			sum, err = a.open.Checksum()
			return err
		})
	})
	if err != nil {
		return 0 // The next comparison reports a Checksum that fails.
	}
	return sum
}

// recordStopChecksum adds the checksum to the checkpoint of a stopping replica, if that is current and lacks one.
func (a *applier) recordStopChecksum() {
	manifest := a.dir.Manifest()
	isCurrent := a.last != 0 && a.last == manifest.Index && !a.openedBehind
	if !isCurrent || manifest.StopChecksum != 0 || statedir.Size(a.dir.StatePath()) > maxStopChecksumBytes {
		return
	}
	ctx, cancel := context.WithTimeout(a.ctx, stopChecksumTime)
	defer cancel()
	if a.manager.inspecting.Acquire(ctx, 1) != nil {
		return
	}
	sum := a.liveChecksum()
	a.manager.inspecting.Release(1)
	if sum != 0 {
		// After a failure, the next build only has nothing to compare with.
		_ = a.amendHeader(func(header *statedir.Header) { header.StopChecksum = sum })
	}
}

// compareStopChecksum copies a small state before it is opened, and compares the copy on another goroutine.
func (a *applier) compareStopChecksum() {
	stopped, copies, size := *a.dir.Manifest(), a.copier.installed.Load(), statedir.Size(a.dir.StatePath())
	if stopped.StopChecksum == 0 || !a.machine.Checksums || size > maxStopChecksumBytes ||
		a.manager.checkRoom(2*size) != nil {
		return
	}
	stopped.Limit = stopped.Index + 1 // An engine that has stored later commands cannot be compared.
	path, err := a.temps.copyState(a.dir.StatePath(), stopped.Header)
	if err != nil {
		a.temps.remove(path)
		return
	}
	a.update(func() { a.comparer.pending++ })
	detach(func() {
		defer a.temps.remove(path)
		if a.manager.inspecting.Acquire(a.ctx, 1) != nil {
			return
		}
		end := sync.OnceFunc(func() {
			a.update(func() { a.comparer.pending-- })
			a.manager.inspecting.Release(1)
			wakeup.Signal(a.wake)
		})
		defer end()
		defer time.AfterFunc(a.machine.slowStepTimeout(), end).Stop()
		_, err := a.machine.probe(path, &stopped.Header)
		if err != nil && !errors.Is(err, errOtherChecksum) {
			return // The applier or the next comparison reports it.
		}
		_ = a.runErrand(a.ctx, func(a *applier) error { // It fails only for a replica that has ended or hangs.
			switch {
			case a.copier.installed.Load() != copies:
				return nil
			case err != nil:
				return a.noteStopDifference(&stopped, path)
			}
			return a.amendChecks(func(checks *statedir.Checks) {
				if checks.ChecksumDiffers == stopDifference {
					checks.ChecksumDiffers, checks.Build = "", 0 // It may have hidden a difference from the others.
				}
			})
		})
	})
}

// noteStopDifference records a difference from the last stop. It keeps the copy in path of what that stop has saved,
// unless amendChecks can keep the original.
func (a *applier) noteStopDifference(stopped *statedir.Manifest, path string) error {
	err := a.amendChecks(func(checks *statedir.Checks) { checks.ChecksumDiffers = stopDifference })
	if err != nil || (!a.machine.Syncs && a.dir.Manifest().Dir == stopped.Dir) {
		return err
	}
	return a.dir.SetCopyAside(path, stopped, stopDifference)
}
