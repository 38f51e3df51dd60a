package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/history"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// TickInterval is how often the driver calls Tick.
	TickInterval = uptime.TickInterval
	// timeoutScanInterval is how often Tick looks for operations whose timeout has passed.
	timeoutScanInterval = 500 * time.Millisecond
)

// Config holds the parameters of an Engine. All sizes and durations must be positive.
type Config struct {
	// NodeID is the ID of this node in the topology.
	NodeID string
	// HasLease reports whether this node is the partition's primary in that epoch and holds a lease now.
	HasLease func(partition int, epoch uint64) bool
	// MayCopy, if set, reports whether the local learner with that session may replicate. Until then it cannot
	// become in-sync. The driver calls CopyAllowed when the result becomes true.
	MayCopy func(partition int, session uint64) bool
	// Volatile means that there is no log on disk. Entries count as stored immediately.
	Volatile bool
	// SegmentBytes is the capacity of one log segment. The limits of the replication queues are fractions
	// of it. It must be more than four times the size of the largest write: a new segment repeats
	// maxUnappliedBytes, the write that has crossed that limit, and the smaller entry that expires its old records.
	SegmentBytes int
	// RetainBytes is the memory for applied entries. They serve followers that catch up, prefix watches,
	// retries and the validation of reads. Older entries go to the archive if a replica needs them.
	RetainBytes int
	// CacheBytes limits the row cache. With 0, the engine has none.
	CacheBytes int64
	// QueueBytes limits the writes that wait for admission or for the lock of their tag.
	QueueBytes int
	// BusyCallers is the number of concurrent callers above which the node uses group commit. With 0, it never does.
	BusyCallers int
	// SlowThreshold is how long a replica may be behind all others; see health.go.
	SlowThreshold time.Duration
}

// maxUnappliedBytes limits the unapplied entries of the node, so that they always fit in a new segment.
func (c *Config) maxUnappliedBytes() int { return c.SegmentBytes / 2 }

// maxProposedBytes limits the unapplied entries of all partitions that the node is the primary of.
func (c *Config) maxProposedBytes() int { return c.SegmentBytes / 8 }

// maxUnorderedBytes is a node's share of each log; see SendLimit. The shares of all nodes and the entries that a
// node has proposed itself cannot fill its log.
func (c *Config) maxUnorderedBytes(nodes int) int { return c.maxUnappliedBytes() / (4 * nodes) }

// maxPartitionBytes limits the unapplied entries of one partition on its primary.
func (c *Config) maxPartitionBytes() int { return c.SegmentBytes / 32 }

// maxBatchBytes is the size at which a log batch or a storage batch is complete. It is also the most
// that a primary sends to a follower without an acknowledgement.
func (c *Config) maxBatchBytes() int { return c.SegmentBytes / 16 }

// quantumBytes is how much one partition adds to a batch or message in one round-robin pass.
// The upper limit keeps a packet within the size that a connection carries and that the smallest log accepts.
func (c *Config) quantumBytes() int { return min(c.SegmentBytes/128, 1<<20) }

// Effects is the work that the driver must start. The driver owns the slices.
type Effects struct {
	// Completed are the operations that have their Response.
	Completed []*Operation
	// Lookups must be run. They may run concurrently with each other and with all other work.
	Lookups []Lookup
	// Checksums must be opened immediately. Compared are the comparisons that have their result.
	Checksums []*compare.Checksum
	Compared  []*compare.Comparison
	// Peers are the nodes for which AppendMessages has new messages.
	Peers []string
	// LogReady means that NextLogBatch may have work, and StorageReady that NextStorageBatch may have.
	LogReady, StorageReady bool
	// Flush asks the driver to make all storage batches durable that it has reported as written.
	Flush bool
	// CheckLag asks the driver to call CheckLag after LagCheckInterval.
	CheckLag bool
	// Patch replaces a damaged span, or is nil.
	Patch *repair.Patch
	// Verifications are spans that the driver must read from disk to find their damage.
	Verifications []kv.Span

	Snapshots   []*OutgoingSnapshot
	Installs    []*IncomingSnapshot
	Drops       []Drop
	Memberships []lag.MembershipChange
	Notices     []Notice

	CatchUpTasks []catchup.Task
	CopyReports  []CopyReport

	// StateChanged means that TopologyVersion, IsOpen, Drained, DamageReports or Impairment may have a new result.
	StateChanged bool
	// WakeAt is the time at which the driver must call Advance and TakeEffects even if it has no input, or 0.
	// It replaces the previous value.
	WakeAt time.Duration

	// clientChanges counts the records in Completed toward maxClientChanges.
	clientChanges int
}

// Engine holds the state of all partitions on one node. It is not safe for concurrent use.
// Create it with Recovery.Finish.
type Engine struct {
	config  Config
	effects Effects

	clock           *uptime.Clock
	lockEnv         locks.Env
	lastTimeoutScan time.Duration
	// wallTime is the time of the wall clock, from 0 to MaxWallTime. Only wall-clock deadlines depend on it.
	wallTime time.Duration

	// topology is the last applied topology, or nil. nextTopology waits for a change of the layout.
	topology, nextTopology *topology.Topology
	hash                   ring.Hash
	offsets                topology.Offsets
	drops                  dropSet
	// sealed is the result of sealedTables for the topology.
	sealed map[string]bool
	// neededOffset is the highest Offsets.Revision that a primary has asked for.
	neededOffset uint64
	layout       format.Layout
	// partitions has an element for every partition of the layout. It is nil without a local replica.
	partitions []*partition

	wal        walState
	rounds     *rounds.Scheduler
	storage    storageState
	cache      *rowcache.Cache
	repairs    *repair.Repairer
	comparer   *compare.Comparer
	catchUpLog *catchup.Log
	copies     *catchup.Tracker
	peers      map[string]*peer
	// peerOrder has the keys of peers in a deterministic order.
	peerOrder []string

	lag *lag.Monitor

	// usage is the sum of partition.usage over all local replicas; setUsage maintains it. The engine limits
	// unapplied, because a rotation copies every unapplied entry into the new segment.
	usage usage
	// queuedBytes is the sum of primary.queuedBytes over all local primaries.
	queuedBytes int
	// trimThreshold is the value of usage.retained at which the logs are trimmed next.
	trimThreshold int
	// blocked are the primaries with queued writes. starved are the followers that have dropped entries.
	blocked, starved worklist.Queue

	// purgeLookups counts the pages of purges in flight.
	purgeLookups int

	builder    format.Builder
	lastLockID uint64
	// expirations counts the records that this node has expired, by table.
	expirations map[string]*int64
}

// usage counts the bytes of log entries in memory.
type usage struct {
	// retained are applied entries. unapplied are the other entries and the admitted writes.
	retained, unapplied int
	// proposed is the part of unapplied that belongs to primaries with enough in-sync replicas.
	// Invariant: proposed <= unapplied.
	proposed int
}

// partitionState is the state of a local replica.
type partitionState uint8

const (
	// partitionActive is a replica that takes part in replication.
	partitionActive partitionState = iota
	// partitionInstalling waits for storage to replace its data by a snapshot.
	partitionInstalling
	// partitionDropping waits for storage to delete its data.
	partitionDropping
)

// partition is this node's replica of a partition.
type partition struct {
	index   int
	state   partitionState
	replica *replog.Replica
	// primary is nil unless this node is the primary. follower is used otherwise.
	primary  *primary
	follower followerRole
	compare  *compare.Partition
	repair   *repair.Partition

	// tail has the entries before the log.
	tail    *catchup.Tail
	trimmed trimmedReceipts
	history history.History
	// rows is the partition's part of the row cache, or nil.
	rows *rowcache.Set
	// applied is the last entry that StorageWritten has reported, so a lookup may see later ones.
	// Invariant: log().Base().Index <= applied.Index <= Applicable().
	applied format.AppliedState
	// applying is true while the storage batch in flight has entries of this partition, and during its Patch.
	applying bool
	// mayHaveRevealedBatch means that a read may have responded with a change of that batch.
	mayHaveRevealedBatch bool
	// incomingDrop is the ClearedDrop of the last batch or snapshot that the engine has passed to storage.
	incomingDrop uint64
	// afterApply starts the install or the drop that waits for that batch.
	afterApply func()
	// deleted is true between SpanDeleted and Dropped.
	deleted bool
	// loggedCommit is the commit index in the last log record.
	loggedCommit uint64
	// recoveredCommit is the commit index that Recovery found. Only the older segment may have the
	// entries up to it.
	recoveredCommit uint64
	// confirmed maps a node that has left the in-sync set to a position that it had acknowledged.
	confirmed map[string]replog.Position

	usage usage
	// installs counts the snapshots that have replaced the replica.
	installs uint64
}

// Applied returns the state of the last entry that storage has reported. A lookup may see later ones. The caller must
// not modify it.
func (p *partition) Applied() *format.AppliedState { return &p.applied }

// IsActive reports false while a snapshot replaces the replica's data, and while the replica is being deleted.
func (p *partition) IsActive() bool { return p.state == partitionActive }

// IsDropping reports whether the replica is being deleted, or has been.
func (p *partition) IsDropping() bool { return p.state == partitionDropping }

// IsApplying reports whether a storage batch or a patch of the replica is in flight.
func (p *partition) IsApplying() bool { return p.applying }

// IsDamaged reports whether storage may lack keys of the replica, or have wrong ones.
func (p *partition) IsDamaged() bool { return p.repair.IsDamaged() }

// IsOpenPrimary reports whether this node is the primary, and has applied all entries of earlier epochs.
func (p *partition) IsOpenPrimary() bool { return p.primary != nil && p.primary.open }

// Installs counts the snapshots that have replaced the replica's data.
func (p *partition) Installs() uint64 { return p.installs }

// Log returns the entries in memory. The caller must not modify it.
func (p *partition) Log() *replog.Log { return p.replica.Log() }

// LastIndex returns the index of the last entry.
func (p *partition) LastIndex() uint64 { return p.Log().Last().Index }

// partition returns the local replica with the given index, or nil.
func (e *Engine) partition(index int) *partition {
	if index < 0 || index >= len(e.partitions) {
		return nil
	}
	return e.partitions[index]
}

// Advance sets the time of the following inputs. The time must not decrease.
func (e *Engine) Advance(now time.Duration) {
	if gap := e.clock.Advance(now); gap > 0 {
		e.lag.Disk().Exclude(gap)
	}
}

// TakeEffects returns the work that the inputs since the last call have caused.
func (e *Engine) TakeEffects() Effects {
	reads := 0
	for _, op := range e.effects.Completed {
		if op.Request.Op == protocol.OpGet {
			reads++
		}
	}
	e.rounds.ObserveReads(reads)
	e.effects.WakeAt = e.rounds.Advance()
	e.applyLogWriteDelay()
	effects := e.effects
	e.effects = Effects{}
	return effects
}

// Lag returns the monitor of slow replicas and of the own disk. The driver calls its Check for Effects.CheckLag.
func (e *Engine) Lag() *lag.Monitor { return e.lag }

// Rounds returns the state of group commit. The driver reports the CPU utilization to it.
func (e *Engine) Rounds() *rounds.Scheduler { return e.rounds }

// Tick does the work that depends on time. Call it every TickInterval.
func (e *Engine) Tick() {
	e.tickTables()
	e.tickReplication()
}

// tickTables expires locks, records and operations. tickReplication sends the entries that it has proposed.
func (e *Engine) tickTables() {
	scanTimeouts := e.clock.Monotonic()-e.lastTimeoutScan >= timeoutScanInterval
	if scanTimeouts {
		e.lastTimeoutScan = e.clock.Monotonic()
	}
	for _, p := range e.partitions {
		if p == nil || p.primary == nil {
			continue
		}
		hasLease := p.primary.HasLease()
		p.primary.locks.Tick()
		e.advanceClock(p, hasLease)
		e.continueClears(p)
		e.continuePurge(p)
		e.continueSweeps(p)
		e.checkpointClock(p)
		e.requestRevisions(p.primary)
		if scanTimeouts {
			e.expireOperations(p, hasLease)
		}
	}
	e.admitBlocked()
	e.cache.FreeDiscarded()
}

func (e *Engine) tickReplication() {
	e.lag.Tick()
	for _, p := range e.partitions {
		if p == nil {
			continue
		}
		if !p.tail.IsEmpty() {
			p.tail.Release(e.neededAfter(p))
		}
		e.scheduleApply(p)
		if p.primary != nil {
			p.primary.lag.Tick()
			e.scheduleWork(p)
		}
	}
	e.wal.tick()
	e.effects.LogReady = e.effects.LogReady || e.wal.areCommitsDue()
	e.repairs.Continue()
	for _, id := range e.peerOrder {
		e.peers[id].link.Tick()
	}
	e.measureCopies()
	e.lag.Disk().Tick()
	e.wakePeers()
}

// Stop ends all primary roles, which completes their operations. A stale read completes when the driver
// cancels it. The driver must not call SetTopology afterwards.
func (e *Engine) Stop() {
	for _, p := range e.partitions {
		if p != nil && p.primary != nil {
			e.suspend(p)
		}
	}
}

// scheduleWork schedules the work that a change of the partition has made possible.
func (e *Engine) scheduleWork(p *partition) {
	e.updateRole(p)
	if p.primary != nil {
		p.primary.rounds.Update(!p.primary.open || p.primary.revoked || len(p.primary.awaitingLog) > 0)
	}
	e.scheduleLogWrite(p)
	e.updateUsage(p)
	p.compare.Continue()
	if !e.mayDelayApply(p) {
		e.scheduleApply(p)
	}
	if p.primary == nil {
		e.scheduleAck(p)
		return
	}
	p.primary.lag.Measure()
	for _, m := range p.primary.followers {
		e.scheduleAppend(p, m)
		m.lag.PromoteIfReady()
	}
	e.releasePrimaryOnly(p)
	if p.primary.revoked && e.Drained(p.index) {
		e.effects.StateChanged = true
	}
}

// updateUsage updates the node's usage with that of the partition.
func (e *Engine) updateUsage(p *partition) {
	log := p.Log()
	next := usage{
		retained:  log.Bytes(log.Base().Index, p.applied.Index),
		unapplied: log.Bytes(p.applied.Index, log.Last().Index),
	}
	if p.primary != nil {
		next.unapplied += p.primary.reservedBytes
		// A partition that lacks replicas keeps its entries for long, and must not block the others.
		if p.replica.InSync() >= e.topology.MinInSyncReplicas() {
			next.proposed = next.unapplied
		}
	}
	e.setUsage(p, next)
}

func (e *Engine) setUsage(p *partition, next usage) {
	e.usage.retained += next.retained - p.usage.retained
	e.usage.unapplied += next.unapplied - p.usage.unapplied
	e.usage.proposed += next.proposed - p.usage.proposed
	p.usage = next
}

// hasLogRoom reports whether the node may add entries to its logs.
func (e *Engine) hasLogRoom() bool { return e.usage.unapplied < e.config.maxUnappliedBytes() }
