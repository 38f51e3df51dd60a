package replica

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// scanBufferBytes limits the current pages of all partitions of a scan. The next pages take as much again.
	scanBufferBytes = 32 << 20
	// maxPagesInFlight limits the concurrent requests of a scan.
	maxPagesInFlight = 16
	// firstPageRecords is small, so that a caller who stops early fetches little. Later pages grow.
	firstPageRecords = 128
	// scanStreamBytes is the memory of a scan for each partition, without its pages.
	scanStreamBytes = 128
	// DeletePrefix deletes its keys together when it has deleteBatchKeys keys or deleteBatchBytes of them.
	deleteBatchKeys  = 4096
	deleteBatchBytes = 1 << 20
)

// A ScanOption selects a part of the keys of [Table.Scan] or [Table.Keys].
type ScanOption func(*protocol.Range)

// After skips the keys up to and including key. Pass the last key of a page to get the next page.
func After(key string) ScanOption {
	return func(r *protocol.Range) { r.Start = protocol.KeyAfter(key) }
}

// Limit ends a scan after n keys. Zero means no limit, and a negative n is [ErrInvalid].
func Limit(n int) ScanOption {
	return func(r *protocol.Range) { r.Limit = n }
}

// Scan returns the entries whose keys start with prefix, in the byte order of the keys. It fetches them in
// pages, and its memory does not depend on the size of the table. If the prefix contains a complete hash tag,
// Scan reads only one partition.
//
// A scan is not a snapshot. A key that exists during the whole scan appears exactly once, with a value that it
// had during the scan. Other keys appear at most once.
//
// If a value cannot be decoded, Scan yields the error with an entry that has no Value, and the caller may continue.
// Any other error comes with the zero Entry and ends the scan; [After] resumes it. Options.Timeout applies
// to each page.
func (t *Table[V]) Scan(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[Entry[V], error] {
	return func(yield func(Entry[V], error) bool) {
		for record, err := range t.scanRecords(ctx, protocol.Range{Prefix: prefix}, options) {
			var entry Entry[V]
			if err == nil {
				entry, err = t.namedEntry(record)
			}
			if !yield(entry, err) {
				return
			}
		}
	}
}

// namedEntry decodes a record that has a name. After an error the entry still has its key and revision.
func (t *Table[V]) namedEntry(record *protocol.Record) (Entry[V], error) {
	entry, err := t.entry(record.Name, record)
	if err != nil {
		return Entry[V]{Key: record.Name, Revision: record.Revision, TTL: record.Remaining}, err
	}
	return entry, nil
}

// Keys is like [Table.Scan], but does not fetch the values. Every error ends it.
func (t *Table[V]) Keys(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for record, err := range t.scanRecords(ctx, protocol.Range{Prefix: prefix, KeysOnly: true}, options) {
			if err != nil {
				yield("", err)
				return
			}
			if !yield(record.Name, nil) {
				return
			}
		}
	}
}

func (t *Table[V]) scanRecords(
	ctx context.Context, keys protocol.Range, options []ScanOption,
) iter.Seq2[*protocol.Record, error] {
	keys.Table = t.name
	for _, option := range options {
		option(&keys)
	}
	return func(yield func(*protocol.Record, error) bool) {
		var err error
		ctx, span := t.router.Tracer().StartCall(ctx, "Scan", t.name)
		defer span.End(&err)
		err = t.check(ctx, keys.Prefix, t.options.Timeout)
		if err != nil {
			yield(nil, err)
			return
		}
		t.router.scan(ctx, keys, t.options.Timeout)(func(record *protocol.Record, scanErr error) bool {
			err = scanErr
			return yield(record, scanErr)
		})
	}
}

// check is begin for a call that outlasts its timeout.
func (t *Table[V]) check(ctx context.Context, name string, timeout time.Duration) error {
	if err := policy.Authorize(ctx, protocol.OpScan, t.key(name)); err != nil {
		return err
	}
	if t.err != nil || t.verified.Load() {
		return cmp.Or(t.err, tableerr.CheckKey(name))
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case t.checking <- struct{}{}:
		defer func() { <-t.checking }()
	case <-ctx.Done(): // The request reports it.
	}
	var err error
	if !t.verified.Load() {
		err = t.verifyOnAnyNode(ctx, name)
	}
	return cmp.Or(err, tableerr.CheckKey(name))
}

// DeletePrefix deletes the keys that [Table.Keys] finds for the prefix, and returns their number. An empty prefix
// deletes all keys. It is not atomic: a key that is written during the call may remain. After an error, which
// may be a [KeyErrors], the number counts the keys that are known to be deleted, and the call may be repeated.
// Options.Timeout applies to each batch of keys. A role must be allowed to write the whole prefix.
func (t *Table[V]) DeletePrefix(ctx context.Context, prefix string) (deleted int, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "DeletePrefix", t.name)
	defer span.End(&err)
	if t.err != nil {
		return 0, t.err
	}
	deleted, _, err = t.deleteKeys(ctx, prefix)
	return deleted, err
}

// deleteKeys is DeletePrefix for the keys that the options select. It also returns the last of them.
func (t *Table[V]) deleteKeys(
	ctx context.Context, prefix string, options ...ScanOption,
) (deleted int, lastKey string, err error) {
	if err := t.authorizePrefix(ctx, prefix); err != nil {
		return 0, "", err
	}
	var batch []protocol.Mutation
	batchBytes := 0
	flush := func() error {
		ctx, cancel := context.WithTimeout(ctx, t.options.Timeout)
		defer cancel()
		run := newBatchRun(t.router)
		run.writeMutations(ctx, batch)
		deleted += len(batch) - len(run.errs)
		batch = nil
		batchBytes = 0
		return run.err()
	}
	for key, err := range t.Keys(ctx, prefix, options...) {
		if err != nil {
			return deleted, lastKey, err
		}
		lastKey = key
		batch = append(batch, protocol.Mutation{Key: t.key(key), Delete: true})
		batchBytes += len(key)
		if len(batch) < deleteBatchKeys && batchBytes < deleteBatchBytes {
			continue
		}
		if err := flush(); err != nil {
			return deleted, lastKey, err
		}
	}
	err = flush()
	return deleted, lastKey, err
}

// shardsOf returns the partitions that may have keys with the prefix.
func shardsOf(routes routes, prefix string) []shard {
	count := routes.partitionCount()
	if _, tagged := protocol.HashTag(prefix); tagged {
		return []shard{{partition: routes.locate(prefix), count: count}}
	}
	shards := make([]shard, count)
	for partition := range shards {
		shards[partition] = shard{partition: partition, count: count}
	}
	return shards
}

// scan returns the records of a range in key order. The limit of the range applies to the whole scan, and the
// timeout to each page. An error ends the sequence. The caller must not modify the records.
func (r *router) scan(
	ctx context.Context, keys protocol.Range, timeout time.Duration,
) iter.Seq2[*protocol.Record, error] {
	return func(yield func(*protocol.Record, error) bool) {
		if keys.Limit < 0 {
			yield(nil, fmt.Errorf("%w: the limit is %d: use a positive number, or 0 for none", ErrInvalid, keys.Limit))
			return
		}
		s := scanner{router: r, keys: keys, timeout: timeout, remaining: cmp.Or(keys.Limit, math.MaxInt)}
		s.held = policy.NewReservation(ctx)
		err := s.merge(ctx, yield)
		for err == tableerr.ErrSplit {
			err = s.merge(ctx, yield)
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// scanner merges the pages of partitions.
type scanner struct {
	router  *router
	keys    protocol.Range
	timeout time.Duration
	// remaining is the number of records that the caller still wants, and last is the latest that it got.
	remaining int
	last      *protocol.Record

	// share is the memory for one page of one partition.
	share int
	// held counts the streams and their pages.
	held *policy.Reservation
	// fetches queues the requests for pages. It has room for one of each partition.
	fetches chan func()
}

// scanPage is a part of the keys of one partition.
type scanPage struct {
	records []protocol.Record
	// more means that the partition may have further keys. They are not less than start.
	more  bool
	start string
	// limit is the number of records to request next.
	limit int
	// size is the page's part of scanner.held.
	size int
	err  error
}

// scanStream is the progress of a scan in one partition.
type scanStream struct {
	target shard
	scanPage
	// next receives the next page. It is nil until that page is requested.
	next chan scanPage
}

// lowerBound returns a key that no remaining key of the stream is less than.
func (s *scanStream) lowerBound() string {
	if len(s.records) > 0 {
		return s.records[0].Name
	}
	return s.start
}

type streamHeap []*scanStream

func (h streamHeap) Len() int           { return len(h) }
func (h streamHeap) Less(i, j int) bool { return h[i].lowerBound() < h[j].lowerBound() }
func (h streamHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *streamHeap) Push(s any)        { *h = append(*h, s.(*scanStream)) }

func (h *streamHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// merge yields the remaining records. After tableerr.ErrSplit it may be called again.
func (s *scanner) merge(ctx context.Context, yield func(*protocol.Record, error) bool) error {
	defer s.held.Release()
	var fetchers sync.WaitGroup
	defer fetchers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	streams, err := s.openStreams(ctx)
	if err != nil {
		return err
	}
	defer close(s.fetches)
	for range min(len(streams), policy.PrefetchLimit(ctx, maxPagesInFlight)) {
		fetchers.Go(s.runFetches)
	}
	for len(streams) > 0 && s.remaining > 0 {
		if ctx.Err() != nil {
			return tableerr.Outcome(false, tableerr.Cause(ctx))
		}
		stream := streams[0]
		switch {
		case len(stream.records) > 0:
			if stream.more && s.remaining/len(streams) > len(stream.records) {
				s.requestPage(ctx, stream)
			}
			s.last = &stream.records[0]
			s.remaining--
			stream.records = stream.records[1:]
			if !yield(s.last, nil) {
				return nil
			}
			if len(stream.records) == 0 {
				stream.records = nil // An empty slice would keep the page.
				s.held.Shrink(stream.size)
			}
		case stream.more:
			s.requestPage(ctx, stream)
			stream.scanPage = <-stream.next
			stream.next = nil
			if stream.err != nil {
				return stream.err
			}
		default:
			heap.Pop(&streams)
			continue
		}
		heap.Fix(&streams, 0)
	}
	return nil
}

// openStreams requests the first page of each partition.
func (s *scanner) openStreams(ctx context.Context) (streamHeap, error) {
	routesCtx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	routes, err := s.router.routes(routesCtx)
	if err != nil {
		return nil, err
	}
	shards := shardsOf(routes, s.keys.Prefix)
	if err := s.held.Grow(len(shards) * scanStreamBytes); err != nil {
		return nil, err
	}
	// The current and the next pages together take at most an eighth of a client's limit.
	bufferBytes := min(scanBufferBytes, access.FromContext(ctx).Limit(access.Bytes)/16)
	s.share = int(bufferBytes) / len(shards)
	s.fetches = make(chan func(), len(shards))
	first := scanPage{more: true, start: s.keys.Start, limit: firstPageRecords}
	if s.last != nil {
		first.start = protocol.KeyAfter(s.last.Name)
	}
	streams := make(streamHeap, len(shards))
	for i, target := range shards {
		streams[i] = &scanStream{target: target, scanPage: first}
	}
	// The margin makes it likely that one page per partition reaches a small limit.
	average := min(s.remaining/len(shards), firstPageRecords)
	for _, stream := range streams {
		stream.limit = min(2*average+4, firstPageRecords)
		s.requestPage(ctx, stream)
	}
	return streams, nil
}

// requestPage starts to fetch the next page of a stream, unless that has happened already.
func (s *scanner) requestPage(ctx context.Context, stream *scanStream) {
	if stream.next != nil {
		return
	}
	keys := s.keys
	keys.Start = stream.start
	keys.Limit = min(stream.limit, s.remaining)
	// A stream without records is at the top of the heap, so the caller waits for the key at its start.
	awaited := len(stream.records) == 0
	next := make(chan scanPage, 1)
	stream.next = next
	s.fetches <- func() {
		page := s.fetch(ctx, stream.target, keys, awaited)
		page.size = protocol.RecordsSize(page.records)
		if err := s.held.Grow(page.size); err != nil {
			page = scanPage{err: err}
		}
		next <- page
	}
}

func (s *scanner) runFetches() {
	for fetch := range s.fetches {
		fetch()
	}
}

// fetch reads a page, and cuts it to the partition's share of the memory. If awaited is true, a record at the
// start of the range is kept whatever its size is, so that the scan makes progress.
func (s *scanner) fetch(ctx context.Context, target shard, keys protocol.Range, awaited bool) scanPage {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	var response protocol.Response
	err := s.router.sendToShard(ctx, target, &protocol.Request{Op: protocol.OpScan, Range: keys}, &response)
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return scanPage{err: err}
	}
	records := response.Records
	if len(records) == 0 {
		return scanPage{}
	}
	size := 0
	for i := range records {
		size += records[i].Size()
		if size <= s.share || (awaited && records[i].Name == keys.Start) {
			continue
		}
		// The values share the buffer of the response, so only a copy releases the memory.
		kept := slices.Clone(records[:i])
		for j := range kept {
			kept[j].Value = bytes.Clone(kept[j].Value)
		}
		return scanPage{records: kept, more: true, start: records[i].Name, limit: max(i, 1)}
	}
	fitting := s.share / (size / len(records))
	return scanPage{
		records: records,
		more:    response.More,
		start:   response.NextStart(),
		limit:   max(min(4*len(records), fitting-fitting/8), 1),
	}
}
