package machine

import (
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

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
// If all nodes restart together, they all drop the field, and agree. So a graceful stop also records the checksum of a
// small state, and the next start has to find the same.

const (
	// buildPollInterval is how often a node looks for a replica that it has to compare.
	buildPollInterval = 250 * time.Millisecond
	// maxComparePause is the longest pause after such a comparison has failed.
	maxComparePause = time.Hour
	// A stop waits stopChecksumTime for the checksums of the states that have at most maxStopChecksumBytes.
	stopChecksumTime     = time.Second
	maxStopChecksumBytes = 64 << 20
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
		return statedir.Checks{}
	}
	return statedir.Checks{Build: r.manager.config.Build()}
}

// compareNewBuild returns when the replica has been compared under this binary, or has ended.
func (c *comparer) compareNewBuild() {
	r := c.replica
	m := r.manager
	for failures := 0; !c.isCompared.Load() && wakeup.Sleep(r.ctx, buildPollInterval); {
		t := m.host.Topology()
		r.mu.Lock()
		isReady := r.phase == PhaseApplying && r.hasCaughtUp && r.partition < len(t.Partitions)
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
	in.compare(m.host.Topology().Partitions[r.partition].Primary, false)
	return in.err()
}

// checksumClosedState copies a small state that is not open. If it can compute the checksum of the copy before ctx is
// done, it passes that to use, on another goroutine. The result is closed afterwards.
func (t *temps) checksumClosedState(ctx context.Context, dir *statedir.Dir, use func(sum uint64)) <-chan struct{} {
	done, header, size := make(chan struct{}), dir.Manifest().Header, statedir.Size(dir.StatePath())
	if !t.machine.Checksums || header.Index == 0 || size > maxStopChecksumBytes || t.manager.checkRoom(2*size) != nil {
		close(done)
		return done
	}
	path, err := t.copyState(dir.StatePath(), header)
	detach(func() {
		defer close(done)
		defer t.remove(path)
		if err != nil || t.manager.inspecting.Acquire(ctx, 1) != nil {
			return
		}
		release := sync.OnceFunc(func() { t.manager.inspecting.Release(1) })
		defer release()
		defer time.AfterFunc(t.machine.slowStepTimeout(), release).Stop()
		header.Limit = header.Index + 1
		// The applier or the next comparison reports a failure.
		_ = t.machine.visit(path, &header, func(instance Instance, _ uint64) {
			if sum, err := instance.Checksum(); err == nil {
				use(sum)
			}
		})
	})
	return done
}

// recordStopChecksum closes the instance of a stopping replica, and adds the checksum to its last checkpoint.
func (a *applier) recordStopChecksum() {
	if manifest := a.dir.Manifest(); a.last != manifest.Index || a.openedBehind || manifest.Checks.Differs() {
		return
	}
	a.close()
	ctx, cancel := context.WithTimeout(a.ctx, stopChecksumTime)
	defer cancel()
	var sum atomic.Uint64
	select {
	case <-a.temps.checksumClosedState(ctx, a.dir, sum.Store):
	case <-ctx.Done():
	}
	if sum.Load() != 0 {
		// After a failure, the next build only has nothing to compare with.
		_ = a.amendHeader(func(header *statedir.Header) { header.StopChecksum = sum.Load() })
	}
}

// compareStopChecksum uses up the checksum of the last stop, before the state is opened. It does not wait.
func (a *applier) compareStopChecksum() error {
	stopped, copies := a.dir.Manifest(), a.copier.installed.Load()
	if stopped.StopChecksum == 0 {
		return nil
	}
	noteDifference := func(a *applier) error {
		if a.copier.installed.Load() != copies {
			return nil
		}
		const difference = "its checksum is not the one that the previous build had for the same files"
		if !a.machine.Syncs { // The next regular checkpoint would delete what the previous build has saved.
			if err := a.setAside(difference); err != nil {
				return err
			}
		}
		return a.amendChecks(func(checks *statedir.Checks) { checks.ChecksumDiffers = difference })
	}
	a.temps.checksumClosedState(a.ctx, a.dir, func(sum uint64) {
		if sum != stopped.StopChecksum {
			_ = a.runErrand(a.ctx, noteDifference) // It fails only for a replica that has ended or hangs.
		}
	})
	return a.amendHeader(func(header *statedir.Header) { header.StopChecksum = 0 })
}
