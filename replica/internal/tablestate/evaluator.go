package tablestate

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/history"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
	"github.com/skshohagmiah/clusterkit/ring"
)

// timeoutScanInterval is how often Tick looks for operations whose timeout has passed.
const timeoutScanInterval = 500 * time.Millisecond

// Config holds the parameters of an Evaluator.
type Config struct {
	// CacheBytes limits the row cache. With 0, the node has none.
	CacheBytes int64
	// QueueBytes limits the writes that wait for admission or for a lock. It must be positive.
	QueueBytes int
}

// Effects is what the inputs of an Evaluator have produced for the driver, which owns it.
type Effects struct {
	// Completed are the operations that have their Response.
	Completed []*Operation
	// NeedsRevisions means that NeededRevisionOffset has a new result.
	NeedsRevisions bool
	// LogEvents are for the state machines, in the order in which they have happened.
	LogEvents []LogEvent

	// reads counts the operations in Completed that are an OpGet.
	reads int
	// clientChanges counts the records in Completed toward maxClientChanges.
	clientChanges int
	// unpacked has the packed changes that watches have read, so that all watches of a key share one copy.
	// unpackedBytes is the sum of their sizes.
	unpacked      map[entryID]unpackedChanges
	unpackedBytes int
}

// Evaluator serves the requests for all partitions on one node. It is not safe for concurrent use, and must not run
// concurrently with its replication.Node.
type Evaluator struct {
	config  Config
	node    *replication.Node
	nodeID  string
	effects Effects

	clock           *uptime.Clock
	lastTimeoutScan time.Duration
	// wallTime is the time of the wall clock, from 0 to format.MaxWallTime. Only wall-clock deadlines depend on it.
	wallTime time.Duration

	hash   ring.Hash
	drops  dropSet
	sealed sealedTables
	// hasMachines means that the catalog has a state machine.
	hasMachines bool
	// neededOffset is the highest Offsets.Revision that a primary has asked for.
	neededOffset uint64
	// partitions has the local replicas by index. It may be shorter than the layout.
	partitions []*partition
	sleepers   sleepers
	cache      *rowcache.Cache

	// queuedBytes is the sum of primary.queuedBytes over all local primaries.
	queuedBytes int
	// blocked are the primaries with queued writes.
	blocked worklist.Queue
	// clearedNames is shared by the histories of all partitions.
	clearedNames history.ClearedNames
	// purgeLookups counts the pages of purges in flight.
	purgeLookups int

	builder    format.Builder
	lockEnv    locks.Env
	lastLockID uint64
	// expirations counts the records that this node has expired, by table.
	expirations map[string]*int64
}

// partition is what the tables keep for a local replica, whatever its role.
type partition struct {
	*replication.Partition
	evaluator *Evaluator
	// primary is nil unless this node is the primary.
	primary *primary
	trimmed trimmedReceipts
	history history.History
	// rows is the partition's part of the row cache, or nil.
	rows *rowcache.Set
	// mayHaveRevealedBatch means that a read may have responded with a change of the storage batch in flight.
	mayHaveRevealedBatch bool
}

// New returns the evaluator for a node that has not recovered its replicas yet. It becomes the node's listener.
func New(config Config, node *replication.Node, clock *uptime.Clock) *Evaluator {
	e := &Evaluator{
		config: config, node: node, nodeID: node.Config().NodeID, clock: clock, cache: rowcache.New(config.CacheBytes),
		clearedNames: history.ClearedNames{},
	}
	e.lockEnv = e.newLockEnv()
	node.SetListener(listener{e})
	return e
}

// SetHash sets the function that maps keys to partitions. Call it before the node gets its first topology.
func (e *Evaluator) SetHash(hash ring.Hash) { e.hash = hash }

// partition returns the local replica with the given index, or nil.
func (e *Evaluator) partition(index int) *partition {
	if index < 0 || index >= len(e.partitions) {
		return nil
	}
	return e.partitions[index]
}

// route returns the local replica for a request whose sender knows count partitions. It returns nil if the node has
// none, or does not have that layout.
func (e *Evaluator) route(index, count int) *partition {
	if e.node.Topology() == nil || e.node.IsSplitting() || count != e.node.Layout().Partitions {
		return nil
	}
	return e.partition(index)
}

// CompletedReads returns how many reads of keys the next Effects has so far.
func (e *Evaluator) CompletedReads() int { return e.effects.reads }

// TakeEffects returns what the inputs since the last call have produced.
func (e *Evaluator) TakeEffects() Effects {
	effects := e.effects
	e.effects = Effects{}
	return effects
}

// Tick expires locks, records and operations. Call it every uptime.TickInterval, and then the Tick of the node, which
// sends the entries that it has proposed.
func (e *Evaluator) Tick() {
	scanTimeouts := e.clock.Monotonic()-e.lastTimeoutScan >= timeoutScanInterval
	if scanTimeouts {
		e.lastTimeoutScan = e.clock.Monotonic()
	}
	e.wakeSleepers()
	for replica := range e.node.Awake {
		if p := e.partitions[replica.Index()]; p.primary != nil {
			p.visit(scanTimeouts)
		}
	}
	e.admitBlocked()
	e.cache.FreeDiscarded()
}

// visit does the work of a tick in a primary. nextWork must know all of it.
func (p *partition) visit(scanTimeouts bool) {
	hasLease := p.primary.HasLease()
	p.primary.locks.Tick()
	p.advanceClock(hasLease)
	p.continueClears()
	p.continuePurge()
	p.continueSweeps()
	p.checkpointClock()
	p.evaluator.requestRevisions(p.primary)
	if scanTimeouts {
		p.expireOperations(hasLease)
	}
}

// Status is a summary of an Evaluator's state, for metrics and tests.
type Status struct {
	// QueuedBytes is the size of the writes that wait for admission or for a lock.
	QueuedBytes int
	// HistoryBytes is the size of the older entries that the node keeps for watches.
	HistoryBytes int
	// CachedBytes is the result of Evaluator.CachedBytes.
	CachedBytes int64
	// Operations is the number of operations in progress on the open primaries, including watches. OverlayKeys is the
	// number of keys in their overlays.
	Operations, OverlayKeys int
	// Expirations has the number of records that this node has expired as their primary, by table.
	Expirations map[string]int64
}

// Status returns a summary of the state. The caller owns the result.
func (e *Evaluator) Status() Status {
	status := Status{QueuedBytes: e.queuedBytes, CachedBytes: e.cache.Bytes()}
	status.Expirations = make(map[string]int64, len(e.expirations))
	for table, count := range e.expirations {
		status.Expirations[table] = *count
	}
	for _, p := range e.partitions {
		if p == nil {
			continue
		}
		status.HistoryBytes += p.history.Bytes()
		if p.IsOpenPrimary() {
			status.Operations += p.primary.operations.Len()
			status.OverlayKeys += len(p.primary.overlay.records)
		}
	}
	return status
}
