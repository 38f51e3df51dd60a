package reconcile

import (
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// follower queues the keys that one table has in the partition of a term.
//
// Revisions grow along the log, so one revision divides the work. A listing queues the keys up to that revision.
// Concurrently, the follower reads all later changes from the log. Neither waits for the other.
//
// If the log no longer has the follower's position, the follower skips to a recent one. A concurrent rescan queues
// the keys of the skipped revisions. A key that changes again leaves that range, so the log or a later rescan has it.
type follower struct {
	reconciler *reconciler
	term       *primaryTerm
	keys       protocol.Range
	// The changes up to position, and those up to revision, are queued or left to the listing or a rescan.
	position replog.Position
	revision uint64
	// restoredAt is the topology.Table.RestoredAt of the keys that the follower has queued.
	restoredAt uint64
	// skipped has the revisions that wait for a rescan. Its capacity is 1, and only requestRescan sends to it.
	skipped chan revisionRange
}

// revisionRange is the interval (after, through].
type revisionRange struct{ after, through uint64 }

// union returns the least interval that covers both.
func (r revisionRange) union(other revisionRange) revisionRange {
	return revisionRange{after: min(r.after, other.after), through: max(r.through, other.through)}
}

func (r revisionRange) excludes(record protocol.Record) bool {
	return record.Revision <= r.after || record.Revision > r.through
}

// follow queues all keys that a table has in the term's partition, and those that change, until the term ends.
func (r *reconciler) follow(term *primaryTerm, table string) {
	f := &follower{
		reconciler: r, term: term, keys: protocol.Range{Table: table, KeysOnly: true},
		skipped: make(chan revisionRange, 1), restoredAt: r.restoredAt(),
	}
	lastOldRevision, err := f.start()
	if err != nil {
		return
	}
	var scans sync.WaitGroup
	defer scans.Wait()
	scans.Go(func() { f.scan(reasonListed, revisionRange{through: lastOldRevision}) })
	scans.Go(f.runRescans)

	for r.waitForRoom(term.ctx, reasonChanged) {
		response, err := f.read(protocol.Request{Op: protocol.OpChanges, Range: f.keys, After: f.position})
		switch {
		case err == nil:
			f.queueChanges(&response)
		case errors.Is(err, tableerr.ErrCompacted):
			f.skipAhead()
		}
	}
}

// skipAhead moves to a recent position, and leaves the changes before it to a rescan.
func (f *follower) skipAhead() {
	after := f.revision
	through, err := f.start()
	if err != nil {
		return
	}
	f.reconciler.requeueParked(f.term) // A scan does not show that a parked key was deleted.
	if restoredAt := f.reconciler.restoredAt(); restoredAt != f.restoredAt {
		// A restore has replaced all keys without a change in the log, and revisions do not tell which are new.
		f.restoredAt = restoredAt
		after, through = 0, math.MaxUint64
	}
	f.requestRescan(revisionRange{after: after, through: through})
}

// restoredAt returns the current topology.Table.RestoredAt of the reconciled table.
func (r *reconciler) restoredAt() uint64 {
	if table := r.runner.host.Topology().Table(r.table); table != nil {
		return table.RestoredAt
	}
	return 0
}

// requestRescan never blocks, because it merges the revisions with those that still wait. The keys that changed
// between the two ranges may then get a second call.
func (f *follower) requestRescan(revisions revisionRange) {
	select {
	case waiting := <-f.skipped:
		revisions = revisions.union(waiting)
	default:
	}
	f.skipped <- revisions
}

// runRescans runs one rescan at a time until the term ends. A rescan finds changes, so it must not wait for the
// listing.
func (f *follower) runRescans() {
	for {
		select {
		case revisions := <-f.skipped:
			f.scan(reasonChanged, revisions)
		case <-f.term.ctx.Done():
			return
		}
	}
}

// start finds a recent position, and returns the last revision that a scan must cover. It fails only if the
// term ends. It starts a little before the end of the log, because the writes that have waited for a failover
// can arrive before the term starts.
func (f *follower) start() (lastOldRevision uint64, _ error) {
	f.position = protocol.RecentPosition()
	for {
		request := protocol.Request{Op: protocol.OpChanges, Range: f.keys, After: f.position, NoWait: true}
		response, err := f.read(request)
		if errors.Is(err, tableerr.ErrCompacted) {
			f.position = protocol.RecentPosition()
			continue
		}
		if err != nil {
			return 0, err
		}
		f.queueChanges(&response)
		if len(response.Records) > 0 {
			return response.Records[0].Revision - 1, nil
		}
		if !response.More {
			return response.Revision, nil
		}
	}
}

func (f *follower) queueChanges(response *protocol.Response) {
	f.queue(reasonChanged, response.Records)
	f.position = response.Position
	if !response.More {
		f.revision = response.Revision
	} else if n := len(response.Records); n > 0 {
		f.revision = response.Records[n-1].Revision
	}
}

// scan queues the keys with a revision in a range. It returns early only if the term ends.
func (f *follower) scan(reason callReason, revisions revisionRange) {
	request := protocol.Request{Op: protocol.OpScan, Range: f.keys}
	for more := true; more && f.reconciler.waitForRoom(f.term.ctx, reason); {
		page, err := f.read(request)
		if err != nil {
			return
		}
		more = page.More
		request.Range.Start = request.Range.NextStart(&page)
		f.queue(reason, slices.DeleteFunc(page.Records, revisions.excludes))
	}
}

// read repeats a request until it succeeds. The error is ErrCompacted, or ErrFenced if the term has ended.
func (f *follower) read(request protocol.Request) (protocol.Response, error) {
	damagedReads := 0
	for {
		response, err := f.reconciler.send(f.term, &request)
		if err == nil || errors.Is(err, tableerr.ErrCompacted) {
			return response, err
		}
		delay := minRetryDelay
		if errors.Is(err, tableerr.ErrDamaged) {
			damagedReads++
			delay = wakeup.Backoff(damagedReads, minRetryDelay, maxRetryDelay)
			if damagedReads == 1 {
				f.reconciler.logger.Warn("listing the keys for Reconcile waits for a repair", "error", err)
			}
		}
		if !wakeup.Sleep(f.term.ctx, delay) {
			return protocol.Response{}, tableerr.ErrFenced
		}
	}
}
