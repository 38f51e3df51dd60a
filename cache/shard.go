package cache

import (
	"maps"
	"math"
	"strings"
	"sync"

	"github.com/maypok86/otter/v2"
)

// entryOverhead is the memory of an entry without its key and value. In otter v2.4.0 that is a node of 112 bytes, and
// a share of the hash table and the frequency sketch. TestShard_HeapStaysNearMaxBytes checks it.
const entryOverhead = 160

// A term is one epoch of one partition. Only one process ever owns a key in a given term.
type term struct {
	partition int
	epoch     uint64
}

type entry struct {
	term     term
	response response
}

// entryBytes uses the capacity of the response, which includes the allocator's rounding.
func entryBytes(key string, e entry) int64 {
	return entryOverhead + int64(len(key)) + int64(cap(e.response))
}

// sharedLoad is a load in flight, and the callers that wait for it.
type sharedLoad struct {
	term    term
	waiters []func(response)
}

// shard holds one node's entries and its loads in flight. It is safe for concurrent use.
//
// Each request first confirms that this node owns the key, and then uses only an entry or a load of that term.
// Consider a Get that starts after an Invalidate has succeeded in term T:
//
//   - If the Get runs in T, it uses the same shard. The Invalidate removed the entry and detached the load. A detached
//     load takes no more waiters and stores nothing.
//   - If it runs in a later term, its load began after T ended, and so after the Invalidate was called.
//   - It cannot run in an earlier term, because terms do not overlap.
//
// Entries stay valid through a lapsed lease or an aborted move, because no Invalidate succeeds while there is no owner.
//
// The shard does not use otter's loading, which knows no terms; see findings/otter-*.sh for further reasons.
type shard struct {
	entries       *otter.Cache[string, entry]
	maxEntryBytes int64
	counters      *counters
	startLoad     func(key string, done func(response))

	// mu makes the end of a load atomic with respect to invalidate. A hit does not take it.
	mu    sync.Mutex
	loads map[string]*sharedLoad
	terms map[term]bool // the terms that may have entries
}

// newShard returns an empty shard, which the caller must close. The options must be valid.
func newShard(o Options, counters *counters, startLoad func(key string, done func(response))) *shard {
	config := &otter.Options[string, entry]{
		MaximumWeight: uint64(o.MaxBytes), //#nosec G115 -- it is positive
		Weigher: func(key string, e entry) uint32 {
			return uint32(entryBytes(key, e)) //#nosec G115 -- at most maxEntryBytes
		},
		// By default otter evicts on new goroutines, which can fall behind and outlive the node.
		Executor: func(task func()) { task() },
		OnAtomicDeletion: func(event otter.DeletionEvent[string, entry]) {
			if event.Cause == otter.CauseOverflow {
				counters.evictions.Add(1)
			}
		},
	}
	if o.TTL > 0 {
		config.ExpiryCalculator = otter.ExpiryWriting[string, entry](o.TTL)
	}
	return &shard{
		entries:       otter.Must(config),
		maxEntryBytes: min(o.MaxBytes, math.MaxUint32),
		counters:      counters,
		startLoad:     startLoad,
		loads:         make(map[string]*sharedLoad),
		terms:         make(map[term]bool),
	}
}

// lookup returns the cached response for a key that this node owns in term t.
func (s *shard) lookup(key string, t term) (response, bool) {
	e, found := s.entries.GetIfPresent(key)
	if !found || e.term != t {
		return nil, false
	}
	s.counters.hits.Add(1)
	return e.response, true
}

// load joins or starts the load of a key that this node owns in term t. It calls respond once, which must not block.
func (s *shard) load(key string, t term, respond func(response)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, found := s.lookup(key, t); found { // A load may have finished since the caller's lookup.
		respond(r)
		return
	}
	s.counters.misses.Add(1)
	if load := s.loads[key]; load != nil && load.term == t {
		load.waiters = append(load.waiters, respond)
		return
	}
	ownKey := strings.Clone(key) // The caller's key may be part of a large string.
	load := &sharedLoad{term: t, waiters: []func(response){respond}}
	s.loads[ownKey] = load
	s.startLoad(ownKey, func(r response) { s.finishLoad(ownKey, load, r) })
}

func (s *shard) finishLoad(key string, load *sharedLoad, r response) {
	s.mu.Lock()
	if s.loads[key] == load {
		delete(s.loads, key)
		e := entry{term: load.term, response: r}
		if r.status() == statusOK && entryBytes(key, e) <= s.maxEntryBytes {
			s.entries.Set(key, e)
			s.terms[load.term] = true
		}
	}
	s.mu.Unlock()
	for _, respond := range load.waiters {
		respond(r)
	}
}

// invalidate removes the entry of a key, and detaches its load.
func (s *shard) invalidate(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.loads, key)
	s.entries.Invalidate(key)
}

// release frees the entries of the terms that have ended. It scans the entries only if there is such a term.
func (s *shard) release(hasEnded func(term) bool) {
	s.mu.Lock()
	before := len(s.terms)
	maps.DeleteFunc(s.terms, func(t term, _ bool) bool { return hasEnded(t) })
	unchanged := len(s.terms) == before
	s.mu.Unlock()
	if unchanged {
		return
	}
	for key, e := range s.entries.All() {
		if hasEnded(e.term) {
			s.entries.Invalidate(key) // If a load has just replaced the entry, this costs one more load.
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
