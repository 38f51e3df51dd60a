package watch

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// MinPrefixPollTimeout is the first timeout of a poll for changes. It is short, so that the position of a watch
	// keeps up with the writes to other keys. The timeout grows while the whole partition is idle.
	MinPrefixPollTimeout = 4 * time.Second
	maxPrefixPollTimeout = 32 * time.Second
	// ListingPageRecords limits a page. It is small, because a partition's changes wait while the consumer reads one.
	ListingPageRecords = 512
	// maxConcurrentListings is the number of partitions that one watch lists at a time.
	maxConcurrentListings = 4
	// A watch holds at most maxLargeBatches large batches of changes.
	maxLargeBatches = 8
	// SmallBatchBytes is the size above which a batch is large. A feed buffers no more for one subscriber.
	SmallBatchBytes = 16 << 10
	// cursorRefreshInterval is how often a watch with events moves its cursor to the positions of its feeds.
	cursorRefreshInterval = time.Second
	// resubscribeDelay is how long a watch makes its own polls after a feed has dropped it.
	resubscribeDelay = 4 * time.Second
)

// Prefix follows a range while the caller ranges over the result. replica.Table.WatchPrefix describes the
// events and errors. It uses the Table, Prefix and KeysOnly of the range.
func (s *Set) Prefix(ctx context.Context, keys protocol.Range, from Cursor) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := prefixWatch{set: s, keys: keys, yield: yield, held: policy.NewReservation(ctx)}
		err := w.resume(from)
		for err == nil {
			err = w.handleError(w.run(ctx))
		}
		if err != errConsumerLeft {
			yield(Event{}, err)
		}
	}
}

var errConsumerLeft = errors.New("the consumer has left the loop")

// prefixWatch delivers the batches of one follower or one feed per partition. It runs in the consumer's goroutine.
type prefixWatch struct {
	set   *Set
	keys  protocol.Range
	yield func(Event, error) bool
	// held counts the records that the followers and the feeds have read, until the consumer has got them.
	held *policy.Reservation

	clusterID string
	catalog   router.CatalogVersion
	// progress is what the consumer has got of each partition. It is nil before a listing.
	progress []partitionProgress
	// unlisted counts the partitions whose listing is incomplete. The cursor is zero until there are none.
	unlisted int
	cursor   Cursor
	// reportedAt is when the consumer last got an unreachableError.
	reportedAt time.Time

	// subscriptions has an element for each partition, which is nil while a follower reads it.
	subscriptions []*subscription
	// refreshedAt is when progress last got the positions of the subscriptions.
	refreshedAt time.Time
}

// partitionProgress is the state of a watch in one partition. It is also valid in both children of a split.
//
// A listing alternates between a page and the changes up to the position of that page. It therefore needs only
// the recent log, however long it takes.
type partitionProgress struct {
	Offset
	// listing means that the keys from nextKey on are not listed yet.
	listing bool
	nextKey string
	// The latest page starts at pageStart, and reflects the changes up to pagePosition and pageRevision.
	pageStart    string
	pagePosition replog.Position
	pageRevision uint64
}

func (p *partitionProgress) behindPage() bool { return p.Position.Compare(p.pagePosition) < 0 }

func (p *partitionProgress) listed() bool { return !p.listing && !p.behindPage() }

// skips reports whether the consumer has seen the effect of a change, or will see it in a later page.
func (p *partitionProgress) skips(change protocol.Record) bool {
	inLaterPage := p.listing && change.Name >= p.nextKey
	inLatestPage := change.Name >= p.pageStart && change.Revision <= p.pageRevision
	return inLaterPage || inLatestPage || p.covers(change)
}

// partitionBatch is a page, some changes or an error of one partition.
type partitionBatch struct {
	index   int
	records []protocol.Record
	// size is the batch's part of prefixWatch.held.
	size int
	// progress includes the records.
	progress partitionProgress
	// handover means that the follower has caught up and ended. revision is then the last one up to its position.
	handover bool
	revision uint64
	// grantedPrefix is as in feedKey.
	grantedPrefix string
	err           error
}

func (w *prefixWatch) resume(from Cursor) error {
	if err := from.Check(w.keys.Table, w.keys.Prefix); err != nil || from.IsZero() {
		return err
	}
	w.clusterID = from.base.clusterID
	for _, offset := range from.offsets() {
		w.progress = append(w.progress, partitionProgress{Offset: offset})
	}
	return nil
}

func (w *prefixWatch) emit(event Event, err error) error {
	if !w.yield(event, err) {
		return errConsumerLeft
	}
	return nil
}

// handleError returns nil if the watch can continue.
func (w *prefixWatch) handleError(err error) error {
	switch {
	case err == tableerr.ErrSplit:
		return nil
	case errors.Is(err, tableerr.ErrCompacted):
		w.progress = nil
		return w.emit(Event{Kind: Resync}, nil)
	case !isUnreachable(err):
		return err
	case time.Since(w.reportedAt) < UnreachableTimeout:
		return nil // Another partition has just reported it.
	}
	w.reportedAt = time.Now()
	return w.emit(Event{}, err)
}

// run follows the current partitions until an error concerns the whole watch.
func (w *prefixWatch) run(ctx context.Context) error {
	shards, err := w.assignShards(ctx)
	if err != nil {
		return err
	}
	if err := w.set.Reserve(ctx, int64(len(shards))); err != nil {
		return err
	}
	defer w.set.Release(ctx, int64(len(shards)))
	defer w.held.Release()

	var followers sync.WaitGroup
	followCtx, cancel := context.WithCancel(ctx)
	defer followers.Wait()
	defer cancel()
	batches := make(chan partitionBatch)
	listings := make(chan struct{}, policy.PrefetchLimit(ctx, maxConcurrentListings))
	slots := make(chan struct{}, policy.PrefetchLimit(ctx, maxLargeBatches))
	var outages wakeup.Set
	follow := func(i int, subscribeAt time.Time) {
		f := partitionFollower{
			set: w.set, keys: w.keys, catalog: &w.catalog, target: shards[i], index: i,
			progress: w.progress[i], timeout: MinPrefixPollTimeout, subscribeAt: subscribeAt,
			batches: batches, listings: listings, slots: slots, outages: &outages, held: w.held,
		}
		followers.Go(func() { f.run(followCtx) })
	}
	for i := range shards {
		follow(i, time.Time{})
	}
	ready := make(chan int, len(shards))
	w.subscriptions = make([]*subscription, len(shards))
	defer w.unsubscribe()
	for err == nil {
		select {
		case <-ctx.Done():
			return tableerr.Cause(ctx)
		case batch := <-batches:
			w.refreshCursor()
			if batch.handover {
				err = w.subscribe(shards[batch.index], &batch, ready)
			}
			if err == nil {
				err = w.deliver(ctx, &batch)
			}
		case i := <-ready:
			w.refreshCursor()
			err = w.deliverFromFeed(ctx, i)
			if err == nil && w.subscriptions[i] == nil {
				follow(i, time.Now().Add(resubscribeDelay))
			}
		}
	}
	return err
}

// subscribe lets a feed continue after the last batch of a follower.
func (w *prefixWatch) subscribe(target router.Shard, last *partitionBatch, ready chan<- int) error {
	s := &subscription{
		prefix: w.keys.Prefix, index: last.index, ready: ready, held: w.held,
		ownPosition: last.progress.Position, revision: last.revision,
	}
	key := feedKey{table: w.keys.Table, shard: target, keysOnly: w.keys.KeysOnly, grantedPrefix: last.grantedPrefix}
	if err := w.set.subscribe(key, s); err != nil {
		return err
	}
	w.subscriptions[last.index] = s
	return nil
}

// unsubscribe ends all subscriptions, and keeps their positions.
func (w *prefixWatch) unsubscribe() {
	w.set.feeds.mu.Lock()
	defer w.set.feeds.mu.Unlock()
	w.adoptPositions()
	for _, s := range w.subscriptions {
		if s != nil && s.feed != nil {
			s.feed.remove(s)
		}
	}
}

// adoptPositions advances progress past the changes of other prefixes. The caller holds feedSet.mu.
func (w *prefixWatch) adoptPositions() {
	for i, s := range w.subscriptions {
		if s != nil {
			w.progress[i].Offset = Offset{Position: s.takenPosition()}
		}
	}
}

// refreshCursor keeps the cursor within the retained logs of the partitions that have no changes for this watch.
func (w *prefixWatch) refreshCursor() {
	if time.Since(w.refreshedAt) < cursorRefreshInterval {
		return
	}
	w.refreshedAt = time.Now()
	w.set.feeds.mu.Lock()
	w.adoptPositions()
	w.set.feeds.mu.Unlock()
	w.resetCursor()
}

// deliverFromFeed yields what a subscription holds, and forgets the subscription if it has ended.
func (w *prefixWatch) deliverFromFeed(ctx context.Context, index int) error {
	s := w.subscriptions[index]
	batch := partitionBatch{index: index}
	var outage error
	w.set.feeds.mu.Lock()
	w.progress[index].Offset = Offset{Position: s.takenPosition()}
	batch.progress.Position = s.position()
	batch.size = s.size
	batch.records, outage = s.take()
	if s.feed == nil {
		w.subscriptions[index] = nil
	}
	w.set.feeds.mu.Unlock()
	if err := w.deliver(ctx, &batch); err != nil || outage == nil {
		return err
	}
	return w.handleError(outage)
}

// assignShards returns the current partitions, and gives each the progress of its ancestor.
func (w *prefixWatch) assignShards(ctx context.Context) ([]router.Shard, error) {
	routes, err := w.set.routes(ctx)
	if err != nil {
		return nil, err
	}
	if w.progress == nil {
		w.clusterID = routes.ClusterID()
		w.progress = []partitionProgress{{listing: true}}
	}
	if w.clusterID != routes.ClusterID() {
		return nil, tableerr.ErrCompacted // The cursor belongs to another cluster.
	}
	shards := router.ShardsOf(routes, w.keys.Prefix)
	if len(shards) < len(w.progress) {
		// The cursor comes from a process that already knows of a split.
		waitCtx, cancel := context.WithTimeout(ctx, UnreachableTimeout)
		defer cancel()
		w.set.router.RefreshRoutes()
		if w.set.router.Cluster().WaitVersion(waitCtx, routes.Version()+1) == nil || w.set.Ended(ctx) != nil {
			return nil, tableerr.ErrSplit
		}
	}
	if len(shards)%len(w.progress) != 0 {
		return nil, tableerr.ErrCompacted
	}
	w.progress = slices.Repeat(w.progress, len(shards)/len(w.progress))
	w.unlisted = 0
	for i := range w.progress {
		if !w.progress[i].listed() {
			w.unlisted++
		}
	}
	w.resetCursor()
	return shards, nil
}

func (w *prefixWatch) resetCursor() {
	w.cursor = Cursor{}
	if w.unlisted > 0 {
		return
	}
	offsets := make([]Offset, len(w.progress))
	for i := range w.progress {
		offsets[i] = w.progress[i].Offset
	}
	w.cursor = NewCursor(w.clusterID, w.keys, offsets)
}

// deliver yields the events of a batch. An error stops the followers.
func (w *prefixWatch) deliver(ctx context.Context, batch *partitionBatch) error {
	defer w.held.Shrink(batch.size)
	if isUnreachable(batch.err) {
		return w.handleError(batch.err)
	}
	if batch.err != nil {
		return batch.err
	}
	before := w.progress[batch.index]
	w.progress[batch.index] = batch.progress
	if w.unlisted == 0 {
		w.cursor = w.cursor.with(batch.index, batch.progress.Offset).compacted()
	}
	for i, record := range batch.records {
		if err := w.set.Ended(ctx); err != nil {
			return err
		}
		cursor := w.cursor
		if w.unlisted == 0 && i < len(batch.records)-1 {
			partial := Offset{Position: before.Position, revision: record.Revision, name: record.Name}
			cursor = cursor.with(batch.index, partial)
		}
		if err := w.emit(changeEvent(record, cursor), nil); err != nil {
			return err
		}
	}
	if before.listed() || !batch.progress.listed() {
		return nil
	}
	w.unlisted--
	if w.unlisted > 0 {
		return nil
	}
	w.resetCursor()
	return w.emit(Event{Kind: Synced, Cursor: w.cursor}, nil)
}
