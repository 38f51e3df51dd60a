package cache

import (
	"maps"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// entryOverhead is the memory of an entry without its key and value. In otter v2.4.0 that is a node of 112 bytes, and
// a share of the hash table and the frequency sketch. TestShard_HeapStaysNearMaxBytes checks it.
const entryOverhead = 160

// A term is one epoch of one partition. Only one process ever owns a key in a given term.
type term struct {
	partition int
	epoch     uint64
}

// hasEnded reports whether a topology has a later term of the partition.
func (t term) hasEnded(in *topology.Topology) bool {
	return t.partition < len(in.Partitions) && in.Partitions[t.partition].Epoch > t.epoch
}

// entryID identifies one variant of a key. During a deployment, the nodes may have different value types. Each type
// has its own entries, so that no node gets a value that lacks one of its fields.
type entryID struct {
	key      string
	typeHash uint64
}

// item is an entry on its way to the next owner.
type item struct {
	id    entryID
	value []byte
	// expires is zero if the entry has no TTL.
	expires time.Time
}

// bytes returns the size of the item, as Options.MaxBytes counts it.
func (it item) bytes() int64 { return entryOverhead + int64(len(it.id.key)) + int64(len(it.value)) }

type entry struct {
	term     term
	response response
}

// entryBytes uses the capacity of the response, which includes the allocator's rounding.
func entryBytes(key string, e entry) int64 {
	return entryOverhead + int64(len(key)) + int64(cap(e.response))
}

// flight is the loader's side of a load. It counts the waiters.
type flight interface {
	// join adds a waiter. It returns false if it is too late for that.
	join(isNested bool) bool
	// leave removes a waiter that has given up.
	leave()
}

// sharedLoad is a load in flight, and the callers that wait for it.
type sharedLoad struct {
	term    term
	flight  flight
	waiters []func(response)
}

// shard holds one node's entries and its loads in flight. It is safe for concurrent use.
//
// Each request first confirms that this node owns the key, and then uses only an entry or a load of that term.
// Consider a Get that starts after an Invalidate has succeeded in term T:
//
//   - If the Get runs in T, it uses the same shard. The Invalidate removed the entry and detached the load. A detached
//     load takes no more waiters and stores nothing.
//   - If it runs in a later term, its load began after T ended, and so after the Invalidate was called. Or its entry
//     was copied from T, where the first case applies; see handover.go.
//   - It cannot run in an earlier term, because terms do not overlap.
//
// Entries stay valid through a lapsed lease or an aborted move, because no Invalidate succeeds while there is no owner.
//
// The shard does not use otter's loading, which knows no terms; see scripts/dependencies/otter-*.sh for further
// reasons.
type shard struct {
	entries       *otter.Cache[entryID, entry]
	maxEntryBytes int64
	counters      *counters
	ttl           time.Duration

	// mu makes the end of a load atomic with respect to invalidate. A hit does not take it.
	mu    sync.Mutex
	loads map[entryID]*sharedLoad
	terms map[term]bool   // the terms that may have entries
	types map[uint64]bool // the value types that may have entries or loads
}

// newShard returns an empty shard, which the caller must close. The options must be valid.
func newShard(o Options, counters *counters) *shard {
	config := &otter.Options[entryID, entry]{
		MaximumWeight: uint64(o.MaxBytes), //#nosec G115 -- it is positive
		Weigher: func(id entryID, e entry) uint32 {
			return uint32(entryBytes(id.key, e)) //#nosec G115 -- at most maxEntryBytes
		},
		// By default otter evicts on new goroutines, which can fall behind and outlive the node.
		Executor: func(task func()) { task() },
		OnAtomicDeletion: func(event otter.DeletionEvent[entryID, entry]) {
			if event.Cause == otter.CauseOverflow {
				counters.evictions.Add(1)
			}
		},
	}
	if o.TTL > 0 {
		config.ExpiryCalculator = otter.ExpiryWriting[entryID, entry](o.TTL)
	}
	return &shard{
		entries:       otter.Must(config),
		maxEntryBytes: min(o.MaxBytes, math.MaxUint32),
		counters:      counters,
		ttl:           o.TTL,
		types:         make(map[uint64]bool),
		loads:         make(map[entryID]*sharedLoad),
		terms:         make(map[term]bool),
	}
}

// lookup returns the cached response for a key that this node owns in term t.
func (s *shard) lookup(id entryID, t term) (response, bool) {
	e, found := s.entries.GetIfPresent(id)
	if !found || e.term != t {
		return nil, false
	}
	s.counters.hits.Add(1)
	return e.response, true
}

// miss is a request for a key that this node owns in a term.
type miss struct {
	id       entryID
	term     term
	isNested bool
	// start begins a load with one waiter. It must call done once, on another goroutine.
	start func(done func(response)) flight
	// respond is called once, and must not block.
	respond func(response)
}

// load joins or starts a load. A caller that gives up before the response must call the result, at most once.
func (s *shard) load(m miss) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, found := s.lookup(m.id, m.term); found { // A load may have finished since the caller's lookup.
		m.respond(r)
		return func() {}
	}
	s.counters.misses.Add(1)
	if load := s.loads[m.id]; load != nil && load.term == m.term && load.flight.join(m.isNested) {
		load.waiters = append(load.waiters, m.respond)
		return load.flight.leave
	}
	id := entryID{strings.Clone(m.id.key), m.id.typeHash} // The caller's key may be part of a large string.
	load := &sharedLoad{term: m.term, waiters: []func(response){m.respond}}
	s.loads[id], s.types[id.typeHash] = load, true
	load.flight = m.start(func(r response) { s.finishLoad(id, load, r) })
	return load.flight.leave
}

func (s *shard) finishLoad(id entryID, load *sharedLoad, r response) {
	s.mu.Lock()
	if s.loads[id] == load {
		delete(s.loads, id)
		if r.status() == statusOK {
			s.store(id, entry{term: load.term, response: r})
		}
	}
	s.mu.Unlock()
	for _, respond := range load.waiters {
		respond(r)
	}
}

// store adds an entry, unless it is too large. The caller holds s.mu.
func (s *shard) store(id entryID, e entry) {
	if entryBytes(id.key, e) <= s.maxEntryBytes {
		s.entries.Set(id, e)
		s.terms[e.term], s.types[id.typeHash] = true, true
	}
}

// adopt adds an entry of the previous owner to term t, unless this node has loaded the key already.
func (s *shard) adopt(it item, t term) {
	lifetime := s.ttl
	if !it.expires.IsZero() {
		if lifetime = time.Until(it.expires); lifetime <= 0 {
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, found := s.entries.GetEntryQuietly(it.id); found && e.Value.term.epoch >= t.epoch {
		return
	}
	s.store(it.id, entry{term: t, response: newResponse(statusOK, it.value)})
	if lifetime < s.ttl {
		s.entries.SetExpiresAfter(it.id, lifetime)
	}
}

// invalidate removes the entries of a key, and detaches its loads.
func (s *shard) invalidate(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for typeHash := range s.types {
		delete(s.loads, entryID{key, typeHash})
		s.entries.Invalidate(entryID{key, typeHash})
	}
}

// release removes the entries of the terms that have ended, and passes them to keep. It scans the entries only if
// there is such a term.
func (s *shard) release(hasEnded func(term) bool, keep func(term, item)) {
	s.mu.Lock()
	before := len(s.terms)
	maps.DeleteFunc(s.terms, func(t term, _ bool) bool { return hasEnded(t) })
	unchanged := len(s.terms) == before
	s.mu.Unlock()
	if unchanged {
		return
	}
	for id, e := range s.entries.All() {
		if !hasEnded(e.term) {
			continue
		}
		now := time.Now()
		if current, found := s.entries.GetEntryQuietly(id); found && current.Value.term == e.term {
			it := item{id: id, value: current.Value.response[1:]}
			if s.ttl > 0 {
				it.expires = now.Add(current.ExpiresAfter())
			}
			keep(e.term, it)
			s.entries.Invalidate(id) // If a load has just replaced the entry, this costs one more load.
		}
	}
}

func (s *shard) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.loads)
	s.entries.InvalidateAll()
	s.entries.StopAllGoroutines()
}
