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

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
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

// copier fetches the snapshots of other replicas. Its methods may be called concurrently.
type copier struct {
	replica *replica
	// installed counts the snapshots that have replaced the state.
	installed atomic.Int64
	// isReplacing pauses the checkpoints during replace, so that the log still continues the snapshot that arrives.
	isReplacing atomic.Bool
	// extraOfferTimeout is how much longer than usual the replica waits for a source to save a snapshot.
	extraOfferTimeout atomic.Int64
	// replica.mu guards failures.
	failures copyFailures
}

// copyFailures describes the rounds of requests that have failed since the last copy.
type copyFailures struct {
	rounds uint64
	// unoffered counts the last rounds in a row in which no replica has offered a snapshot.
	unoffered int
	// problem is why the last round has failed.
	problem string
}

// copyRequest says which snapshot a replica needs. Without a source, that of any node will do.
type copyRequest struct {
	source     string
	minIndex   uint64
	minVersion int
}

// fetchedSnapshot is a durable temporary directory with the snapshot that a node has sent in an epoch.
type fetchedSnapshot struct {
	path   string
	header statedir.Header
	node   string
	epoch  uint64
}

// fetch passes the snapshot of one source after another to use, until that succeeds.
func (c *copier) fetch(ctx context.Context, wanted copyRequest, use func(*fetchedSnapshot) error) error {
	if wanted.source != "" {
		return c.fetchFrom(ctx, wanted.source, wanted, use)
	}
	r := c.replica
	t := r.manager.host.Topology()
	var trusted, differing []string
	for _, node := range sources(t, r.partition, r.manager.host.ID()) {
		if t.Node(node).HasMachineProblem(r.machine.record.Name, topology.ProblemMachineDiffers) {
			differing = append(differing, node)
		} else {
			trusted = append(trusted, node)
		}
	}
	problems := "no other replica has a usable state"
	for _, node := range slices.Concat(trusted, differing) {
		err := c.fetchFrom(ctx, node, wanted, use)
		if err == nil {
			return nil
		}
		problems += fmt.Sprintf("; node %s: %v", node, err)
	}
	return errors.New(problems)
}

func (c *copier) fetchFrom(
	ctx context.Context, node string, wanted copyRequest, use func(*fetchedSnapshot) error,
) error {
	r := c.replica
	fetched := fetchedSnapshot{node: node, epoch: r.manager.host.Topology().Partitions[r.partition].Epoch}
	request := newRequest(requestSnapshot, r.machine.record, r.partition, wanted.minIndex)
	request.Version, request.Undeclared = wanted.minVersion, !r.machine.isDeclared()
	stream, err := r.manager.request(ctx, node, request)
	if err != nil {
		return err
	}
	if err = c.awaitOffer(stream); err == nil {
		r.update(func() { c.failures.unoffered = 0 })
		err = r.manager.server.ReceivePaced(stream.Rest(), func(archive io.Reader) (err error) {
			fetched.path, fetched.header, err = r.temps.extract(archive)
			return err
		})
	}
	stream.Close()
	defer r.temps.remove(fetched.path)
	if err != nil {
		return err
	}
	return use(&fetched)
}

// awaitOffer waits until a source has saved its snapshot. A save function may hang, so the replica gives up at some
// point. It may also just be slow, so the next source gets twice the time.
func (c *copier) awaitOffer(stream *netutil.JSONStream) error {
	timeout := c.replica.machine.slowStepTimeout() + time.Duration(c.extraOfferTimeout.Load())
	timer := time.AfterFunc(timeout, stream.Close)
	var response peerResponse
	err := stream.Receive(&response)
	if !timer.Stop() {
		c.extraOfferTimeout.Add(int64(timeout))
		return fmt.Errorf("it has not saved a snapshot within %v", timeout)
	}
	if err == nil && response.Error != "" {
		return errors.New(response.Error)
	}
	return err
}

// copyFromPeer replaces the state by the snapshot of any replica that has reached a command. No instance may be open.
func (a *applier) copyFromPeer(minIndex uint64) error {
	wanted := copyRequest{minIndex: minIndex, minVersion: a.neededVersion}
	err := a.copier.fetch(a.ctx, wanted, func(fetched *fetchedSnapshot) error {
		if a.hasState() && a.machine.isDeclared() { // The old state goes only for one that is known to open.
			defer a.endStep()
			err := a.call("open", func() error { return a.temps.verify(fetched.path, &fetched.header) })
			if err != nil {
				return err
			}
		}
		return a.install(fetched)
	})
	if err == nil && a.faults >= faultsBeforeCopy && a.failedCommand != 0 && a.skips.checkBan(a.failedCommand) == nil {
		a.update(func() { a.bypassedAt = time.Now() })
	}
	return err
}

// install makes another replica's snapshot the state. No instance may be open.
func (a *applier) install(fetched *fetchedSnapshot) error {
	if err := a.keepIfLastCopy(fetched.header.Checks); err != nil {
		return err
	}
	if own := a.durableState().Checks; a.hasState() && a.machine.Checksums {
		fetched.header.Checks = fetched.header.Checks.Replacing(own)
	}
	if err := a.commitState(fetched.path, fetched.header); err != nil {
		return err
	}
	a.needsCopy, a.ahead.copiedIn = false, fetched.epoch
	a.savedChecksumErr, a.hasPassedAlone = nil, false
	a.copier.installed.Add(1)
	a.update(func() { a.copier.failures, a.log.fits = copyFailures{}, false })
	wakeup.Signal(a.manager.untidy)
	a.manager.logger.Info("copied a state machine",
		a.logAttrs("from", fetched.node, "bytes", a.temps.extracted.Load(), "command", fetched.header.Index)...)
	return nil
}

// replace replaces the state by a snapshot of the node source, or of any other replica if that is "". The replica keeps
// serving until the snapshot has arrived and has opened, so a failure changes nothing. Any goroutine but the applier
// may call it. beforeSwap, unless it is nil, runs when the old state has been closed, and may set that aside.
func (c *copier) replace(ctx context.Context, source string, beforeSwap errand) error {
	r := c.replica
	if !c.isReplacing.CompareAndSwap(false, true) {
		return fmt.Errorf("the %v is already being replaced: wait for that", r)
	}
	defer wakeup.Signal(r.wake)
	defer c.isReplacing.Store(false)
	ctx, cancel := withEndOf(ctx, r.ctx)
	defer cancel()

	var own statedir.State // An errand reads it, so that no checkpoint with Sync is in progress.
	err := r.runErrand(ctx, func(a *applier) error { own = a.durableState(); return nil })
	if own.Partitions == 0 {
		return cmp.Or(err, fmt.Errorf("the %v has no state yet: wait for its copy", r))
	}
	wakeup.Sleep(ctx, progressInterval) // A follower learns of the last commit a moment later.
	return c.fetch(ctx, copyRequest{source: source, minIndex: own.Index}, func(fetched *fetchedSnapshot) error {
		if checks := fetched.header.Checks; source == "" && (checks.Differs() || !checks.Standing.Serves()) {
			return errors.New("its state may be wrong, so only an operator may choose it")
		}
		if r.machine.isDeclared() {
			if err := r.temps.verify(fetched.path, &fetched.header); err != nil {
				return err
			}
		}
		r.update(func() {
			if r.saver.failure != nil {
				r.saver.failure.succeedsElsewhere = true
			}
		})
		// Close waits for the save functions, and commands would wait for Close.
		if !poll(ctx, func() bool { return r.saver.running.Load() == 0 }) {
			return ctx.Err()
		}
		return c.swap(ctx, fetched, beforeSwap)
	})
}

// swap makes the applier continue from a snapshot that is known to open.
func (c *copier) swap(ctx context.Context, fetched *fetchedSnapshot, beforeSwap errand) error {
	swapErr := errors.New("the local state has passed the snapshot in the meantime: try again")
	err := c.replica.runErrand(ctx, func(a *applier) error {
		own := a.dir.Manifest()
		if own == nil || own.Index > fetched.header.Index || own.Partitions != fetched.header.Partitions {
			return nil
		}
		a.close()
		a.hasFit = false
		if beforeSwap != nil {
			if swapErr = beforeSwap(a); swapErr != nil {
				return swapErr
			}
		}
		swapErr = a.install(fetched)
		return cmp.Or(swapErr, errReopen)
	})
	return cmp.Or(err, swapErr)
}
