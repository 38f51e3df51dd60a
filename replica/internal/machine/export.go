package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// exportTimeout is how long a request for a snapshot waits for the source's applier to take it.
const exportTimeout = 2 * time.Second

// notReadyError is why a replica cannot start a snapshot at the moment.
type notReadyError struct{ error }

func isNotReady(err error) bool { return errors.As(err, new(notReadyError)) }

var errNoFittingState = errors.New("it has no state that fits the log")

// Export is a snapshot of one replica. The caller must call Close once.
type Export struct {
	*statedir.Archive
	// Close releases the directory.
	Close func()
	path  string
}

// exportRequest asks an applier for a snapshot.
type exportRequest struct {
	// minIndex is a command that the snapshot must have.
	minIndex uint64
	// isExact asks for a header whose Index is the last command in the snapshot.
	isExact bool
	// allowsInPlace means that the requester only reads the files, so it may get those of the state itself.
	allowsInPlace bool
}

// takeExport returns a snapshot of a replica whose state fits the partition's current log.
func (r *replica) takeExport(ctx context.Context, request exportRequest) (*Export, error) {
	ctx, cancel := withEndOf(ctx, r.ctx)
	defer cancel()
	job := &exportJob{exportRequest: request, ctx: ctx, replica: r, reply: make(chan savedSnapshot)}
	select {
	case r.errands <- job.run:
	case <-time.After(exportTimeout):
		return nil, notReadyError{errors.New("its machine is busy")}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case saved := <-job.reply:
		release := func() { r.temps.remove(saved.path) }
		if saved.returned != nil {
			release = func() { close(saved.returned) }
		}
		if saved.err != nil {
			release()
			return nil, saved.err
		}
		archive := statedir.NewArchive(saved.path, saved.header)
		return &Export{Archive: archive, path: saved.path, Close: release}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// exportJob is an exportRequest on its way through the applier. It sends exactly one reply, unless ctx is done first.
type exportJob struct {
	exportRequest
	ctx     context.Context
	replica *replica
	reply   chan savedSnapshot
}

// send replies, and reports false if the requester has gone.
func (j *exportJob) send(saved savedSnapshot) bool {
	select {
	case j.reply <- saved:
		return true
	case <-j.ctx.Done():
		return false
	}
}

// run is the job's errand. It returns an error only if the instance has failed or was closed.
func (j *exportJob) run(a *applier) error {
	reply := func(saved savedSnapshot) {
		if saved.err == nil && j.isExact {
			saved.err = j.makeExact(&saved)
		}
		if !j.send(saved) {
			a.temps.remove(saved.path)
		}
	}
	if err := j.checkState(a); err != nil {
		reply(savedSnapshot{err: notReadyError{err}})
		return nil
	}
	if err := j.checkRoom(); err != nil {
		if j.allowsInPlace && j.mayRunInPlace() {
			return j.runInPlace(a)
		}
		if a.machine.Syncs || a.open == nil { // A state in memory may have shrunk, and only a save can show that.
			reply(savedSnapshot{err: err})
			return nil
		}
	}
	if a.open != nil {
		return a.snapshot(reply)
	}
	saved := savedSnapshot{header: a.dir.Manifest().Header}
	if saved.err = saved.header.ListFiles(a.dir.StatePath()); saved.err == nil {
		saved.path, saved.err = a.temps.copyState(a.dir.StatePath(), saved.header)
	}
	detach(func() { reply(saved) })
	return nil
}

// checkState returns an error unless the state is one that another replica may continue from.
func (j *exportJob) checkState(a *applier) error {
	if !a.log.continuesState() || !a.hasState() {
		return errNoFittingState
	}
	state := a.dir.Manifest().State
	if a.open != nil {
		state.Index = a.last
	}
	p, err := a.log.readPage(state, state.Index, state.Index, 0)
	switch {
	case err != nil:
		return err
	case p.fit != fitContinues || !p.IsCurrent:
		return errors.New("its log is not current")
	case state.Partitions < p.layout.Partitions:
		// The parent could otherwise move away before any node has derived the child.
		return errors.New("it has not finished a split")
	case state.Index < j.minIndex:
		return fmt.Errorf("it has not reached command %d", j.minIndex)
	}
	return nil
}

// checkRoom is Manager.checkRoom for a snapshot that is deleted soon. A small one fits even on a disk that counts as
// full, because storage keeps some space free.
func (j *exportJob) checkRoom() error {
	r := j.replica
	bytes := r.snapshotBytes()
	if bytes <= r.manager.server.Storage().Stats().FreeBytes/(2*concurrentSends) {
		return nil
	}
	return r.manager.checkRoom(bytes)
}

// makeExact opens a snapshot to find its last command. It may be called concurrently with the applier.
func (j *exportJob) makeExact(saved *savedSnapshot) (err error) {
	r := j.replica
	if !r.machine.isDeclared() {
		return r.log.requireEndAt(saved.header.Index)
	}
	if saved.header.Index, err = r.temps.tryOpen(saved.path, &saved.header); err != nil {
		return err
	}
	return saved.header.ListFiles(saved.path)
}

// mayRunInPlace reports whether the replica may send its own directory. A primary leaves that to an intact follower
// if it would have to close its machine, because calls would wait.
func (j *exportJob) mayRunInPlace() bool {
	r := j.replica
	t, self := r.manager.host.Topology(), r.manager.host.ID()
	p := t.Partitions[r.partition]
	canSend := func(other topology.Replica) bool { return other.Node != self && other.Intact() && t.Active(other.Node) }
	return !r.machine.Syncs || p.Primary != self || !slices.ContainsFunc(p.Replicas, canSend)
}

// runInPlace replies with the directory of the state itself, so that a replica can leave a full disk.
//
// Without Sync, that directory is the last checkpoint, which nothing writes to. A machine with Sync stays closed until
// the receiver is done, while its log still takes commands. If the files change early, the receiver finds a wrong
// checksum, and asks again.
func (j *exportJob) runInPlace(a *applier) (err error) {
	if a.machine.Syncs && a.open != nil {
		if err := a.checkpoints.take(); err != nil {
			j.send(savedSnapshot{err: err})
			return err
		}
		a.manager.logger.Warn("a state machine pauses to send its files, because the disk has no room for a snapshot",
			a.logAttrs()...)
		a.setPhase(PhaseOpening)
		a.close()
		err = errReopen
	}
	own := savedSnapshot{path: a.dir.StatePath(), header: a.dir.Manifest().Header, returned: make(chan struct{})}
	if own.header.Index < j.minIndex {
		own.err = fmt.Errorf("%w for a snapshot with command %d: free some space", errNoRoom, j.minIndex)
	} else {
		own.err = own.header.ListFiles(own.path)
	}
	if !j.send(own) || !a.machine.Syncs {
		return err
	}
	for a.ctx.Err() == nil && j.mayRunInPlace() {
		select {
		case <-own.returned:
			return err
		case <-time.After(monitorInterval):
		}
	}
	return err
}

// mayBeWrong reports whether a build that has not passed has run the state. A pending one that is still closed is as
// the old build has left it, and its copy has the saved checksum too.
func (r *replica) mayBeWrong() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	checks := r.state.Checks
	return checks.Standing == verdict.Contradicted || checks.MayBeSpoiled() ||
		(checks.Standing == verdict.Pending && r.instance != nil)
}

// sendSnapshot serves a requestSnapshot with a peerResponse and the archive, or returns why it has sent nothing.
func (m *Manager) sendSnapshot(
	ctx context.Context, stream *netutil.JSONStream, node string, r *replica, request peerRequest,
) error {
	switch {
	case r == nil:
		return errNoReplica
	case !r.log.continuesState(): // Its applier may be waiting for a snapshot of the receiver.
		return errNoFittingState
	case r.mayBeWrong():
		return errors.New("its state may be wrong, so only a repair may choose it")
	case r.durableState().Version() < request.Version:
		return errors.New("it has not migrated either")
	}
	release, err := m.sends.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	mustOpen := request.Undeclared && r.machine.isDeclared()
	export, err := r.takeExport(ctx, exportRequest{
		minIndex: request.Index, isExact: mustOpen, allowsInPlace: !mustOpen,
	})
	if err != nil {
		return err
	}
	defer export.Close()
	if err = stream.Send(peerResponse{}); err == nil {
		err = m.server.SendPaced(stream.Rest(), node, export.Reader())
	}
	if err != nil && ctx.Err() == nil {
		m.logger.Warn("sending the snapshot of a state machine failed", r.logAttrs("node", node, "error", err)...)
	}
	return nil
}
