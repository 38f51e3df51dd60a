package watch

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// partitionFollower reads the listing and the changes of one partition.
type partitionFollower struct {
	set      *Set
	keys     protocol.Range
	catalog  *router.CatalogVersion
	target   router.Shard
	index    int
	progress partitionProgress
	timeout  time.Duration
	// caughtUp means that progress was at the end of the log in the last response, whose Revision is revision.
	caughtUp bool
	revision uint64
	// grantedPrefix is as in feedKey. The last response has reported it.
	grantedPrefix string
	// subscribeAt is the earliest time at which the follower hands its partition over to a feed.
	subscribeAt time.Time

	batches chan<- partitionBatch
	held    *policy.Reservation
	// listings and slots are semaphores for listings and for large batches. Their holders leave when the watch ends.
	listings, slots chan struct{}
	hasSlot         bool
	// outages wakes the followers that wait for listings, when a listing has found its partition unreachable.
	outages *wakeup.Set
	// needsProbe means that the partition must respond before the follower waits for listings again.
	needsProbe bool
}

var errHandedOver = errors.New("a feed follows the partition")

// run sends batches until ctx is done, an error concerns the whole watch, or a feed can take over.
func (f *partitionFollower) run(ctx context.Context) {
	var err error
	for err == nil || isUnreachable(err) {
		switch {
		case f.needsProbe:
			err = f.probe(ctx)
		case f.progress.listing:
			err = f.list(ctx)
		default:
			err = f.sendBatch(ctx)
		}
	}
}

// list sends batches until the listing is complete, an error occurs, or the partition needs a probe.
//
// An unreachable partition holds the semaphore until its request times out. If all partitions of a failed node did
// that in turn, the others would wait for minutes. After the first timeout, all waiting followers therefore probe
// their partitions concurrently, and only those that get a response wait again.
func (f *partitionFollower) list(ctx context.Context) error {
	outage, unsubscribe := f.outages.Subscribe()
	defer unsubscribe()
	select {
	case f.listings <- struct{}{}:
		defer func() { <-f.listings }()
	case <-outage:
		f.needsProbe = true
		return nil
	}
	var err error
	for err == nil && f.progress.listing {
		err = f.sendBatch(ctx)
	}
	if isUnreachable(err) {
		f.needsProbe = true
		f.outages.Wake()
	}
	return err
}

// poll is Set.poll for the follower's partition, and for the table with which the watch has started.
func (f *partitionFollower) poll(
	ctx context.Context, request *protocol.Request, response *protocol.Response, timeout time.Duration,
) error {
	request.CatalogVersion = f.catalog.Load()
	err := f.set.poll(ctx, f.target, request, response, timeout)
	if err == nil {
		f.catalog.Observe(response.TopologyVersion)
		f.grantedPrefix = string(response.Result)
	}
	return err
}

// probe requests the smallest page of the partition, and discards it. It sends an error as a batch.
func (f *partitionFollower) probe(ctx context.Context) error {
	request := protocol.Request{Op: protocol.OpScan, Range: f.keys, NoWait: true}
	request.Range.Limit = 1
	request.Range.KeysOnly = true
	var response protocol.Response
	err := f.poll(ctx, &request, &response, 0)
	if err == nil {
		f.needsProbe = false
		return nil
	}
	select {
	case f.batches <- partitionBatch{index: f.index, err: err}:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sendBatch reads and sends one batch. It returns errHandedOver, or the error of the batch or of ctx.
func (f *partitionFollower) sendBatch(ctx context.Context) error {
	defer f.releaseSlot()
	batch := partitionBatch{index: f.index}
	if f.progress.listing && !f.progress.behindPage() {
		batch.records, batch.err = f.readPage(ctx)
		batch.size = protocol.RecordsSize(batch.records)
	} else {
		batch.records, batch.size, batch.err = f.readChanges(ctx)
	}
	if err := f.held.Grow(batch.size); err != nil {
		batch = partitionBatch{index: f.index, err: err}
	}
	batch.progress = f.progress
	batch.handover = batch.err == nil && f.shouldHandOver()
	batch.revision = f.revision
	batch.grantedPrefix = f.grantedPrefix
	select {
	case f.batches <- batch:
		if batch.handover {
			return errHandedOver
		}
		return batch.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// shouldHandOver reports whether a feed should continue after the current batch. A feed takes no large batches.
func (f *partitionFollower) shouldHandOver() bool {
	watches := f.set.watches.Load() + f.set.clientWatches.Load()
	isWorthwhile := watches >= MinWatchesForFeeds && !f.hasSlot && time.Now().After(f.subscribeAt)
	return isWorthwhile && f.caughtUp && f.progress.listed()
}

func (f *partitionFollower) releaseSlot() {
	if f.hasSlot {
		f.hasSlot = false
		<-f.slots
	}
}

func (f *partitionFollower) readPage(ctx context.Context) ([]protocol.Record, error) {
	p := &f.progress
	request := protocol.Request{Op: protocol.OpScan, Range: f.keys, NoWait: true}
	request.Range.Start = p.nextKey
	request.Range.Limit = ListingPageRecords
	var response protocol.Response
	if err := f.poll(ctx, &request, &response, 0); err != nil {
		return nil, err
	}
	if p.Position == (replog.Position{}) {
		p.Position = response.Position
	}
	p.pageStart = p.nextKey
	p.pagePosition = response.Position
	p.pageRevision = response.Revision
	p.listing = response.More
	f.caughtUp = p.Position == response.Position
	f.revision = response.Revision
	if n := len(response.Records); n > 0 {
		p.nextKey = protocol.KeyAfter(response.Records[n-1].Name)
	}
	return response.Records, nil
}

// readChanges returns the next changes, and the size of the response whose memory they share.
func (f *partitionFollower) readChanges(ctx context.Context) ([]protocol.Record, int, error) {
	p := &f.progress
	request := protocol.Request{Op: protocol.OpChanges, Range: f.keys, After: p.Position}
	request.NoWait = p.behindPage() || f.hasSlot
	var response protocol.Response
	if err := f.poll(ctx, &request, &response, f.timeout); err != nil {
		return nil, 0, err
	}
	changes := response.Records
	size := protocol.RecordsSize(changes)
	if size > SmallBatchBytes && !f.hasSlot {
		f.hasSlot = true
		select {
		case f.slots <- struct{}{}:
		default:
			// The consumer is behind. The changes wait in the primary's log, and not in this process.
			response = protocol.Response{}
			f.slots <- struct{}{}
			return f.readChanges(ctx)
		}
	}

	f.timeout = nextPollTimeout(f.timeout, response.Position == p.Position)
	f.caughtUp = !response.More
	f.revision = response.Revision
	slices.SortStableFunc(changes, compareChanges)
	passedOffset := len(changes) > 0 && changes[len(changes)-1].Revision >= p.revision
	changes = slices.DeleteFunc(changes, p.skips)
	p.Position = response.Position
	if passedOffset {
		p.Offset = Offset{Position: response.Position}
	}
	return changes, size, nil
}

// nextPollTimeout returns the timeout for the poll that follows one in which the partition was idle or not.
func nextPollTimeout(timeout time.Duration, idle bool) time.Duration {
	if idle {
		return min(2*timeout, maxPrefixPollTimeout)
	}
	return MinPrefixPollTimeout
}
