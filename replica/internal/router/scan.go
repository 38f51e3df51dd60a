package router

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
	// FirstPageRecords limits the first page of an unlimited scan, so that a caller who stops early fetches little.
	FirstPageRecords = 128
	// limitedFirstPageRecords limits the first page if the caller has said how many records it wants.
	limitedFirstPageRecords = 1024
	// scanStreamBytes is the memory of a scan for each partition, without its pages.
	scanStreamBytes = 128
)

// Scan returns the records of a range in its order. The limit of the range applies to the whole scan, and the
// timeout to each page. An error ends the sequence. The caller must not modify the records.
func (r *Router) Scan(
	ctx context.Context, keys protocol.Range, timeout time.Duration,
) iter.Seq2[*protocol.Record, error] {
	return func(yield func(*protocol.Record, error) bool) {
		if keys.Limit < 0 {
			yield(nil, fmt.Errorf("%w: the limit is %d: use a positive number, or 0 for none",
				tableerr.ErrInvalid, keys.Limit))
			return
		}
		s := scanner{router: r, keys: keys, timeout: timeout, remaining: cmp.Or(keys.Limit, math.MaxInt)}
		s.held = policy.NewReservation(ctx)
		err := s.merge(ctx, yield)
		for err == tableerr.ErrSplit || (err == errTableRestored && s.last == nil) {
			err = s.merge(ctx, yield)
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// errTableRestored ends a scan that has returned keys of a table which a restore has replaced since.
var errTableRestored = fmt.Errorf("%w: a restore has replaced the table during the scan: scan it again",
	tableerr.ErrUnavailable)

// scanner merges the pages of partitions.
type scanner struct {
	router  *Router
	keys    protocol.Range
	timeout time.Duration
	catalog CatalogVersion
	// remaining is the number of records that the caller still wants, and last is the latest that it got.
	remaining int
	last      *protocol.Record
	// restoredAt is the scanPage.restoredAt of all pages that the scan has used. It is nil before the first.
	restoredAt *uint64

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
	// more means that the partition may have further keys. start is the protocol.Range.Start for them.
	more  bool
	start string
	// limit is the number of records to request next.
	limit int
	// size is the page's part of scanner.held.
	size int
	// restoredAt is protocol.Response.RestoredAt.
	restoredAt uint64
	err        error
}

// scanStream is the progress of a scan in one partition.
type scanStream struct {
	target Shard
	scanPage
	// rivals is the number of partitions that the next request expects to share the remaining records. It halves with
	// each request, because one partition may have most of them.
	rivals int
	// next receives the next page. It is nil until that page is requested.
	next chan scanPage
}

// bound returns a key that no remaining key of the stream precedes in the scan. It reports false if there is none,
// because the stream is at the beginning of the range, or has ended.
func (s *scanStream) bound() (key string, ok bool) {
	if len(s.records) > 0 {
		return s.records[0].Name, true
	}
	return s.start, s.start != ""
}

// streamHeap orders streams by their bounds. Those without a bound come first.
type streamHeap struct {
	streams []*scanStream
	keys    *protocol.Range
}

func (h *streamHeap) Len() int      { return len(h.streams) }
func (h *streamHeap) Swap(i, j int) { h.streams[i], h.streams[j] = h.streams[j], h.streams[i] }
func (h *streamHeap) Push(s any)    { h.streams = append(h.streams, s.(*scanStream)) }

func (h *streamHeap) first() *scanStream { return h.streams[0] }

func (h *streamHeap) Less(i, j int) bool {
	a, hasA := h.streams[i].bound()
	b, hasB := h.streams[j].bound()
	return hasB && (!hasA || h.keys.Compare(a, b) < 0)
}

func (h *streamHeap) Pop() any {
	last := h.streams[h.Len()-1]
	h.streams = h.streams[:h.Len()-1]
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
	for range min(streams.Len(), policy.PrefetchLimit(ctx, maxPagesInFlight)) {
		fetchers.Go(s.runFetches)
	}
	for streams.Len() > 0 && s.remaining > 0 {
		if ctx.Err() != nil {
			return tableerr.Outcome(false, tableerr.Cause(ctx))
		}
		stream := streams.first()
		switch {
		case len(stream.records) > 0:
			if stream.more && s.remaining/streams.Len() > len(stream.records) {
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
			if err := s.requireSameTable(stream.restoredAt); err != nil {
				return err
			}
		default:
			heap.Pop(streams)
			continue
		}
		heap.Fix(streams, 0)
	}
	return nil
}

// requireSameTable returns errTableRestored if a restore lies between a page and the earlier ones. The scan could
// otherwise return a part of the old table and a part of the restored one.
func (s *scanner) requireSameTable(restoredAt uint64) error {
	if s.restoredAt != nil && *s.restoredAt != restoredAt {
		s.restoredAt = nil
		return errTableRestored
	}
	s.restoredAt = &restoredAt
	return nil
}

// openStreams requests the first page of each partition.
func (s *scanner) openStreams(ctx context.Context) (*streamHeap, error) {
	routesCtx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	routes, err := s.router.Routes(routesCtx)
	if err != nil {
		return nil, err
	}
	shards := ShardsOf(routes, s.keys.Prefix)
	if err := s.held.Grow(len(shards) * scanStreamBytes); err != nil {
		return nil, err
	}
	// The current and the next pages together take at most an eighth of a client's limit.
	bufferBytes := min(scanBufferBytes, access.FromContext(ctx).Limit(access.Bytes)/16)
	s.share = int(bufferBytes) / len(shards)
	s.fetches = make(chan func(), len(shards))
	first := scanPage{more: true, start: s.keys.Start, limit: FirstPageRecords}
	if s.keys.Limit > 0 {
		first.limit = limitedFirstPageRecords
	}
	if s.last != nil {
		first.start = s.keys.StartAfter(s.last.Name)
	}
	streams := make([]*scanStream, len(shards))
	for i, target := range shards {
		streams[i] = &scanStream{target: target, scanPage: first, rivals: len(shards)}
	}
	for _, stream := range streams {
		s.requestPage(ctx, stream)
	}
	return &streamHeap{streams: streams, keys: &s.keys}, nil
}

// expectedShare returns how many records to request from one of several partitions, if the caller wants a number of
// records from all of them. Hashing gives each partition about a Poisson share. The margin of 1.5 standard deviations
// balances unused records against second requests.
func expectedShare(wanted, partitions int) int {
	mean := float64(wanted) / float64(partitions)
	return int(min(mean+1.5*math.Sqrt(mean)+2, math.MaxUint16))
}

// requestPage starts to fetch the next page of a stream, unless that has happened already.
func (s *scanner) requestPage(ctx context.Context, stream *scanStream) {
	if stream.next != nil {
		return
	}
	keys := s.keys
	keys.Start = stream.start
	keys.Limit = min(stream.limit, s.remaining, expectedShare(s.remaining, stream.rivals))
	stream.rivals = max(stream.rivals/2, 1)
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
func (s *scanner) fetch(ctx context.Context, target Shard, keys protocol.Range, awaited bool) scanPage {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	var response protocol.Response
	request := protocol.Request{Op: protocol.OpScan, Range: keys, CatalogVersion: s.catalog.Load()}
	err := s.router.SendToShard(ctx, target, &request, &response)
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return scanPage{err: err}
	}
	s.catalog.Observe(response.TopologyVersion)
	page := s.cutPage(&response, &keys, awaited)
	page.restoredAt = response.RestoredAt
	return page
}

// cutPage returns the part of a response that fetch keeps. keys is the requested range.
func (s *scanner) cutPage(response *protocol.Response, keys *protocol.Range, awaited bool) scanPage {
	records := response.Records
	if len(records) == 0 {
		return scanPage{}
	}
	size := 0
	for i := range records {
		size += records[i].Size()
		if size <= s.share || (awaited && keys.StartAt(records[i].Name) == keys.Start) {
			continue
		}
		// The values share the buffer of the response, so only a copy releases the memory.
		kept := slices.Clone(records[:i])
		for j := range kept {
			kept[j].Value = bytes.Clone(kept[j].Value)
		}
		return scanPage{records: kept, more: true, start: keys.StartAt(records[i].Name), limit: max(i, 1)}
	}
	fitting := s.share / (size / len(records))
	return scanPage{
		records: records,
		more:    response.More,
		start:   keys.NextStart(response),
		limit:   max(min(4*len(records), fitting-fitting/8), 1),
	}
}
