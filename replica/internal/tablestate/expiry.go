package tablestate

import (
	"bytes"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// Expiry
//
// A key with a TTL may be a lock. It must not expire early, must not expire while its holder cannot renew it, and must
// not reappear. Wall clocks guarantee none of that, so a deadline is a value of the partition's own clock. Suppose a
// key is written at 100 s on that clock, with a TTL of 10 s, and 4 s later the partition cannot commit for a minute.
// The clock stands at 104 s during the outage, so the holder still has 6 s afterwards to renew the key.
//
//  1. advanceClock adds the primary's uptime to the clock, but only while the partition accepts writes. Every entry
//     except an epoch mark records the clock. For a full disk, see clockPause.
//  2. A put stores the deadline in the record, and adds a key to the expiry index, which sorts a bucket by deadline.
//  3. The primary appends an entry that removes the record when an operation finds it overdue (expireOverdue), or
//     when a sweep of the index does (continueSweep).
//
// Invariants:
//
//   - The clock never decreases along the log, and runs no faster than the primary's monotonic time.
//   - A record expires only through an entry, so all replicas and watchers agree. A read waits for that entry. If the
//     primary cannot append it, the read returns the overdue record.
//   - Every record with a deadline is in the index. The index may also have obsolete keys, because a blind put does
//     not read the old deadline. A sweep therefore checks the record before it expires it.
//
// A failover sets the clock back to that of the last entry, which can only delay an expiry. A record that a read had
// merely hidden would reappear then. The new primary knows no deadlines, so it starts with a sweep.
//
// A table can use the wall clock instead. deadline.go describes what differs then.

const (
	// maxSweepKeys is the maximum number of records that one entry of a sweep expires.
	maxSweepKeys = 1024
	// minClockCheckpoint is the shortest interval at which an idle partition logs its clock.
	minClockCheckpoint = time.Second
	// maxTransferSetback is how far a planned move may set the clock back. A busy partition thus needs no extra entry.
	maxTransferSetback = 100 * time.Millisecond
	// sweepRetryInterval is the pause after a sweep has found damage.
	sweepRetryInterval = time.Second
)

// expiry is the primary's state for expiring the records of one clock. The zero value starts with a sweep.
type expiry struct {
	// next is a lower bound of the deadlines in the index, apart from those that the sweep in progress covers.
	next time.Duration
	// sweep is the next page of the sweep in progress, or nil. running is true during its lookup.
	sweep   *sweepLookup
	running bool
	// lastIndex is the last entry of a sweep. The next page waits until it is applied.
	lastIndex uint64
	// retryAt is the earliest time of the next page.
	retryAt uptime.Time
}

// observeDeadline makes a later sweep cover a deadline, unless that is 0.
func (pr *primary) observeDeadline(d format.Deadline) {
	if d != 0 {
		expiry := &pr.expiry[d.Clock()]
		expiry.next = min(expiry.next, d.Time())
	}
}

// countExpiration counts the expiry of a storage key, if that is a table's record.
func (e *Evaluator) countExpiration(key []byte) {
	table, _, isRecord := bytes.Cut(format.QualifiedNameOf(key), []byte{0})
	if !isRecord {
		return
	}
	count := e.expirations[string(table)]
	if count == nil {
		if e.expirations == nil {
			e.expirations = make(map[string]*int64)
		}
		count = new(int64)
		e.expirations[string(table)] = count
	}
	*count++
}

// expireOverdue appends an entry that expires the overdue records among keys, if there are any. stored
// holds the result of a pinned lookup. It reports false if such records may remain, because the partition cannot
// append entries or the entry is full.
func (p *partition) expireOverdue(keys [][]byte, stored []format.Record) bool {
	if !p.primary.CanPropose() {
		return false
	}
	primary := p.primary
	entry := p.newEntry(nil)
	for i := 0; i < len(stored) && entry.Size() < protocol.MaxWriteBytes; i++ {
		if current := primary.overlay.current(keys[i], stored[i]); current.IsOverdue(entry.Now) {
			entry.Remove(format.ChangeExpire, keys[i], current.Record)
			// A read may name a key twice. This hides the record until propose adds the real change.
			primary.overlay.put(keys[i], format.Record{}, p.LastIndex()+1)
		}
	}
	if entry.Changes > 0 {
		p.propose(entry)
	}
	return entry.Size() < protocol.MaxWriteBytes
}

// advanceClock adds the time since the last call to the partition's clock, if clients could renew their keys.
func (p *partition) advanceClock(hasLease bool) {
	e := p.evaluator
	primary := p.primary
	if e.clock.Now() == primary.clockAt {
		return
	}
	if p.primary.HasRoomFor(0) {
		primary.lastRoomAt = e.clock.Now()
	}
	if primary.pause != nil && (primary.pause.elapsed >= primary.pause.end || p.primary.FullNode() == "") {
		primary.pause = nil
	}
	switch {
	case !hasLease || !p.primary.CanCommit() || p.areWritesStuck():
	case primary.pause != nil:
		primary.pause.elapsed += e.clock.Since(primary.clockAt)
	default:
		primary.clock += e.clock.Since(primary.clockAt)
	}
	primary.clockAt = e.clock.Now()
}

// areWritesStuck reports whether writes have been unable to pass one of their stages: admission, the logs of the
// required replicas, or storage.
func (p *partition) areWritesStuck() bool {
	primary := p.primary
	admitsNothing := p.evaluator.clock.Since(primary.lastRoomAt) >= lag.Timeout || !p.evaluator.hasRevisions(primary)
	return admitsNothing || primary.IsStuck()
}

// checkpointClock logs the clock of an idle partition that has deadlines on that clock. A failover resumes at
// the clock of the last entry, so this limits how much it extends them.
func (p *partition) checkpointClock() {
	primary := p.primary
	next := primary.expiry[format.PartitionClock].next
	if next == format.Never || p.Applied().Index < p.LastIndex() || !p.primary.CanPropose() {
		return
	}
	if primary.clock >= primary.nextCheckpoint() {
		p.propose(p.newEntry(nil))
	}
}

// nextCheckpoint returns the time of the partition's clock at which checkpointClock logs it. A failover before that
// extends the time that is left until the next deadline by at most 1/64.
func (pr *primary) nextCheckpoint() time.Duration {
	return pr.loggedClock + max(minClockCheckpoint, (pr.expiry[format.PartitionClock].next-pr.loggedClock)/65)
}

// handOverClock logs the clock of an idle partition before a move gives it another primary, which resumes at the clock
// of the last entry. An archive dates the entries by that clock, so a rollout would otherwise make their times inexact.
func (p *partition) handOverClock() {
	if p.primary.CanPropose() && p.primary.clock-p.primary.loggedClock > maxTransferSetback {
		p.propose(p.newEntry(nil))
	}
}

// AdvanceClocks moves the clocks of the partitions that this node is the primary of. It is for tests of TTLs.
func (e *Evaluator) AdvanceClocks(d time.Duration) {
	for index := range e.partitions {
		e.AdvanceClock(index, d)
	}
}

// AdvanceClock moves the clock of one partition, for tests of TTLs. It returns the position of the entry that
// records the new time. It reports false if this node cannot append to the partition's log.
func (e *Evaluator) AdvanceClock(partition int, d time.Duration) (replog.Position, bool) {
	p := e.partition(partition)
	if p == nil || p.primary == nil || !p.primary.CanPropose() {
		return replog.Position{}, false
	}
	p.Wake()
	p.primary.clock += d
	p.propose(p.newEntry(nil))
	position := p.Log().Last()
	p.continueSweeps()
	p.ScheduleWork()
	return position, true
}

// continueSweeps continues the sweep of each clock.
func (p *partition) continueSweeps() {
	for clock := range format.ClockKinds {
		p.continueSweep(clock)
	}
}

// continueSweep starts the next page of a clock's sweep, or a new sweep if a deadline has passed.
func (p *partition) continueSweep(clock format.ClockKind) {
	e := p.evaluator
	primary := p.primary
	expiry := &primary.expiry[clock]
	isDue := (expiry.sweep != nil || e.isSweepDue(primary, clock)) && e.clock.Now() >= expiry.retryAt
	awaitsEntry := max(expiry.lastIndex, primary.lastClear) > p.Applied().Index
	if !isDue || expiry.running || awaitsEntry || !primary.CanPropose() {
		return
	}
	if expiry.sweep == nil {
		first, last := e.node.Layout().Ordinals(p.Index())
		from := clock.At(expiry.next)
		through := clock.At(e.sweepHorizon(primary, clock))
		expiry.sweep = &sweepLookup{
			span: e.node.Layout().Span(p.Index()), lastOrdinal: last, from: from, through: through,
			maxBytes: e.node.Config().QuantumBytes(), resume: format.AppendExpiryPrefix(nil, first, from),
		}
		if primary.isPaused(clock) {
			primary.pause.sweptAt = primary.pause.elapsed
		}
		// Storage may not have the index entries of the overlay yet.
		expiry.next = format.Never
		for _, r := range primary.overlay.records {
			if r.Deadline.Clock() == clock {
				primary.observeDeadline(r.Deadline)
			}
		}
	}
	expiry.running = true
	page := *expiry.sweep
	p.startLookup(&lookup{sweep: &page})
}

// sweepLookup reads one page of the index entries with deadlines from from to through, which have the same clock.
type sweepLookup struct {
	span        kv.Span
	lastOrdinal int
	// from skips the deleted entries of earlier sweeps, which are slow to pass until they are compacted.
	from, through format.Deadline
	maxBytes      int
	// resume is the first key of the page. Run sets it to that of the next page, or to nil.
	resume []byte

	due []indexedRecord
	// next is the lowest deadline after through in the buckets that the page has finished, or 0.
	next format.Deadline
}

// indexedRecord is an entry of the expiry index, with the record that it refers to.
type indexedRecord struct {
	key      []byte
	deadline format.Deadline
	stored   format.Record
}

func (s *sweepLookup) run(iterator kv.Iterator) error {
	s.collectDue(iterator)
	return readIndexedRecords(iterator, s.due)
}

// readIndexedRecords sets the stored record of each element, without its value.
func readIndexedRecords(iterator kv.Iterator, records []indexedRecord) error {
	for i := range records {
		if value, found := kv.SeekExact(iterator, records[i].key); found {
			stored, err := format.DecodeRecord(value)
			if err != nil {
				return err
			}
			stored.Value = nil
			records[i].stored = stored
		}
	}
	return nil
}

func (s *sweepLookup) collectDue(iterator kv.Iterator) {
	size := 0
	ordinal := format.OrdinalOf(s.resume)
	valid := iterator.SeekGE(s.resume)
	s.resume = nil
	for valid {
		key, deadline, inIndex := format.ParseExpiryKey(iterator.Key())
		inIndex = inIndex && format.OrdinalOf(key) == ordinal && deadline.Clock() == s.from.Clock()
		if inIndex && deadline <= s.through {
			if len(s.due) == maxSweepKeys || size >= s.maxBytes {
				s.resume = bytes.Clone(iterator.Key())
				return
			}
			s.due = append(s.due, indexedRecord{key: key, deadline: deadline})
			size += 2 * len(iterator.Key())
			valid = iterator.Next()
			continue
		}
		if inIndex && (s.next == 0 || deadline < s.next) {
			s.next = deadline
		}
		ordinal = max(ordinal+1, format.OrdinalOf(iterator.Key()))
		valid = ordinal <= s.lastOrdinal && iterator.SeekGE(format.AppendExpiryPrefix(nil, ordinal, s.from))
	}
}

// finishSweepPage expires the records of a page. If the partition cannot, the page is read again later.
func (p *partition) finishSweepPage(l *lookup) {
	primary, page := p.primary, l.sweep
	expiry := &primary.expiry[page.from.Clock()]
	expiry.running = false
	// A page from before a clear may have records that no longer exist.
	if !p.primary.CanPropose() || l.index < primary.lastClear {
		return
	}
	entry := p.newEntry(nil)
	for _, due := range page.due {
		current := primary.overlay.current(due.key, due.stored)
		switch {
		case current.Deadline != due.deadline:
			entry.Add(format.ChangeDelete, format.ExpiryKey(due.key, due.deadline)) // The record was replaced.
		case p.evaluator.maySweep(primary, due.key, due.deadline):
			entry.Remove(format.ChangeExpire, due.key, current.Record)
		default:
			primary.observeDeadline(due.deadline)
		}
	}
	if entry.Changes > 0 {
		expiry.lastIndex = p.propose(entry)
	}
	primary.observeDeadline(page.next)
	expiry.sweep.resume = page.resume
	if page.resume == nil {
		expiry.sweep = nil
	}
}
