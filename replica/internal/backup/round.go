package backup

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Rounds
//
// A round reads one page from the log of each partition, 16 at a time. Suppose that a node hangs while it is the
// primary of 300 among 1,024 partitions. Waiting 1.5 s for each of those would take the whole round, and leave little
// for the others. After the first timeout, the round therefore postpones the partitions of that node until it has read
// all others.
//
// A round may also end early because it has enough bytes. The order of the partitions is random, so that no partition
// is the last one in every round.

const (
	concurrentPages = 16
	// pageTimeout is how long a round waits for one partition. It covers a quick failover.
	pageTimeout = 1500 * time.Millisecond
	// roundBytes is the encoded size from which a round asks no further partition. The pages in flight fill the rest
	// of the response.
	roundBytes = maxChangesBytes / 2

	gapShortLogs = "no replica's log reaches back that far"
)

// arrivedPage is a page without its Age.
type arrivedPage struct {
	tablebackup.Page
	// arrived is when the primary's response with Page.Clock arrived.
	arrived time.Time
	// version is the highest topology version of the replicas that have responded.
	version uint64
}

// roundResult is what a round has read.
type roundResult struct {
	// pages has no particular order.
	pages []arrivedPage
	// version is the highest one of the pages.
	version uint64
	// isFull means that an immediate request would get further pages.
	isFull bool
}

// round is the state of readRound.
type round struct {
	router    *router.Router
	positions []tablebackup.Position

	// mu guards the rest.
	mu     sync.Mutex
	result roundResult
	bytes  int
	// silent has the nodes that were the primary of a partition which has not responded.
	silent map[string]bool
}

// readRound reads the page after each position. It omits the partitions that do not respond in time.
func readRound(ctx context.Context, r *router.Router, positions []tablebackup.Position) roundResult {
	state := round{router: r, positions: positions, silent: make(map[string]bool)}
	order := rand.Perm(len(positions)) //#nosec G404 -- it only has to be fair
	postponed := state.readAll(ctx, order, true)
	state.readAll(ctx, postponed, false)
	return state.result
}

// readAll reads partitions until the round is full or ctx is done. It returns those that it has postponed.
func (r *round) readAll(ctx context.Context, partitions []int, mayPostpone bool) (postponed []int) {
	var reads errgroup.Group
	reads.SetLimit(concurrentPages)
	for _, partition := range partitions {
		reads.Go(func() error {
			primary := r.primaryOf(ctx, partition)
			r.mu.Lock()
			isFull, isPostponed := r.bytes >= roundBytes, mayPostpone && r.silent[primary]
			r.result.isFull = isFull
			if isPostponed {
				postponed = append(postponed, partition)
			}
			r.mu.Unlock()
			if primary != "" && !isFull && !isPostponed {
				r.read(ctx, partition, primary)
			}
			return nil
		})
	}
	_ = reads.Wait() // No read returns an error.
	return postponed
}

// primaryOf returns the primary of a partition. It returns "" if there is none, or if ctx is done.
func (r *round) primaryOf(ctx context.Context, partition int) string {
	routes, err := r.router.Routes(ctx)
	if err != nil || ctx.Err() != nil {
		return ""
	}
	primary, _ := routes.Primary(partition)
	return primary
}

// read adds the page of a partition to the result, or notes that its primary is silent.
func (r *round) read(ctx context.Context, partition int, primary string) {
	shard := router.Shard{Partition: partition, Count: len(r.positions)}
	page, err := readPage(ctx, r.router, shard, replog.Position(r.positions[partition]))
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.silent[primary] = true
		return
	}
	r.result.pages = append(r.result.pages, page)
	r.result.version = max(r.result.version, page.version)
	r.bytes += page.encodedBytes()
}

// readPage returns the page after a position. It takes the entries from another replica if the primary lacks them.
func readPage(ctx context.Context, r *router.Router, shard router.Shard, after replog.Position) (arrivedPage, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	request := protocol.Request{Op: protocol.OpReadLog, After: after}
	var response protocol.Response
	if err := r.SendToShard(ctx, shard, &request, &response); err != nil {
		return arrivedPage{}, err
	}
	page := arrivedPage{
		Page:    tablebackup.Page{Partition: shard.Partition, Clock: response.Clock},
		arrived: time.Now(), version: response.TopologyVersion,
	}
	if response.Status == protocol.StatusCompacted {
		// The other replica stops where the primary's log has ended, so all its entries precede the primary's clock.
		request.Through = response.Position
		var err error
		if response, err = readFromReplicas(ctx, r, shard, &request); err != nil {
			return arrivedPage{}, err
		}
		page.version = max(page.version, response.TopologyVersion)
		response.More = response.Message == ""
	}
	page.Through, page.More = tablebackup.Position(response.Position), response.More
	page.Gap, page.Entries, page.StartsEpoch = response.Message, response.Result, response.ReadIndex != 0
	return page, tableerr.FromResponse(&response)
}

// readFromReplicas returns the response of the first in-sync replica that has the entries, or a gap if none has.
//
// If a replica does not respond, or is behind, it returns an error instead of a gap. A later round asks again, and by
// then the replica has caught up or has left the in-sync set.
func readFromReplicas(
	ctx context.Context, r *router.Router, shard router.Shard, request *protocol.Request,
) (protocol.Response, error) {
	routes, err := r.Routes(ctx)
	if err != nil {
		return protocol.Response{}, err
	}
	var failures error
	for _, node := range routes.InSync(shard.Partition) { // The primary may have changed, so it is no exception.
		var response protocol.Response
		switch err := r.SendToReplica(ctx, routes, node, shard, request, &response); {
		case err != nil:
			failures = errors.Join(failures, err)
		case response.Status == protocol.StatusOK:
			return response, nil
		case response.Status != protocol.StatusCompacted:
			failures = errors.Join(failures, tableerr.FromResponse(&response))
		}
	}
	return protocol.Response{Position: request.Through, Message: gapShortLogs}, failures
}
