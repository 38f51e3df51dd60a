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
type follower struct {
	reconciler *reconciler
	term       *primaryTerm
	keys       protocol.Range
	// The changes up to position, and those up to revision, are queued or left to the listing.
	position replog.Position
	revision uint64
}

// follow queues all keys that a table has in the term's partition, and those that change, until the term ends.
func (r *reconciler) follow(term *primaryTerm, table string) {
	f := &follower{reconciler: r, term: term, keys: protocol.Range{Table: table, KeysOnly: true}}
	lastOldRevision, err := f.start()
	if err != nil {
		return
	}
	var listing sync.WaitGroup
	defer listing.Wait()
	listing.Go(func() { f.scan(reasonListed, 0, lastOldRevision) })

	for r.waitForRoom(term.ctx, reasonChanged) {
		response, err := f.read(protocol.Request{Op: protocol.OpChanges, Range: f.keys, After: f.position})
		switch {
		case err == nil:
			f.queueChanges(&response)
		case errors.Is(err, tableerr.ErrCompacted):
			r.requeueParked(term) // A scan does not show that a parked key was deleted.
			f.position, f.revision = f.scan(reasonChanged, f.revision, math.MaxUint64)
		}
	}
}

// start finds the first position, and returns the last revision that the listing must cover. It fails only if the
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
	f.reconciler.enqueue(f.term, reasonChanged, response.Records)
	f.position = response.Position
	if !response.More {
		f.revision = response.Revision
	} else if n := len(response.Records); n > 0 {
		f.revision = response.Records[n-1].Revision
	}
}

// scan queues the keys with a revision in (after, through]. It returns the position and the revision of its first
// page. It returns early only if the term ends.
func (f *follower) scan(reason callReason, after, through uint64) (position replog.Position, revision uint64) {
	isExcluded := func(record protocol.Record) bool { return record.Revision <= after || record.Revision > through }
	request := protocol.Request{Op: protocol.OpScan, Range: f.keys}
	for more := true; more && f.reconciler.waitForRoom(f.term.ctx, reason); {
		page, err := f.read(request)
		if err != nil {
			break
		}
		if request.Range.Start == "" {
			position = page.Position
			revision = page.Revision
		}
		more = page.More
		if more {
			request.Range.Start = page.NextStart()
		}
		f.reconciler.enqueue(f.term, reason, slices.DeleteFunc(page.Records, isExcluded))
	}
	return position, revision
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
