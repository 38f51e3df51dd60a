package backup

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Rounds
//
// A round reads one page from the log of each partition. It sends one OpReadLogs to each node, all at the same time,
// so it takes one round trip with any number of partitions. That request has the reader's position in each replica of
// the node, which keeps what the reader lacks. It asks for pages only where the node is the primary; see round_plan.go.
//
// Suppose that node-2 crashes while it is the primary of 300 partitions. The round asks again for those, and after the
// failover it sends one further request to each new primary. If node-2 hangs instead, the round gives up on it after
// pageTimeout, and has the pages of all other nodes.
//
// In two cases the round asks for single partitions: if a node runs release 0.1.0, which lacks OpReadLogs, and if the
// log of a primary does not reach back far enough.

const (
	// pageTimeout is how long a round waits for one node or one page. It covers a quick failover.
	pageTimeout = 1500 * time.Millisecond
	// The pause before a round asks again grows from minRoundRetryDelay to maxRoundRetryDelay. New routes end it.
	minRoundRetryDelay = 4 * time.Millisecond
	maxRoundRetryDelay = 200 * time.Millisecond
	// concurrentPages limits the requests for single partitions of one primary.
	concurrentPages = 32
	// roundBytes is the encoded size from which a round asks for no further single partition. The pages in flight fill
	// the rest of the response.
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
	// singleBytes is the encoded size of the pages that were requested singly.
	singleBytes atomic.Int64

	// mu guards the rest.
	mu       sync.Mutex
	result   roundResult
	outcomes map[string]nodeOutcome
}

// readerOf returns the protocol.Logs.Reader of a request.
func readerOf(request tablebackup.ChangesRequest) uint64 {
	if request.Reader == "" {
		return 0
	}
	return max(xxhash.Sum64String(request.Reader), 1)
}

// readRound reads the page after each position. It omits the partitions that do not respond in time.
func (m *Manager) readRound(
	ctx context.Context, t *topology.Topology, reader uint64, positions []tablebackup.Position,
) roundResult {
	r := &round{router: m.router, positions: positions, outcomes: make(map[string]nodeOutcome)}
	var last map[string]nodeOutcome
	if stored := m.lastRound.Load(); stored != nil {
		last = *stored
	}
	var running sync.WaitGroup
	for _, visit := range planRound(t, reader, positions, last) {
		if len(visit.wanted) > 0 {
			running.Go(func() { r.visit(ctx, visit) })
			continue
		}
		m.router.Tasks().Go(func() { // The round needs no response from a node that has only followers.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pageTimeout)
			defer cancel()
			_, _, _ = r.send(ctx, router.RoutesOf(t), visit) // The next round repeats the positions.
		})
	}
	running.Wait()
	m.lastRound.Store(&r.outcomes)
	return r.result
}

// visit reads the wanted partitions of one node, even if their primaries change.
func (r *round) visit(ctx context.Context, first nodeVisit) {
	attemptsCtx, cancel := context.WithTimeout(ctx, first.timeout)
	defer cancel()
	outcome := nodeCaughtUp
	var singles []int
	visits := []nodeVisit{first}
	for failures := 1; ; failures++ {
		routes, err := r.router.Routes(attemptsCtx)
		if err != nil || routes.PartitionCount() != len(r.positions) {
			return
		}
		results := make([]attemptResult, len(visits))
		var attempts sync.WaitGroup
		for i, visit := range visits {
			attempts.Go(func() { results[i] = r.attempt(attemptsCtx, routes, visit) })
		}
		attempts.Wait()
		var failed []int
		for _, result := range results {
			failed, singles = append(failed, result.failed...), append(singles, result.singles...)
			if result.hasMore {
				outcome = nodeBacklogged
			}
		}
		if len(failed) == 0 {
			break
		}
		r.router.Pause(attemptsCtx, routes, wakeup.Backoff(failures, minRoundRetryDelay, maxRoundRetryDelay))
		if attemptsCtx.Err() != nil || r.router.Tasks().Err() != nil {
			outcome = max(outcome, nodeSilent)
			break
		}
		if outcome == nodeBacklogged { // The next round follows immediately, and asks for the rest.
			break
		}
		slices.Sort(failed)
		visits = planRetry(r.router.Cluster().Routes(), failed, r.positions, first.logs.MaxBytes)
	}
	r.readSingly(ctx, singles)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outcomes[first.node] = outcome
	r.result.isFull = r.result.isFull || outcome == nodeBacklogged
}

// attemptResult is what remains to do after one OpReadLogs.
type attemptResult struct {
	// failed are the partitions for another attempt, and singles are those for readPage.
	failed, singles []int
	// hasMore means that the node has further entries.
	hasMore bool
}

// attempt sends one OpReadLogs, and adds its pages to the result.
func (r *round) attempt(ctx context.Context, routes router.Routes, visit nodeVisit) (result attemptResult) {
	if visit.node == "" {
		return attemptResult{failed: visit.wanted}
	}
	response, pages, err := r.send(ctx, routes, visit)
	arrived := time.Now()
	if err == nil && response.Status == protocol.StatusInvalid { // The node runs 0.1.0.
		return attemptResult{singles: visit.wanted}
	}
	if err != nil || response.Status != protocol.StatusOK {
		return attemptResult{failed: visit.wanted}
	}
	result.hasMore = response.More
	for _, page := range pages {
		if _, isWanted := slices.BinarySearch(visit.wanted, page.Partition); !isWanted {
			continue
		}
		switch page.Response.Status {
		case protocol.StatusOK:
			r.add(newPage(page.Partition, &page.Response, arrived.Add(-page.Age)))
			result.hasMore = result.hasMore || page.Response.More
		case protocol.StatusCompacted:
			result.singles = append(result.singles, page.Partition)
		default:
			result.failed = append(result.failed, page.Partition)
		}
	}
	return result
}

func (r *round) send(
	ctx context.Context, routes router.Routes, visit nodeVisit,
) (response protocol.Response, _ protocol.LogPages, _ error) {
	// The router ends a request whose partition gets another primary, so this must be one of the wanted ones.
	shard := router.Shard{Partition: visit.logs.Positions[0].Partition, Count: len(r.positions)}
	if len(visit.wanted) > 0 {
		shard.Partition = visit.wanted[0]
	}
	request := protocol.Request{Op: protocol.OpReadLogs, Logs: visit.logs}
	if err := r.router.SendToNode(ctx, routes, visit.node, shard, &request, &response); err != nil {
		return response, nil, err
	}
	pages, err := protocol.DecodeLogPages(response.Result)
	return response, pages, err
}

func (r *round) add(page arrivedPage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.pages = append(r.result.pages, page)
	r.result.version = max(r.result.version, page.version)
}

// readSingly reads partitions until the round is full, or until one times out. Their order is random, so that no
// partition is the last one in every round.
func (r *round) readSingly(ctx context.Context, partitions []int) {
	var reads errgroup.Group
	reads.SetLimit(concurrentPages)
	var hasTimedOut atomic.Bool
	for _, i := range rand.Perm(len(partitions)) { //#nosec G404 -- it only has to be fair
		reads.Go(func() error {
			if hasTimedOut.Load() || r.markIfFull() {
				return nil
			}
			shard := router.Shard{Partition: partitions[i], Count: len(r.positions)}
			page, err := readPage(ctx, r.router, shard, replog.Position(r.positions[shard.Partition]))
			if err == nil {
				r.add(page)
				r.singleBytes.Add(int64(page.encodedBytes()))
			} else if errors.Is(err, context.DeadlineExceeded) {
				hasTimedOut.Store(true)
			}
			return nil
		})
	}
	_ = reads.Wait() // No read returns an error.
}

// markIfFull reports whether the round has no room for a further single partition, and notes that in the result.
func (r *round) markIfFull() bool {
	if r.singleBytes.Load() < roundBytes {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.isFull = true
	return true
}

// newPage returns the page in the primary's response, whose clock was read no later than arrived.
func newPage(partition int, response *protocol.Response, arrived time.Time) arrivedPage {
	return arrivedPage{arrived: arrived, version: response.TopologyVersion, Page: tablebackup.Page{
		Partition: partition, Clock: response.Clock, Through: tablebackup.Position(response.Position),
		More: response.More, Gap: response.Message, Entries: response.Result, StartsEpoch: response.ReadIndex != 0,
	}}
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
	arrived := time.Now()
	if primary := response; primary.Status == protocol.StatusCompacted {
		// The other replica stops where the primary's log has ended, so all its entries precede the primary's clock.
		request.Through = primary.Position
		var err error
		if response, err = readFromReplicas(ctx, r, shard, &request); err != nil {
			return arrivedPage{}, err
		}
		response.Clock, response.More = primary.Clock, response.Message == ""
		response.TopologyVersion = max(response.TopologyVersion, primary.TopologyVersion)
	}
	return newPage(shard.Partition, &response, arrived), tableerr.FromResponse(&response)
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
