package machine

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// A batch ends after maxBatchCommands, or when it has taken maxBatchTime. Its results wait for that.
	maxBatchCommands = 1024
	maxBatchTime     = 20 * time.Millisecond
	// slowStepFactor times the ApplyTimeout limits a call whose time depends on the size of the state, such as open.
	slowStepFactor = 60
	// The pause after a fault grows from minFaultPause to maxFaultPause. It starts again after faultMemory.
	minFaultPause = time.Second
	maxFaultPause = time.Minute
	faultMemory   = 5 * time.Minute
	// faultsBeforeCopy is how often a replica fails before it asks for the snapshot of one that has got further.
	faultsBeforeCopy = 2
)

// errUnfit means that the log does not continue the state of the open instance.
var errUnfit = errors.New("the state does not fit the log")

// errReopen ends a session whose instance the applier has closed on purpose. The next session starts without a pause.
var errReopen = errors.New("the state has to be opened again")

// applier is the goroutine that owns the directory and the instance of a replica.
//
// Suppose that Apply fails at command 900, because the disk is full. The applier closes the instance, and the monitor
// reports the replica as stopped. A second later, the applier opens the directory again, asks the machine for its last
// command, and continues from there. It never skips a command, and never uses an instance after an error, because that
// may be in the middle of a change. If 900 fails again, the applier asks the other replicas for a snapshot that has it.
type applier struct {
	*replica
	dir *statedir.Dir

	// open is nil between two sessions. replica.instance is the same, but only while reads may use it.
	open Instance
	// workPath is the copy of a saved snapshot in which open runs, or "".
	workPath string
	// last is the instance's last command. seen is the last element of the log that the applier has handled.
	last, seen uint64
	// needsPrune means that the instance may have the keys of other partitions.
	needsPrune bool
	// hasFit means that the log has continued the instance at some time.
	hasFit bool
	// openedBehind means that the instance has not started from the checkpoint of the last stop, but before it.
	openedBehind bool
	// snapshots counts the running save functions of the instance.
	snapshots   sync.WaitGroup
	checkpoints checkpointer

	// savedChecksumErr is errContradicted once the state has failed that test, and hasPassedAlone means that it has
	// passed. See new_build.go.
	savedChecksumErr error
	hasPassedAlone   bool

	// needsCopy means that the directory must be replaced, although its manifest may fit the log.
	needsCopy bool
	// neededVersion is the version that this session has tried to reach, or 0. An older snapshot would not help it.
	neededVersion int
	// faults counts the recent faults. faultAt is the time of the last one, and failedCommand its command or 0.
	faults        int
	faultAt       time.Time
	failedCommand uint64
	// suspectsEnd is the last command of a batch that has failed as a whole. Up to it, each command is its own batch.
	suspectsEnd uint64
	ahead       aheadTimer

	// These buffers serve one batch after the other.
	batchResults []Result
	released     []waiter
}

func newApplier(r *replica) *applier {
	a := &applier{replica: r}
	a.checkpoints.applier = a
	return a
}

// run keeps the replica up to date until its context is done.
func (a *applier) run() {
	defer a.hasEnded.Store(true)
	for a.ctx.Err() == nil {
		rewrites := a.log.rewrites.Load()
		err := guard.Isolate(a.runSession)
		switch {
		case a.ctx.Err() != nil || err == nil || errors.Is(err, errReopen):
			a.close()
		case errors.Is(err, errUnfit):
			// A machine without Sync restarts from its snapshot, which may be from before the lost commands.
			a.needsCopy = a.machine.Syncs || !a.hasFit
			a.update(func() { a.results = recentResults{} })
			a.close()
		default:
			a.recordFault(err)
			a.close()
			a.pauseAfterFault(err, rewrites)
		}
	}
}

// runSession finds a state that fits the log, and applies commands to it until something goes wrong.
func (a *applier) runSession() error {
	a.neededVersion = 0
	a.setPhase(PhaseWaiting)
	if err := a.findState(); err != nil {
		return err
	}
	if !a.machine.isDeclared() {
		return a.keepFiles()
	}
	a.setPhase(PhaseOpening)
	if err := a.openUnderThisBuild(); err != nil {
		return err
	}
	if err := a.pruneIfNeeded(); err != nil {
		return err
	}
	a.update(func() { a.phase, a.instance = PhaseApplying, a.open })
	return a.follow()
}

// keepFiles serves the directory of an undeclared machine to other replicas, until it may no longer fit the log.
func (a *applier) keepFiles() error {
	a.update(func() { a.phase, a.fault = PhaseUndeclared, nil })
	for {
		a.mu.Lock()
		fits := a.log.fits && a.log.floor <= a.state.Index
		a.mu.Unlock()
		if !fits {
			return nil
		}
		if err := a.wait(nil); err != nil {
			return err
		}
	}
}

// wait returns when anything may have changed, or timeout fires. It serves the other goroutines in the meantime.
func (a *applier) wait(timeout <-chan time.Time) error {
	select {
	case <-a.wake:
	case <-timeout:
	case work := <-a.errands:
		return work(a)
	case saved := <-a.checkpoints.saving:
		return a.checkpoints.finish(saved)
	case <-a.ctx.Done():
	}
	return a.ctx.Err()
}

// awaitLog is wait for an applier that has found its log not ready. The engine does not announce every change of that.
func (a *applier) awaitLog() error {
	a.awaitsLog.Store(true)
	defer a.awaitsLog.Store(false)
	return a.wait(nil)
}

// serveOthers is wait for an applier that has work of its own.
func (a *applier) serveOthers() error {
	select {
	case work := <-a.errands:
		return work(a)
	case saved := <-a.checkpoints.saving:
		return a.checkpoints.finish(saved)
	default:
		return a.checkpoints.startIfDue()
	}
}

// beginStep tells the monitor that the applier calls the application. It ends the previous step.
func (a *applier) beginStep(name string, limit time.Duration) {
	a.setStep(step{name: name, limit: limit})
}

// beginCommandStep is beginStep for a call whose failure counts as that of a command.
func (a *applier) beginCommandStep(name string, command *format.Command) {
	a.setStep(step{name: name, index: command.Index, key: command.Key, limit: a.machine.ApplyTimeout})
}

func (a *applier) setStep(s step) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.step = s
}

func (a *applier) endStep() { a.beginStep("", 0) }

// call is callWithin for application code whose time may depend on the size of the state.
func (a *applier) call(name string, f func() error) error {
	return a.callWithin(a.machine.slowStepTimeout(), name, f)
}

// callWithin runs application code, which counts as hanging after a limit. It also fails if the replica has ended in
// the meantime, because another process may own the directory by then.
func (a *applier) callWithin(limit time.Duration, name string, f func() error) error {
	a.beginStep(name, limit)
	if err := f(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	a.endStep()
	return a.ctx.Err()
}

// alongsideReads is useInstance for a call during which a machine with ConcurrentReads lets its reads continue.
func (a *applier) alongsideReads(f func() error) error {
	return a.useInstance(a.machine.ConcurrentReads, f)
}

// useInstance calls f while no read uses the instance, unless it allowsReads. If f fails, none uses it afterwards.
func (a *applier) useInstance(allowsReads bool, f func() error) error {
	if !allowsReads {
		if err := a.excludeReads(a.ctx); err != nil {
			return err
		}
		defer a.access.Release(exclusive)
	}
	succeeded := false
	defer func() {
		if !succeeded {
			a.withdrawInstance()
		}
	}()
	err := f()
	succeeded = err == nil
	return err
}

// withdrawInstance keeps new reads from using the instance.
func (a *applier) withdrawInstance() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.instance = nil
	a.everApplied = max(a.everApplied, a.applied)
	a.feed = feed{}
}

// recordFault publishes why a session has failed.
func (a *applier) recordFault(err error) {
	if time.Since(a.faultAt) > faultMemory {
		a.faults = 0
	}
	a.faults++
	a.faultAt = time.Now()
	var attrs []any
	a.update(func() {
		a.failedCommand, attrs = a.step.index, a.stepAttrsLocked()
		a.fault = &fault{index: a.step.index, text: err.Error(), cause: err}
		if a.step.name != "" && guard.FaultOf(err) != nil {
			a.fault.text = a.step.name + ": " + a.fault.text
		}
		if a.step.index != 0 {
			a.fault.text = fmt.Sprintf("command %d: %s", a.step.index, a.fault.text)
		}
		if errors.Is(err, ErrUndecodable) {
			a.fault.index = 0 // The primary that has accepted the command could decode it, and has acknowledged it.
		}
		a.phase = PhaseStopped
	})
	a.failWaiters()
	a.manager.logger.Error("a state machine has stopped", append(attrs, "error", guard.WithStack(err))...)
}

// pauseAfterFault waits until it is worth trying again. rewrites is localLog.rewrites at the start of the session.
func (a *applier) pauseAfterFault(cause error, rewrites uint64) {
	// Another replica's snapshot would only hide that this build is too old.
	needsOtherBuild := errors.Is(cause, ErrUndecodable) || errors.Is(cause, version.ErrIncompatible) ||
		errors.Is(cause, errNewerVersion)
	awaitsPeer := !needsOtherBuild && !a.worksElsewhere(a.manager.host.Topology())
	var retry <-chan time.Time
	if !needsOtherBuild {
		timer := time.NewTimer(wakeup.Backoff(a.faults, minFaultPause, maxFaultPause))
		defer timer.Stop()
		retry = timer.C
	}
	for isDue := false; !isDue; {
		if a.log.rewrites.Load() != rewrites {
			return // An operator may have skipped the command.
		}
		select {
		case <-retry:
			isDue = true
		case <-time.After(minFaultPause): // The rollout of a fix must not wait for the end of a long pause.
			isDue = awaitsPeer && a.worksElsewhere(a.manager.host.Topology())
		case <-a.wake:
		case work := <-a.errands:
			if work(a) != nil {
				return // It has replaced the state.
			}
		case <-a.ctx.Done():
			return
		}
	}
	// On a starting node, a copy that passes the command would hide a faulty build from the rollout.
	mayCopy := (a.failedCommand == 0 || a.manager.host.WasReady()) &&
		!errors.Is(cause, errContradicted) && !errors.Is(cause, errBetterStateClosed)
	if mayCopy && a.faults >= faultsBeforeCopy && a.hasState() {
		// The failure is expected if every replica has this fault. The next session then tries the old state again.
		_ = guard.Isolate(func() error { return a.copyFromPeer(max(a.failedCommand, a.dir.Manifest().Index)) })
		a.endStep()
	}
}

// follow applies the log until an error.
func (a *applier) follow() error {
	var reusable []format.Command
	for {
		a.mu.Lock()
		isComplete := a.feed.isComplete
		var commands []format.Command
		if isComplete {
			commands = a.feed.take(reusable)
			a.noteProgressLocked(len(commands) == 0)
		} else {
			a.feed.restart()
		}
		a.mu.Unlock()
		a.releaseWaiters()

		var err error
		switch {
		case !isComplete:
			err = a.replay()
		case len(commands) > 0:
			err = a.applyAll(commands)
		case a.manager.isStopping.Load():
			a.stop()
			return nil
		default:
			if err = cmp.Or(a.noteLosses(), a.checkpoints.startIfDue()); err == nil {
				err = a.wait(a.checkpoints.alarm())
			}
		}
		if err != nil {
			return err
		}
		if isComplete {
			clear(commands)
			reusable = commands[:0]
		}
	}
}

// noteProgressLocked records that the applier has reached the feed. If that is empty, it has applied the whole log.
func (a *applier) noteProgressLocked(isDrained bool) {
	if isDrained {
		a.released = a.takeWaitersLocked(a.released, math.MaxUint64)
	}
	isRepaired := a.fault != nil && (isDrained || a.last >= a.fault.index)
	if isRepaired {
		a.fault = nil
	}
	if isRepaired || !a.hasCaughtUp {
		a.hasCaughtUp = true
		a.manager.wakeMonitor()
	}
}

func (a *applier) releaseWaiters() {
	for _, w := range a.released {
		w.done(true)
	}
	clear(a.released)
	a.released = a.released[:0]
}

// replay applies the commands that storage has, and follows the splits up to the present.
func (a *applier) replay() error {
	for {
		p, err := a.awaitFit(a.last, a.seen, pageBytes)
		if p.floor.IsBroken() && a.hasFit {
			// The log is going to restart from a directory, so that must have all that the instance has.
			err = cmp.Or(a.checkpoints.take(), err)
		}
		record := a.dir.Manifest().Index
		if errors.Is(err, errUnfit) && !a.hasFit && a.last != record && p.floor.Index <= record {
			return misreportError(a.last, record) // The record fits the log, and only the build says otherwise.
		}
		if err != nil {
			return err
		}
		a.hasFit = true
		if err := a.noteSkips(p.skips.latest); err != nil {
			return err
		}
		if err := a.applyAll(p.commands); err != nil {
			return err
		}
		if !p.more {
			return a.splitUpTo(p.layout.Partitions)
		}
	}
}

// applyAll applies consecutive elements of the log.
func (a *applier) applyAll(commands []format.Command) error {
	for len(commands) > 0 {
		first := &commands[0]
		count := 1
		var err error
		switch {
		case first.Index <= a.seen:
		case a.mustCopyNow():
			err = errUnfit
		case first.Partitions > a.dir.Manifest().Partitions:
			count, err = 0, a.splitUpTo(first.Partitions)
		case first.Version > a.dir.Manifest().Version():
			err = a.upgrade(first.Version)
		case first.Kind == protocol.LogUpgrade:
		case first.Kind == protocol.LogResults:
			err = a.compareResults(first)
		default:
			count, err = a.applyBatch(commands)
		}
		if err != nil {
			return err
		}
		if count > 0 {
			a.seen = max(a.seen, commands[count-1].Index)
		}
		commands = commands[count:]
		if err := a.serveOthers(); err != nil {
			return err
		}
	}
	return nil
}

// mustCopyNow reports whether the partition needs a slow replica that the trims have passed. It would otherwise first
// apply the commands that it has in memory, which saves copies while it is slow, but may take hours.
func (a *applier) mustCopyNow() bool {
	t := a.manager.host.Topology()
	p := a.partitionIn(t)
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.log.fits && a.last < a.log.floor && a.feed.lag() > a.machine.ApplyTimeout &&
		(p.InSync() < t.MinInSyncReplicas(p) || stopNeeds(t, p) != topology.NeedNone ||
			t.IsLastOutsideZone(p, a.manager.host.ID(), nil))
}

// applyBatch applies the first command, and some that follow it. It returns their number.
//
// Suppose that a replay applies 700 to 900 in one batch, and that the commit fails. Any of them may be the reason. The
// fault names none, so that an operator cannot skip a good command, and the next attempt applies them one by one.
func (a *applier) applyBatch(commands []format.Command) (int, error) {
	started, suspectsEnd := time.Now(), a.suspectsEnd
	if commands[0].Index <= suspectsEnd {
		commands = commands[:1]
	}
	err := a.alongsideReads(func() error {
		started = time.Now() // Only the primary waits for reads, which must not make it look slower.
		applyErr := errors.New("the function that Batch was given has not been called: call it")
		a.beginStep("Batch", a.machine.ApplyTimeout)
		err := a.open.Batch(func() error {
			applyErr = errors.New("Apply has panicked, and Batch has recovered") //nolint:staticcheck // It is a name.
			applyErr = a.applyEach(commands)
			if applyErr == nil {
				last := &commands[len(a.batchResults)-1]
				a.suspectsEnd = max(suspectsEnd, last.Index) // It stays unless the commit succeeds.
				a.beginCommandStep("Batch", last)
			}
			return applyErr
		})
		if err != nil && applyErr == nil && len(a.batchResults) > 1 {
			a.beginStep("Batch", a.machine.ApplyTimeout)
		}
		return cmp.Or(err, applyErr, a.skips.checkBan(commands[max(len(a.batchResults), 1)-1].Index))
	})
	if err != nil {
		return 0, err
	}
	a.suspectsEnd = suspectsEnd
	a.finishBatch(commands[:len(a.batchResults)], time.Since(started))
	return len(a.batchResults), a.ctx.Err()
}

// applyEach sets batchResults. It starts again if Batch repeats its transaction.
func (a *applier) applyEach(commands []format.Command) error {
	started := time.Now()
	a.batchResults = a.batchResults[:0]
	inForce := a.dir.Manifest().Version()
	for i, command := range commands[:min(len(commands), maxBatchCommands)] {
		// A command that has failed starts a batch of its own, so that it does not roll the earlier ones back again.
		startsBatch := !command.IsProposed() || command.Partitions != commands[0].Partitions ||
			command.Index == a.failedCommand || command.Version > inForce
		if i > 0 && (startsBatch || time.Since(started) >= maxBatchTime) {
			break
		}
		command.Version = inForce
		a.beginCommandStep("Apply", &command)
		if err := a.skips.checkBan(command.Index); err != nil {
			return err
		}
		result, err := a.open.Apply(command)
		if err != nil {
			return fmt.Errorf("Apply: %w", err) //nolint:staticcheck // It is a name.
		}
		// If all replicas committed a command that was skipped while it hung, none would fit the log.
		if err := a.skips.checkBan(command.Index); err != nil {
			return err
		}
		a.batchResults = append(a.batchResults, result)
	}
	return nil
}

// finishBatch publishes the results of a batch.
func (a *applier) finishBatch(commands []format.Command, took time.Duration) {
	a.last = commands[len(commands)-1].Index
	now := time.Now()
	bytes := 0

	a.mu.Lock()
	a.step = step{}
	for i := range commands {
		a.results.add(commands[i].Index, a.batchResults[i], now)
		a.comparer.hashes.Add(commands[i].Index, a.batchResults[i].Hash)
		a.log.volume.Add(commands[i].Index, commands[i].Size(), a.machine.checkpointBytes()/4)
		bytes += commands[i].Size()
	}
	a.results.prune(now)
	a.applied = a.last
	a.commands += uint64(len(commands))
	a.feed.taken = max(0, a.feed.taken-len(commands))
	a.commandTime += (took/time.Duration(len(commands)) - a.commandTime) / 4
	a.pace.Add(now.Sub(a.manager.started), len(commands), took)
	a.released = a.takeWaitersLocked(a.released, a.last)
	a.queries.changed.Wake()
	a.mu.Unlock()

	a.releaseWaiters()
	a.checkpoints.count(bytes, took)
}
