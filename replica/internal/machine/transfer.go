package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/jsonstream"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// Snapshots
//
// Suppose that node-4 gets a replica whose log starts after command 700:
//
//  1. It asks an in-sync follower for a state that has at least that command. The primary comes last among those,
//     because callers wait for it.
//  2. The source calls Snapshot between two commands, and saves it into a temporary directory while it continues.
//  3. It sends the directory as an archive. Node-4 writes it to disk piece by piece, and checks each file's checksum.
//  4. Node-4 makes it the current state, and replays the log from there.
//
// The primary keeps the log for node-4 in the meantime; see package progress. A source whose machine is closed sends
// its directory as it is, because the application can open that just as well.

// exportTimeout is how long a request for a snapshot waits for the source's applier to take it.
const exportTimeout = 2 * time.Second

// exportRequest asks an applier for a snapshot. It sends exactly one reply, unless ctx is done first.
type exportRequest struct {
	ctx context.Context
	// minIndex is a command that the snapshot must have.
	minIndex uint64
	// isExact asks for a header whose Index is the last command in the snapshot.
	isExact bool
	// allowsInPlace means that the requester only reads the files, so it may get those of the state itself.
	allowsInPlace bool
	reply         chan savedSnapshot
}

// send replies, and reports false if the requester has gone.
func (r exportRequest) send(saved savedSnapshot) bool {
	select {
	case r.reply <- saved:
		return true
	case <-r.ctx.Done():
		return false
	}
}

// Export is a snapshot of one replica. The caller must call Close once.
type Export struct {
	*statedir.Archive
	// Close releases the directory.
	Close func()
	path  string
}

// takeExport returns a snapshot of a replica whose state fits the partition's current log.
func (r *replica) takeExport(ctx context.Context, request exportRequest) (*Export, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	request.ctx, request.reply = ctx, make(chan savedSnapshot)
	select {
	case r.errands <- func(a *applier) error { return a.export(request) }:
	case <-time.After(exportTimeout):
		return nil, notReadyError{errors.New("its machine is busy")}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case saved := <-request.reply:
		release := func() { r.removeTemp(saved.path) }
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

// export serves a request. It returns an error only if the instance has failed or was closed.
func (a *applier) export(request exportRequest) error {
	reply := func(saved savedSnapshot) {
		if saved.err == nil && request.isExact {
			saved.err = a.makeExact(&saved)
		}
		if !request.send(saved) {
			a.removeTemp(saved.path)
		}
	}
	if err := a.checkExport(request.minIndex); err != nil {
		reply(savedSnapshot{err: notReadyError{err}})
		return nil
	}
	if err := a.checkRoomForExport(); err != nil {
		if request.allowsInPlace && a.mayExportInPlace() {
			return a.exportInPlace(request)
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
	if saved.header.Files == nil {
		saved.header.Files, saved.err = statedir.Scan(a.dir.StatePath())
	}
	if saved.err == nil {
		saved.path, saved.err = a.copyState(a.dir.StatePath(), saved.header)
	}
	detach(func() { reply(saved) })
	return nil
}

var errNoFittingState = errors.New("it has no state that fits the log")

func (r *replica) fitsLog() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.fits
}

// checkExport returns an error unless the state is one that another replica may continue from.
func (a *applier) checkExport(minIndex uint64) error {
	if !a.fitsLog() || a.dir == nil || a.dir.Manifest() == nil {
		return errNoFittingState
	}
	state := a.dir.Manifest().State
	if a.open != nil {
		state.Index = a.last
	}
	p, err := a.readPage(state, state.Index, state.Index, 0)
	switch {
	case err != nil:
		return err
	case p.fit != fitContinues || !p.IsCurrent:
		return errors.New("its log is not current")
	case state.Partitions < p.layout.Partitions:
		// The parent could otherwise move away before any node has derived the child.
		return errors.New("it has not finished a split")
	case state.Index < minIndex:
		return fmt.Errorf("it has not reached command %d", minIndex)
	}
	return nil
}

// makeExact opens a snapshot to find its last command. It may be called concurrently with the applier.
func (a *applier) makeExact(saved *savedSnapshot) (err error) {
	if !a.machine.isDeclared() {
		return a.requireWholeLog(saved.header.Index)
	}
	if saved.header.Index, err = a.tryOpen(saved.path, &saved.header); err != nil || saved.header.Files != nil {
		return err
	}
	saved.header.Files, err = statedir.Scan(saved.path)
	return err
}

// sendSnapshot serves a requestSnapshot. It first sends a peerResponse, and then the archive.
func (m *Manager) sendSnapshot(ctx context.Context, stream *jsonstream.Stream, node string, request peerRequest) {
	r := m.replica(request.Storage, request.Partition)
	if r == nil || r.machine.record.Created != request.Created {
		_ = stream.Send(peerResponse{Error: "it has no replica"}) // The receiver reports its own error.
		return
	}
	if !r.fitsLog() { // Its applier may be waiting for a snapshot of the receiver.
		_ = stream.Send(peerResponse{Error: errNoFittingState.Error()}) // As above.
		return
	}
	if r.version() < request.Version {
		_ = stream.Send(peerResponse{Error: "it has not migrated either"}) // As above.
		return
	}
	select {
	case m.sends <- struct{}{}:
		defer m.sends.releaser()()
	case <-ctx.Done():
		return
	}
	mustOpen := request.Undeclared && r.machine.isDeclared()
	export, err := r.takeExport(ctx, exportRequest{
		minIndex: request.Index, isExact: mustOpen, allowsInPlace: !mustOpen,
	})
	if err != nil {
		_ = stream.Send(peerResponse{Error: err.Error()}) // As above.
		return
	}
	defer export.Close()
	if err = stream.Send(peerResponse{}); err == nil {
		err = m.server.SendPaced(stream.Rest(), node, export.Reader())
	}
	if err != nil && ctx.Err() == nil {
		m.logger.Warn("sending the snapshot of a state machine failed", r.logAttrs("node", node, "error", err)...)
	}
}

// sources returns the other running replicas of a partition, from the best source of a snapshot to the worst.
func sources(t *topology.Topology, partition int, self string) []string {
	p := t.Partitions[partition]
	rank := func(r topology.Replica) int {
		switch {
		case !r.Intact():
			return 2
		case r.Node == p.Primary:
			return 1
		}
		return 0
	}
	var nodes []string
	byRank := func(a, b topology.Replica) int { return cmp.Compare(rank(a), rank(b)) }
	for _, r := range slices.SortedStableFunc(slices.Values(p.Replicas), byRank) {
		if r.Node != self && t.Active(r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// copyFromPeer replaces the state by the snapshot of any replica that has reached a command. No instance may be open.
func (a *applier) copyFromPeer(minIndex uint64) error {
	epoch := a.manager.host.Topology().Partitions[a.partition].Epoch
	return a.askSources("", func(node string) error {
		err := a.copyFrom(node, minIndex)
		if err == nil {
			a.noteCopy(node, epoch)
			if a.faults >= faultsBeforeCopy && a.failedCommand != 0 && a.checkBan(a.failedCommand) == nil {
				a.update(func() { a.bypassedAt = time.Now() })
			}
		}
		return err
	})
}

// askSources calls copyFrom for the node source. If that is "", it tries all sources until one succeeds.
func (r *replica) askSources(source string, copyFrom func(node string) error) error {
	if source != "" {
		return copyFrom(source)
	}
	problems := "no other replica has a usable state"
	t := r.manager.host.Topology()
	var trusted, differing []string
	for _, node := range sources(t, r.partition, r.manager.host.ID()) {
		if t.Node(node).HasMachineProblem(r.machine.record.Name, topology.ProblemMachineDiffers) {
			differing = append(differing, node)
		} else {
			trusted = append(trusted, node)
		}
	}
	for _, node := range slices.Concat(trusted, differing) {
		err := copyFrom(node)
		if err == nil {
			return nil
		}
		problems += fmt.Sprintf("; node %s: %v", node, err)
	}
	return errors.New(problems)
}

// noteCopy records that the state is now a snapshot which a node has sent in an epoch.
func (a *applier) noteCopy(node string, epoch uint64) {
	a.needsCopy = false
	a.ahead.copiedIn = epoch
	a.copies.Add(1)
	a.update(func() { a.copyProblem, a.failedCopies, a.copyAttempts, a.log.fits = "", 0, 0, false })
	wakeup.Signal(a.manager.untidy)
	a.manager.logger.Info("copied a state machine",
		a.logAttrs("from", node, "bytes", a.copied.Load(), "command", a.dir.Manifest().Index)...)
}

// fetch receives the snapshot of a node into a temporary directory. The caller owns that even after an error.
func (a *applier) fetch(
	ctx context.Context, node string, minIndex uint64,
) (temp string, header statedir.Header, err error) {
	stream, err := a.manager.request(ctx, node, peerRequest{
		Kind: requestSnapshot, Storage: a.machine.storage, Created: a.machine.record.Created,
		Partition: a.partition, Index: minIndex, Version: a.neededVersion, Undeclared: !a.machine.isDeclared(),
	})
	if err != nil {
		return "", header, err
	}
	defer stream.Close()
	if err := a.awaitOffer(stream); err != nil {
		return "", header, err
	}
	a.update(func() { a.failedCopies = 0 })
	err = server.ReceivePaced(stream.Rest(), func(r io.Reader) (err error) {
		temp, header, err = a.extract(r)
		return err
	})
	return temp, header, err
}

func (a *applier) copyFrom(node string, minIndex uint64) error {
	temp, header, err := a.fetch(a.ctx, node, minIndex)
	defer a.removeTemp(temp)
	if err != nil {
		return err
	}
	if a.dir.Manifest() != nil && a.machine.isDeclared() {
		// The old state goes only for one that is known to open.
		defer a.endStep()
		err := a.call("open", func() error {
			_, err := a.tryOpen(temp, &header)
			return err
		})
		if err := cmp.Or(err, statedir.Sync(temp)); err != nil {
			return err
		}
	}
	if err := a.keepIfLastCopy(); err != nil {
		return err
	}
	return a.commitState(temp, header)
}

// awaitOffer waits until a source has saved its snapshot. A save function may hang, so the replica gives up at some
// point. It may also just be slow, so the next source gets twice the time.
func (a *applier) awaitOffer(stream *jsonstream.Stream) error {
	timeout := a.machine.slowStepTimeout() + a.extraOfferTimeout
	timer := time.AfterFunc(timeout, stream.Close)
	var response peerResponse
	err := stream.Receive(&response)
	if !timer.Stop() {
		a.extraOfferTimeout += timeout
		return fmt.Errorf("it has not saved a snapshot within %v", timeout)
	}
	if err == nil && response.Error != "" {
		return errors.New(response.Error)
	}
	return err
}

// extract writes an archive durably into a temporary directory. The caller owns that even after an error.
func (a *applier) extract(r io.Reader) (temp string, header statedir.Header, err error) {
	if header, err = statedir.ReadHeader(r); err != nil {
		return "", header, err
	}
	a.copied.Store(0)
	a.copyTotal.Store(header.Bytes())
	a.copyStart.Store(new(time.Now()))
	defer a.copyStart.Store(nil)
	if err := a.checkRoom(a.machine.installedBytes(header.Bytes())); err != nil {
		return "", header, err
	}
	if temp, err = a.newTemp(); err != nil {
		return "", header, err
	}
	if err := statedir.Extract(countingReader{Reader: r, count: &a.copied}, header.Files, temp); err != nil {
		return temp, header, err
	}
	return temp, header, statedir.Sync(temp)
}

// countingReader adds the bytes that it reads to count.
type countingReader struct {
	io.Reader
	count *atomic.Int64
}

// Read implements io.Reader.
func (r countingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.count.Add(int64(n))
	return n, err
}
