package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
	"github.com/skshohagmiah/clusterkit/ring"
)

// The tables. The name of one is a prefix of the name of another.
const (
	mainTable        = "t"
	otherTable       = "tt"
	primaryOnlyTable = "p"
)

// maxUnnoticedOutage is how much of an outage may count toward a TTL.
const maxUnnoticedOutage = 300 * ms

var tags = []string{"{a}", "{b}"}

// oracle knows what has really happened.
type oracle struct {
	// keys are all keys that clients use, sorted by table and name. An index identifies a key elsewhere.
	keys       []protocol.Key
	keyIndexes map[protocol.Key]int
	hashes     []uint64
	// dataKeys is the number of keys that have a table. The scopes of the hash tags follow them.
	dataKeys int

	histories []*history
	// uncommitted has the entries that a machine has applied only because of a split that it had missed.
	uncommitted map[localEntry]bool
	// attempts are all writes that clients have sent. The result of each call starts with that index.
	attempts []*attempt
	// remembered maps an idempotency key to the attempt that has stored it.
	remembered map[rememberedKey]*attempt
	// uncommittedReads are checked at the end.
	uncommittedReads []*exchange
	// lossy means that some partition has lost committed entries, with the operator's consent or to a stand-in.
	lossy          bool
	clocksAdvanced bool
	// diskWasFull is true from the first full disk of the history.
	diskWasFull bool
}

// localEntry identifies an entry in the log of one replica.
type localEntry struct {
	machine   *machine
	partition int
	position  replog.Position
}

// history is the committed log of one partition. It branches only where the operator accepts a loss, or
// where a stand-in is elected.
type history struct {
	entries map[replog.Position]*entry
	head    *entry
	// disks has a bit for each machine that has made a position durable.
	disks map[replog.Position]uint
	// acknowledged is the last acknowledged write. revealed is the last entry that any response depended on.
	acknowledged, revealed replog.Position
	// earlyRevision is the last revision that was acknowledged by the primary alone, in earlyEpoch.
	earlyRevision, earlyEpoch uint64
	// lossEpoch is the last epoch that has started with a loss or a stand-in.
	lossEpoch uint64
	// standInDisk is the bit in disks of the last elected stand-in.
	standInDisk uint
	// service is an upper bound of the time in which the partition has accepted writes.
	service, servedAt time.Duration
}

// entry is a committed entry with the state that it leads to.
type entry struct {
	replog.Position
	parent   *entry
	data     []byte
	clock    time.Duration
	revision uint64
	changes  []change
	// state has the version of each key, or nil. Only the keys of the entry's partition are meaningful.
	state []*version
	// drops has the Raft index of the last drop of each table that the log has cleared.
	drops map[string]uint64
}

func (v *version) revisionOrZero() uint64 {
	if v == nil {
		return 0
	}
	return v.revision
}

func (s *simulation) initOracle() {
	add := func(table, prefix string, count int) {
		for i := range count {
			s.keys = append(s.keys, protocol.Key{Table: table, Name: fmt.Sprint(prefix, i)})
		}
	}
	add(mainTable, "k", s.plainKeys)
	add(primaryOnlyTable, "k", 3)
	for _, tag := range tags {
		add(mainTable, tag, 4)
		add(otherTable, tag, 2)
		add(primaryOnlyTable, tag, 1)
	}
	slices.SortFunc(s.keys, func(a, b protocol.Key) int {
		return cmp.Or(cmp.Compare(a.Table, b.Table), cmp.Compare(a.Name, b.Name))
	})
	s.dataKeys = len(s.keys)
	for _, tag := range tags {
		s.keys = append(s.keys, protocol.Key{Name: tag})
	}
	s.keyIndexes = make(map[protocol.Key]int)
	for i, key := range s.keys {
		s.keyIndexes[key] = i
		hashed, _ := protocol.HashTag(key.Name)
		s.hashes = append(s.hashes, ring.XXHash64.Sum(hashed))
	}
	s.remembered = make(map[rememberedKey]*attempt)
	s.uncommitted = make(map[localEntry]bool)
	for range s.partitions {
		root := &entry{state: make([]*version, len(s.keys))}
		s.histories = append(s.histories, &history{
			head: root, entries: map[replog.Position]*entry{{}: root}, disks: make(map[replog.Position]uint),
		})
	}
}

func (s *simulation) partitionOf(key, count int) int { return int(s.hashes[key] % uint64(count)) }

func (s *simulation) observeTopology(previous *topology.Topology) {
	for i, p := range s.topology.Partitions {
		if i == len(s.histories) {
			child := *s.histories[i-len(previous.Partitions)]
			child.entries = maps.Clone(child.entries)
			child.disks = maps.Clone(child.disks)
			s.histories = append(s.histories, &child)
		}
		if i < len(previous.Partitions) && p.Losses != previous.Partitions[i].Losses {
			s.checkLossHasACause(previous.Partitions[i], p)
			s.lossy = true
			s.histories[i].lossEpoch = p.Epoch
		} else if i < len(previous.Partitions) && isElectedWithStandIn(s.topology, previous.Partitions[i], p) {
			s.observeStandIn(p)
		}
		s.checkInSyncDisks(i)
	}
	for _, n := range s.topology.Nodes {
		if n.Rollbacks > 0 && !s.lossy && !s.machine(n.ID).wiped {
			s.failf("an election blames the disk of %s, which has lost nothing", n.ID)
		}
	}
}

// isElectedWithStandIn reports whether a partition has resumed while none of its in-sync replicas runs.
func isElectedWithStandIn(t *topology.Topology, before, after *topology.Partition) bool {
	return before.Epoch > 0 && before.Primary == "" && after.Primary != "" && t.ActiveInSync(before) == 0
}

// observeStandIn verifies that the new primary of p has every acknowledged write. It may lack the mark of a primary
// that refused writes, and the writes in flight that this mark has committed.
func (s *simulation) observeStandIn(p *topology.Partition) {
	h := s.histories[p.Index]
	disk := uint(1) << s.machine(p.Primary).index
	for e := h.head; e.Index > 0 && e.Epoch >= h.lossEpoch && h.disks[e.Position]&disk == 0; e = e.parent {
		if e.Position == h.acknowledged {
			s.failf("p%d has acknowledged %v, which its new primary %s lacks", p.Index, e.Position, p.Primary)
		}
		s.lossy = s.lossy || len(e.data) > 0
	}
	h.lossEpoch, h.standInDisk = p.Epoch, disk
}

// checkLossHasACause verifies that a report from a returning replica records no loss while all disks are honest.
// The exception is a write in flight that the replica has committed, and that a stand-in had not stored when it
// reported its position. The cluster cannot know that no client has seen it, or that the stand-in has stored it since.
func (s *simulation) checkLossHasACause(before, after *topology.Partition) {
	h := s.histories[after.Index]
	for _, a := range before.Absentees {
		resumed := replog.Position{Epoch: a.Resumed.Epoch, Index: a.Resumed.Sequence}
		for at, e := range h.entries {
			hasWrite := len(e.data) > 0 && h.disks[at]&(1<<s.machine(a.Node).index) != 0
			if a.StandIn && hasWrite && at.Compare(resumed) > 0 {
				return
			}
		}
	}
	isWiped := func(m *machine) bool { return m.wiped }
	if before.Epoch == after.Epoch && !s.lossy && !slices.ContainsFunc(s.machines, isWiped) {
		s.failf("p%d records a loss, but no disk has lost anything", after.Index)
	}
}

// checkInSyncDisks verifies that every in-sync replica has the last committed entry on its disk.
func (s *simulation) checkInSyncDisks(partition int) {
	h := s.histories[partition]
	if s.volatile || h.head.Index == 0 || h.head.Epoch < h.lossEpoch {
		return
	}
	for _, r := range s.topology.Partitions[partition].Replicas {
		if r.State == topology.ReplicaInSync && h.disks[h.head.Position]&(1<<s.machine(r.Node).index) == 0 {
			s.failf("p%d has committed %v, which the in-sync replica on %s lacks", partition, h.head.Position, r.Node)
		}
	}
}

func (s *simulation) observeService(p *process, partition int) {
	if p.view == nil || p.view.Partitions[partition].InSync() >= minInSync(p.view, partition) ||
		p.view.Version != p.engine.Replication.TopologyVersion() {
		h := s.histories[partition]
		h.service += min(s.now-h.servedAt, maxUnnoticedOutage)
		h.servedAt = s.now
	}
}

func (s *simulation) observeLogBatch(m *machine, batch []byte) {
	d := wire.NewDecoder(batch[1:])
	for d.More() {
		partition, commit := d.Int(), d.Uint()
		prev, entries := replog.DecodeEntries(&d)
		if s.trace != nil {
			s.logf("%s logs p%d: %d entries after %v, commit %d", m.id, partition, len(entries), prev, commit)
		}
		for _, e := range entries {
			s.histories[partition].disks[e.Position] |= 1 << m.index
			if result := firstResult(e.Data); result != nil {
				s.attemptOf(result).disks |= 1 << m.index
			}
		}
	}
}

func (s *simulation) observeSnapshot(m *machine, partition int) {
	applied := s.checkReplica(m, partition)
	s.logf("%s installs p%d at %v", m.id, partition, applied)
	count := m.store.current().partitionCount()
	for i := partition; i < len(s.histories); i += count {
		h := s.histories[i]
		for e := h.entries[applied]; e != nil; e = e.parent {
			h.disks[e.Position] |= 1 << m.index
		}
	}
}

func (s *simulation) observeStorageBatch(m *machine, batch *replication.StorageBatch) {
	stored := m.store.current()
	count := stored.partitionCount()
	if count < len(s.histories) {
		s.observeLateSplit(m, batch)
		return
	}
	var parent *entry
	current := -1
	for partition, applied := range batch.Entries {
		if s.uncommitted[localEntry{m, partition, applied.Position}] {
			s.checkIsUnused(m, partition, applied.Position)
			continue
		}
		h := s.histories[partition]
		if partition != current {
			current = partition
			parent = h.entries[stored.within(s.span(partition, count)).appliedPosition()]
			if known := h.entries[applied.Position]; m.rewound && known != nil && known.Index <= parent.Index {
				parent = known.parent // The machine repeats the entries since its checkpoint.
			}
		}
		if parent == nil || applied.Index != parent.Index+1 {
			s.failf("%s applies %v to p%d, but not to its predecessor", m.id, applied.Position, partition)
		}
		e := h.entries[applied.Position]
		if e == nil {
			e = &entry{Position: applied.Position, parent: parent, data: bytes.Clone(applied.Data)}
			s.commitEntry(partition, e)
		}
		if e.parent != parent || !bytes.Equal(e.data, applied.Data) {
			s.failf("%s applies another entry %v to p%d than an earlier replica", m.id, e.Position, partition)
		}
		parent = e
	}
}

// observeLateSplit observes a batch of a machine that has not yet applied the latest split.
//
// The primaries had applied everything before that split, so the batch commits nothing. But a replica that was removed
// earlier applies its whole log, which may end with entries that were never committed. The shared log keeps those, so
// the machine may apply them again after a restart, in the new layout. See testdata/scripts/split-missed.txt.
func (s *simulation) observeLateSplit(m *machine, batch *replication.StorageBatch) {
	for partition, applied := range batch.Entries {
		if s.histories[partition].entries[applied.Position] == nil {
			s.checkIsUnused(m, partition, applied.Position)
			s.uncommitted[localEntry{m, partition, applied.Position}] = true
		}
	}
}

// checkIsUnused verifies that a replica which applies an uncommitted entry is not in-sync, and so serves no request.
func (s *simulation) checkIsUnused(m *machine, partition int, position replog.Position) {
	if r := s.topology.Partitions[partition].Replica(m.id); r != nil && r.State == topology.ReplicaInSync {
		s.failf("%s applies the uncommitted entry %v to its in-sync replica of p%d", m.id, position, partition)
	}
}

// commitEntry checks an entry that is applied for the first time, and adds it to the history.
func (s *simulation) commitEntry(partition int, e *entry) {
	h := s.histories[partition]
	if e.parent != h.head && min(h.head.Epoch, e.Epoch) >= h.lossEpoch {
		s.failf("p%d commits %v after %v, and loses %v", partition, e.Position, e.parent.Position, h.head.Position)
	}
	e.clock, e.revision, e.state = e.parent.clock, e.parent.revision, e.parent.state
	e.drops = e.parent.drops
	if len(e.data) > 0 {
		// A former primary may apply a write in flight only after the election, so observeStandIn has not seen it.
		s.lossy = s.lossy || (e.Epoch < h.lossEpoch && h.disks[e.Position]&h.standInDisk == 0)
		s.evaluateEntry(partition, e)
	}
	if s.trace != nil {
		s.logf("p%d commits %v, revision %d, clock %v, changes %v",
			partition, e.Position, e.revision, e.clock, e.changes)
	}
	h.entries[e.Position] = e
	if e.Compare(h.head.Position) > 0 {
		h.head = e
		s.checkInSyncDisks(partition)
	}
}

func (s *simulation) evaluateEntry(partition int, e *entry) {
	h := s.histories[partition]
	ids, results := s.decodeEntry(e)
	isNewEpoch := e.Epoch > h.head.Epoch || e.parent == h.head
	if e.revision <= e.parent.revision || (isNewEpoch && e.revision <= h.head.revision) || e.clock < e.parent.clock {
		s.failf("the revision or the clock of p%d goes back at %v", partition, e.Position)
	}
	if !s.clocksAdvanced && e.clock > h.service {
		s.failf("the clock of p%d is %v after only %v of service", partition, e.clock, h.service)
	}
	e.state = slices.Clone(e.state)
	for _, c := range e.changes {
		e.state[c.key] = c.version
		if s.partitionOf(c.key, len(s.histories)) != partition {
			s.failf("p%d changes %v of another partition", partition, s.keys[c.key])
		}
	}
	if len(ids) > 0 {
		s.commitAttempt(e, s.attemptOf(results[0]), ids)
		return
	}
	horizon := e.clock
	if s.diskWasFull {
		// Sweeps continue while a full disk pauses the clock. Every key must still last for its whole TTL.
		horizon += h.service
	}
	for _, c := range e.changes {
		old := e.parent.state[c.key]
		if c.kind != changeExpire || old == nil || old.deadline == 0 || old.deadline > horizon {
			s.failf("p%d removes %v at %v and clock %v, but it is %+v",
				partition, s.keys[c.key], e.Position, e.clock, old)
		}
		if early := old.wallDeadline() - s.trueWallTime(); early > s.maxSkew {
			s.failf("%v expires %v before its wall-clock deadline", s.keys[c.key], early)
		}
		if !s.clocksAdvanced && h.service < old.expiresAfter {
			s.failf("%v expires %v early", s.keys[c.key], old.expiresAfter-h.service)
		}
	}
}

func (s *simulation) attemptOf(result []byte) *attempt {
	d := wire.NewDecoder(result)
	return s.attempts[d.Int()]
}

// commitAttempt verifies that an entry does what the attempt has asked for, and was allowed to.
func (s *simulation) commitAttempt(e *entry, a *attempt, ids []protocol.CallID) {
	firstRevision, _ := fsm.RevisionRange(a.view.Offsets, e.Epoch)
	switch {
	case a.entry != nil || a.refused:
		s.failf("%v takes effect at %v, although it was refused or has taken effect", a, e.Position)
	case !e.hasTablesOf(&protocol.Request{Write: a.Write}, a.view):
		s.failf("%v takes effect at %v, on the wrong side of a drop", a, e.Position)
	case a.superseded && !s.lossy:
		s.failf("%v takes effect at %v, although a later attempt has settled the call", a, e.Position)
	case !s.conditionsHold(a, e.parent) || !s.readsHold(a, e.parent):
		s.failf("%v takes effect at %v, although its conditions or reads do not hold", a, e.Position)
	case e.revision < max(a.token, firstRevision)+uint64(len(a.Calls)):
		s.failf("%v gets revision %d, which is too low for its token %d or its topology", a, e.revision, a.token)
	case a.Calls[0].Epoch != e.Epoch || (len(a.Reads) > 0 && a.ReadEpoch != e.Epoch):
		s.failf("%v takes effect at %v, outside the epoch of its calls or reads", a, e.Position)
	case a.acknowledgedEarly && a.earlyRevision != e.reportedRevision():
		s.failf("%v gets revision %d, and was acknowledged with %d", a, e.revision, a.earlyRevision)
	}
	a.entry = e
	var wantIDs []protocol.CallID
	for _, call := range a.Calls {
		if isFenced(call.Fence, a.view) {
			s.failf("%v takes effect despite its fence", a)
		}
		if call.Failed {
			continue
		}
		wantIDs = append(wantIDs, call.ID)
		if call.IdempotencyKey != "" {
			if first := s.remembered[a.rememberedKey(call)]; first != nil && !s.lossy {
				s.failf("%v repeats the idempotency key of %v", a, first)
			}
			s.remembered[a.rememberedKey(call)] = a
		}
	}
	if !slices.Equal(ids, wantIDs) {
		s.failf("%v has the receipts %v", a, ids)
	}
	for other := a.previous; other != nil; other = other.previous {
		if other.entry != nil && !s.lossy {
			s.failf("both %v and %v of the same call take effect", a, other)
		}
		other.superseded = true
	}
	s.checkChanges(e, a)
}

func isFenced(fence protocol.Fence, t *topology.Topology) bool {
	return fence.Epoch != 0 && t.Partitions[fence.Partition].Epoch > fence.Epoch
}

func (s *simulation) checkChanges(e *entry, a *attempt) {
	changes := e.changes
	for _, m := range a.Mutations {
		key := s.keyIndexes[m.Key]
		if m.Delete && e.parent.state[key] == nil && a.Superseded() == 0 {
			continue
		}
		if len(changes) == 0 || changes[0].key != key || changes[0].kind == changeExpire {
			s.failf("%v does not change %v as requested", a, m.Key)
		}
		got := changes[0].version
		revision := e.revision - changes[0].later
		changes = changes[1:]
		if m.Delete != (got == nil) {
			s.failf("%v confuses put and delete of %v", a, m.Key)
		}
		if m.Delete {
			continue
		}
		var ttl, deadline time.Duration
		if m.WallClock {
			s.checkWallDeadline(a, &m, got)
			ttl, deadline = m.TTL, got.deadline
		} else if m.TTL > 0 {
			remaining := cmp.Or(m.Remaining, m.TTL)
			ttl, deadline = m.TTL, e.clock+remaining
			got.expiresAfter = a.service + remaining
		}
		if got.revision != revision || got.ttl != ttl || got.deadline != deadline ||
			!bytes.Equal(got.value, m.Value) {
			s.failf("%v stores %+v for %+v", a, got, m)
		}
	}
	if len(changes) > 0 {
		s.failf("%v changes %v, which it did not ask for", a, s.keys[changes[0].key])
	}
}

func (s *simulation) conditionsHold(a *attempt, e *entry) bool {
	return !slices.ContainsFunc(a.Mutations, func(m protocol.Mutation) bool {
		revision := e.state[s.keyIndexes[m.Key]].revisionOrZero()
		return (m.Condition == protocol.IfAbsent && revision != 0) ||
			(m.Condition == protocol.IfExists && revision == 0) ||
			(m.Condition == protocol.IfRevision && revision != m.Revision)
	})
}

func (s *simulation) readsHold(a *attempt, e *entry) bool {
	return !slices.ContainsFunc(a.observed, func(o observation) bool {
		return e.state[o.key].revisionOrZero() != o.revision
	})
}

// checkReplica verifies that the stored keys of a replica are the state at its applied position, and
// returns that position.
func (s *simulation) checkReplica(m *machine, partition int) replog.Position {
	stored := m.store.current()
	count := stored.partitionCount()
	items := stored.within(s.span(partition, count))
	applied := items.appliedPosition()
	e := s.histories[partition].entries[applied]
	if e == nil {
		s.failf("%s has applied %v to p%d, which is not committed", m.id, applied, partition)
	}
	missing := 0
	for key, v := range e.state {
		if v != nil && s.partitionOf(key, count) == partition {
			missing++
		}
	}
	for _, it := range items {
		if kind := it.key[2]; kind != kindData && kind != kindIdempotency {
			continue
		}
		got := decodeVersion(it.value)
		if _, indexed := items.search(expiryKey(it.key, got.deadline)); got.deadline != 0 && !indexed {
			s.failf("%s lacks %q in its expiry index", m.id, it.key)
		}
		if it.key[2] == kindData {
			missing--
			want := e.state[s.keyOf(it.key)]
			if got.revision != want.revisionOrZero() || !bytes.Equal(got.value, want.value) {
				s.failf("%s stores %+v for %q at %v, want %+v", m.id, got, it.key, applied, want)
			}
		}
	}
	if missing != 0 {
		s.failf("%s lacks %d keys of p%d at %v", m.id, missing, partition, applied)
	}
	return applied
}

// checkRecovery verifies that a restarted node has all committed entries of its in-sync replicas.
func (s *simulation) checkRecovery(p *process) {
	if s.volatile || s.lossy {
		return
	}
	for i, assignment := range s.topology.Partitions {
		r := assignment.Replica(p.id)
		if r == nil || r.State != topology.ReplicaInSync {
			continue
		}
		// An elected stand-in may lack the marks of earlier epochs, which have no data. See observeStandIn.
		head := s.histories[i].head
		for head.Index > 0 && head.Epoch < s.histories[i].lossEpoch && len(head.data) == 0 {
			head = head.parent
		}
		if last := p.engine.Replication.Position(i); last.Compare(head.Position) < 0 {
			s.failf("%s recovers p%d up to %v, but %v is committed", p.id, i, last, head.Position)
		}
		stored := p.store.current()
		count := stored.partitionCount()
		if count == len(s.histories) && !stored.within(s.span(i, count)).isReplaying() {
			s.checkReplica(p.machine, i)
		}
	}
}

func (s *simulation) checkMemory(p *process) {
	status := p.engine.Status()
	largest := s.segmentBytes / 5
	// A restart turns applied entries that were not flushed into unapplied ones.
	p.recoveredBytes = min(p.recoveredBytes, status.UnappliedBytes)
	if status.UnappliedBytes > max(s.segmentBytes/2, p.recoveredBytes)+2*largest ||
		status.RetainedBytes > 2*s.retainBytes+largest ||
		status.Tables.HistoryBytes > s.retainBytes/4 ||
		status.Tables.QueuedBytes > s.queueBytes+len(status.Partitions)*largest {
		s.failf("%s exceeds its memory limits: %+v", p.id, status)
	}
}

// minInSync returns the minimum of a partition in t, or that of its parent if t precedes a split.
func minInSync(t *topology.Topology, partition int) int {
	return t.MinInSyncReplicas(t.Partitions[partition%len(t.Partitions)])
}
