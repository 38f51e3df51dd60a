package tablestate

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// cachingNode is a primary without followers that has a row cache.
type cachingNode struct {
	*singleNode
	calls uint64
}

func newCachingNode(t rapid.TB, cacheBytes int64) *cachingNode {
	n := &cachingNode{singleNode: newSingleNode(t, "a", enginetest.Topology("a"))}
	n.cache = rowcache.New(cacheBytes)
	return n
}

func tableKey(name string) protocol.Key { return protocol.Key{Table: "t", Name: name} }

func getRequest(names ...string) protocol.Request {
	request := protocol.Request{Op: protocol.OpGet, PartitionCount: 1}
	for _, name := range names {
		request.Keys = append(request.Keys, tableKey(name))
	}
	return request
}

func scanRequest(r protocol.Range) protocol.Request {
	r.Table = "t"
	return protocol.Request{Op: protocol.OpScan, PartitionCount: 1, Range: r}
}

// setRequest returns a write of one key. An empty value deletes the key.
func (n *cachingNode) setRequest(name, value string) protocol.Request {
	n.calls++
	var call protocol.Call
	binary.BigEndian.PutUint64(call.ID[:], n.calls)
	mutation := protocol.Mutation{Key: tableKey(name), Value: []byte(value), Delete: value == "", TTL: protocol.NoTTL}
	return writeRequest(call, mutation)
}

// isCached reports whether the cache serves a key without a TTL. Like an Operation, it first marks the row as used.
func (n *cachingNode) isCached(name string, primaryOnly bool) bool {
	if r := n.partitions[0].cachedRow(tableKey(name)); r != nil {
		r.Used = true
	}
	_, hit := n.ReadCached(&protocol.CachedRead{Key: tableKey(name), PartitionCount: 1, PrimaryOnly: primaryOnly}, nil)
	return hit
}

// storedValues returns the values in storage by their qualified names.
func (n *cachingNode) storedValues() map[string]string {
	values := make(map[string]string)
	for key, encoded := range n.disk.Store {
		if name := format.QualifiedNameOf([]byte(key)); name != nil {
			r, err := format.DecodeRecord(encoded)
			n.must(err)
			values[string(name)] = string(r.Value)
		}
	}
	return values
}

// checkPage compares the response to a scan with the values at its position.
func checkPage(t rapid.TB, op *Operation, values map[string]string) {
	query := op.Request.Range
	var got, want []string
	for _, qualified := range sortedNames(values, query.Reverse) {
		name := strings.TrimPrefix(qualified, format.QualifiedName("t", ""))
		switch {
		case !isInRange(name, query):
		case query.KeysOnly:
			want = append(want, name+"=")
		default:
			want = append(want, name+"="+values[qualified])
		}
	}
	for _, r := range op.Response.Records {
		got = append(got, r.Name+"="+string(r.Value))
	}
	if !slices.Equal(got, want[:min(len(want), query.Limit)]) || op.Response.More != (len(want) > query.Limit) {
		t.Fatalf("the scan %+v has %q and more=%v, want the start of %q", query, got, op.Response.More, want)
	}
}

// cacheMachine runs the steps of lookups and storage batches in any order.
type cacheMachine struct {
	*cachingNode
	// waiting have not read storage, and finished have not been reported.
	waiting, finished []replication.Lookup
	// isWriting means that a storage batch is written, and has not been reported.
	isWriting bool
	// states has the values in storage after each batch, by index.
	states map[uint64]map[string]string
	// revealed is the newest state that the response to a read of keys has shown.
	revealed uint64
}

func drawName(t *rapid.T, label string) string {
	return string(rapid.SliceOfN(rapid.SampledFrom([]byte("\x00a\xff")), 0, 2).Draw(t, label))
}

func (m *cacheMachine) write(t *rapid.T) {
	value := strings.Repeat(fmt.Sprint(m.calls), rapid.SampledFrom([]int{0, 1, 1, 300}).Draw(t, "size"))
	m.Submit(&Operation{Request: m.setRequest(drawName(t, "name"), value)})
}

func (m *cacheMachine) scan(t *rapid.T) {
	m.Submit(&Operation{Request: scanRequest(protocol.Range{
		Prefix: rapid.SampledFrom([]string{"", "", "a", "\xff"}).Draw(t, "prefix"), Start: drawName(t, "start"),
		Limit: rapid.IntRange(1, 4).Draw(t, "limit"), KeysOnly: rapid.Bool().Draw(t, "keysOnly"),
		Reverse: rapid.Bool().Draw(t, "reverse"),
	})})
}

func (m *cacheMachine) get(t *rapid.T) {
	names := make([]string, rapid.IntRange(1, 4).Draw(t, "keys"))
	for i := range names {
		names[i] = drawName(t, "name")
	}
	m.Submit(&Operation{Request: getRequest(names...), Remote: rapid.Bool().Draw(t, "remote"), Context: m.revealed})
}

// checkGet requires one state that has all records of a response, and that no earlier response rules out.
func (m *cacheMachine) checkGet(t *rapid.T, op *Operation) {
	for index := op.Context.(uint64); index <= m.partitions[0].LastIndex(); index++ {
		values, matches := m.states[index]
		for i, key := range op.Request.Keys {
			matches = matches && string(op.Response.Records[i].Value) == values[format.QualifiedName("t", key.Name)]
		}
		if matches {
			m.revealed = max(m.revealed, index)
			return
		}
	}
	t.Fatalf("the read of %q has %+v, which is no state from %d on", op.Request.Keys, op.Response, op.Context)
}

func (m *cacheMachine) runLookups(*rapid.T) {
	for _, l := range m.waiting {
		m.must(l.Run(m.disk.Store))
	}
	m.finished = append(m.finished, m.waiting...)
	m.waiting = nil
}

func (m *cacheMachine) reportLookups(t *rapid.T) {
	m.finished = slices.DeleteFunc(m.finished, func(l replication.Lookup) bool {
		isReported := rapid.Bool().Draw(t, "report")
		if isReported {
			m.LookupDone(l)
		}
		return isReported
	})
}

// stepStorage writes a batch, or reports the one that it has written.
func (m *cacheMachine) stepStorage(*rapid.T) {
	if m.NextLogBatch() != nil {
		m.LogWritten(replicationtest.SegmentBytes)
	}
	if m.isWriting {
		m.isWriting = false
		m.StorageWritten()
	} else if batch := m.NextStorageBatch(); batch != nil {
		m.must(batch.WriteTo(m.disk.Store))
		m.isWriting = true
		m.states[m.partitions[0].Incoming().Index] = m.storedValues()
	}
}

func TestRowCache_AgreesWithStorageInAnyOrderOfEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newCachingNode(t, rapid.SampledFrom([]int64{1 << 10, 2 << 10, 1 << 20}).Draw(t, "cacheBytes"))
		m := &cacheMachine{cachingNode: n, states: make(map[uint64]map[string]string)}
		m.states[m.partitions[0].Applied().Index] = nil
		steps := []func(*rapid.T){m.write, m.stepStorage, m.scan, m.get, m.runLookups, m.reportLookups}
		for range 300 {
			m.Advance(m.now() + time.Millisecond)
			steps[rapid.IntRange(0, len(steps)-1).Draw(t, "step")](t)
			effects := m.TakeEffects()
			m.waiting = append(m.waiting, effects.Lookups...)
			for _, op := range effects.Completed {
				if op.Request.Op == protocol.OpScan {
					checkPage(t, op, m.states[op.Response.ReadIndex])
				} else if op.Request.Op == protocol.OpGet {
					m.checkGet(t, op)
				}
			}
			m.checkRows(m.states[m.partitions[0].Applied().Index])
		}
	})
}

func TestRowCache_KeepsTheHeadOfAQueueInOneRow(t *testing.T) {
	const length, jobs = 50, 300
	n := newCachingNode(t, 1<<20)
	job := func(i int) string { return fmt.Sprintf("{q}/%04d", i) }
	for i := range length {
		n.submit(n.setRequest(job(i), "job"))
	}
	head := scanRequest(protocol.Range{Prefix: "{q}/", Limit: 1})
	n.submit(head)
	for i := range jobs {
		n.submit(n.setRequest(job(i+length), "job"))
		n.submit(n.setRequest(job(i), ""))
		op := &Operation{Request: head}
		n.Submit(op)
		for _, l := range n.TakeEffects().Lookups {
			if start := l.(*lookup).scan.names.Start; start <= format.QualifiedName("t", job(i)) {
				t.Fatalf("after job %d, a lookup starts among the deleted keys, at %q", i, start)
			}
			n.must(l.Run(n.disk.Store))
			n.LookupDone(l)
		}
		n.must(n.settle())
		checkPage(t, op, n.storedValues())
	}
	if rows := n.partitions[0].rows.Len(); rows > length+1 {
		t.Errorf("the cache has %d rows for %d jobs", rows, length)
	}
}

func TestRowCache_KeepsTheLatestRowsOfAGrowingHistory(t *testing.T) {
	const length, page = 200, 5
	n := newCachingNode(t, 1<<20)
	row := func(i int) string { return fmt.Sprintf("{h}/%04d", i) }
	for i := range length {
		n.submit(n.setRequest(row(i), "row"))
	}
	latest := scanRequest(protocol.Range{Prefix: "{h}/", Reverse: true, Limit: page})
	n.submit(latest)
	if rows := n.partitions[0].rows.Len(); rows > page+prefetchPerBucket+2 {
		t.Errorf("a page of %d rows has read %d", page, rows)
	}
	for i := length; i < 2*length; i++ {
		n.submit(n.setRequest(row(i), "row"))
		op := &Operation{Request: latest}
		n.Submit(op)
		if len(n.TakeEffects().Lookups) > 0 {
			t.Fatalf("after row %d, the scan reads storage", i)
		}
		checkPage(t, op, n.storedValues())
	}
}

func TestReadCached_MissesWhileAnotherReadMaySeeANewerValue(t *testing.T) {
	n := newCachingNode(t, 1<<20)
	n.submit(getRequest("changed"))
	n.submit(getRequest("other"))
	require := func(stage string, want, wantPrimaryOnly bool) {
		t.Helper()
		got, gotPrimaryOnly := n.isCached("changed", false), n.isCached("changed", true)
		if got != want || gotPrimaryOnly != wantPrimaryOnly {
			t.Errorf("%s: the hits are %v and %v, want %v and %v", stage, got, gotPrimaryOnly, want, wantPrimaryOnly)
		}
		if !n.isCached("other", false) || !n.isCached("other", true) {
			t.Errorf("%s: another key misses", stage)
		}
	}
	n.Submit(&Operation{Request: n.setRequest("changed", "new")})
	n.TakeEffects()
	n.NextLogBatch()
	n.LogWritten(replicationtest.SegmentBytes)
	require("logged", true, false)
	n.must(n.NextStorageBatch().WriteTo(n.disk.Store))
	require("in storage", false, false)
	n.StorageWritten()
	require("applied", true, true)
}

func TestReadCached_LeavesEveryChangeToAnOperation(t *testing.T) {
	n := newCachingNode(t, 1<<20)
	read := &protocol.CachedRead{Key: tableKey("a"), PartitionCount: 1}
	if n.ReadCached(read, nil); n.partitions[0].rows != nil {
		t.Error("a miss has created a set of rows")
	}
	for operations, want := range []bool{false, false, true} { // One adds the row, and the next marks it.
		for range 2 {
			if _, hit := n.ReadCached(read, nil); hit != want {
				t.Errorf("after %d operations, the hit is %v", operations, hit)
			}
		}
		n.submit(getRequest("a"))
	}
}

func TestReadCached_CountsTheTimeSinceTheLastInput(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		wallClock, stale bool
		// remaining is 0 for a miss.
		ttl, elapsed, remaining time.Duration
	}{
		{ttl: 30 * ms, elapsed: 10 * ms, remaining: 20 * ms},
		{ttl: 30 * ms, elapsed: 30 * ms},
		{ttl: time.Second, elapsed: time.Hour, remaining: time.Second - uptime.MaxStep}, // a paused process
		{stale: true, ttl: 30 * ms, elapsed: time.Hour, remaining: 30 * ms},
		{wallClock: true, ttl: 30 * ms, elapsed: 10 * ms, remaining: 20 * ms},
		{wallClock: true, ttl: time.Second, elapsed: time.Second},
		{wallClock: true, stale: true, ttl: 30 * ms, elapsed: 10 * ms, remaining: 20 * ms},
		{wallClock: true, stale: true, ttl: time.Second, elapsed: time.Second},
	} {
		n, key := newCachingNode(t, 1<<20), tableKey("a")
		n.submit(writeRequest(protocol.Call{}, protocol.Mutation{Key: key, TTL: test.ttl, WallClock: test.wallClock}))
		n.submit(getRequest("a"))
		n.submit(getRequest("a"))
		before := *n.Evaluator.clock
		clocks := func() (_, _ time.Duration) { return before.Monotonic() + test.elapsed, n.wallTime + test.elapsed }

		got, hit := n.ReadCached(&protocol.CachedRead{Key: key, PartitionCount: 1, Stale: test.stale}, clocks)

		if hit != (test.remaining > 0) || (hit && got.Remaining != test.remaining) || *n.Evaluator.clock != before {
			t.Errorf("%+v: the hit is %v, with %v remaining at %+v", test, hit, got.Remaining, *n.Evaluator.clock)
		}
	}
}

func TestRowCache_KeepsAUsedRowDuringOtherReads(t *testing.T) {
	n := newCachingNode(t, 4<<10)
	n.submit(getRequest("hot"))
	for i := range 200 {
		n.submit(getRequest(fmt.Sprint(i)))
		if !n.isCached("hot", false) {
			t.Fatalf("read %d has evicted the hot key", i)
		}
	}
	if n.isCached("0", false) {
		t.Error("the cache has evicted nothing")
	}
}

func TestRowCache_AMissCanBeCanceledWhileHitsContinue(t *testing.T) {
	n := newCachingNode(t, 1<<20)
	n.submit(getRequest("cached"))
	miss, hit := &Operation{Request: getRequest("other")}, &Operation{Request: getRequest("cached")}
	n.Submit(miss)
	n.Submit(hit)
	n.Cancel(miss)
	effects := n.TakeEffects()
	if !slices.Equal(effects.Completed, []*Operation{hit, miss}) || len(effects.Lookups) != 1 {
		t.Fatalf("got %d responses and %d lookups, want 2 and 1", len(effects.Completed), len(effects.Lookups))
	}
	effects.Lookups[0].SkipIfAbandoned()
	n.LookupDone(effects.Lookups[0])
	if n.isCached("other", false) {
		t.Error("the cache has the result of a lookup that has read nothing")
	}
}

func TestReadCached_MissesOnADivergedReplica(t *testing.T) {
	n := newCachingNode(t, 1<<20)
	n.submit(getRequest("a"))
	n.Repairs().ReportDiverged(n.Layout().Span(0))
	if n.isCached("a", false) {
		t.Error("a diverged replica serves a cached key")
	}
}

func TestRowCache_ServesAScanWhileABatchIsInFlight(t *testing.T) {
	n := newCachingNode(t, 1<<20)
	scan := scanRequest(protocol.Range{Limit: 1})
	n.submit(scan)
	n.Submit(&Operation{Request: n.setRequest("job", "new")})
	n.NextLogBatch()
	n.LogWritten(replicationtest.SegmentBytes)
	n.must(n.NextStorageBatch().WriteTo(n.disk.Store))
	n.Submit(&Operation{Request: scan})
	if len(n.TakeEffects().Lookups) > 0 {
		t.Fatal("the scan reads storage, although no response has shown the batch")
	}

	runLookup := func(op *Operation) {
		n.Submit(op)
		for _, l := range n.TakeEffects().Lookups {
			n.must(l.Run(n.disk.Store))
			n.LookupDone(l)
		}
	}
	runLookup(&Operation{Request: getRequest("job")})
	later := &Operation{Request: scan}
	runLookup(later)
	n.StorageWritten()
	checkPage(t, later, n.storedValues())
}

func TestRowCache_KeepsNeitherUnreadWritesNorSingleRemoteReads(t *testing.T) {
	n := newCachingNode(t, 1<<20)
	n.submit(scanRequest(protocol.Range{Limit: 1}))
	for i := range 100 {
		name := fmt.Sprintf("%03d", i)
		n.submit(n.setRequest(name, "event"))
		n.Submit(&Operation{Request: getRequest(name), Remote: true})
	}
	n.checkRows(n.storedValues())
	if rows := n.partitions[0].rows.Len(); rows > rowcache.MaxUnreadSplits+1 {
		t.Errorf("the cache has %d rows", rows)
	}
}

// read performs a remote read, and returns its response and the number of keys that it has looked up.
func (n *cachingNode) read(request protocol.Request) (response protocol.Response, lookedUp int) {
	op := &Operation{Request: request, Remote: true}
	n.Submit(op)
	for _, l := range n.TakeEffects().Lookups {
		n.must(l.Run(n.disk.Store))
		keys := &l.(*lookup).keys
		lookedUp += len(keys.records) - keys.hits
		n.LookupDone(l)
	}
	n.must(n.settle())
	return op.Response, lookedUp
}

func TestRowCache_ServesRemoteKeysFromTheirThirdRead(t *testing.T) {
	for _, size := range []int{10, 100 << 10} {
		n, value := newCachingNode(t, 16<<20), strings.Repeat("v", size)
		n.submit(n.setRequest("a", value))
		for i, step := range []struct {
			keys     string
			lookedUp int
		}{{"a b", 2}, {"a b", 2}, {"a b", 0}, {"a", 0}, {"a c b d", 2}, {"a c", 1}, {"a c b", 0}} {
			response, lookedUp := n.read(getRequest(strings.Fields(step.keys)...))
			if lookedUp != step.lookedUp || string(response.Records[0].Value) != value {
				t.Errorf("read %d of %d bytes looks up %d keys, want %d", i, size, lookedUp, step.lookedUp)
			}
		}
		n.submit(n.setRequest("a", value+"2"))
		if response, _ := n.read(getRequest("a", "b")); string(response.Records[0].Value) != value+"2" {
			t.Errorf("a read of %d bytes misses a write", size)
		}
	}
}

func TestRowCache_KeepsTheLimitsOfAResponse(t *testing.T) {
	n := newCachingNode(t, 16<<20)
	request := getRequest("a", "b", "c")
	for _, key := range request.Keys {
		n.submit(n.setRequest(key.Name, strings.Repeat("v", maxPageBytes/2)))
	}
	for i := range 3 {
		if response, _ := n.read(request); len(response.Records) != 2 || !response.More {
			t.Errorf("read %d has %d records and more=%v", i, len(response.Records), response.More)
		}
	}
	request = getRequest("a")
	request.ValueLimit = 1
	if response, lookedUp := n.read(request); response.Status != protocol.StatusTooLarge || lookedUp > 0 {
		t.Errorf("a cached value above the limit has the status %v after %d lookups", response.Status, lookedUp)
	}
}

func TestRowCache_LeavesMostOfItsMemoryToTheBlockCacheDuringRemoteReads(t *testing.T) {
	const limit, keys = 1 << 20, 10_000
	n := newCachingNode(t, limit)
	for i := range 3 * keys {
		n.read(getRequest(fmt.Sprint(i % keys)))
	}
	if bytes := n.CachedBytes(); bytes > limit/20 {
		t.Errorf("reads of too many keys have cached %d bytes", bytes)
	}
	for i := range 2 * keys {
		n.read(getRequest(fmt.Sprint(i / 2)))
	}
	if _, lookedUp := n.read(getRequest(fmt.Sprint(keys - 1))); lookedUp > 0 || n.CachedBytes() > limit/3 {
		t.Errorf("the last key needs %d lookups, and the cache has %d bytes", lookedUp, n.CachedBytes())
	}
}

// checkRows verifies the invariants of the cache against the applied values.
func (n *cachingNode) checkRows(applied map[string]string) { n.must(n.cache.Check(applied)) }
