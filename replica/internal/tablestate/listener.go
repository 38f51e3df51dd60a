package tablestate

import (
	"math"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/history"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
)

// listener receives the events of replication. Its methods implement replication.Listener, which documents them.
type listener struct{ evaluator *Evaluator }

var _ replication.Listener = listener{}

func (l listener) of(replica *replication.Partition) *partition {
	return l.evaluator.partitions[replica.Index()]
}

func (l listener) ReplicaAdded(replica, parent *replication.Partition) {
	e := l.evaluator
	p := &partition{Partition: replica, evaluator: e}
	if parent != nil {
		// Watches and retries continue across the split.
		p.trimmed = l.of(parent).trimmed.clone()
		p.history = l.of(parent).history.Clone()
	} else {
		p.history.ObserveClears(p.Log().Entries(p.Log().Base().Index, p.Applied().Index, math.MaxInt), e.clearedNames)
	}
	if missing := p.Index() + 1 - len(e.partitions); missing > 0 {
		e.partitions = append(e.partitions, make([]*partition, missing)...)
	}
	e.partitions[p.Index()] = p
}

func (l listener) ReplicaRemoved(replica *replication.Partition) {
	l.evaluator.partitions[replica.Index()] = nil
}

func (l listener) DataReplaced(replica *replication.Partition) {
	p := l.of(replica)
	p.discardRows()
	p.mayHaveRevealedBatch = false
	p.reportReplacedLogs()
}

func (l listener) EntriesApplied(replica *replication.Partition, entries []replog.Entry, before format.AppliedState) {
	p := l.of(replica)
	p.reportLogChanges(entries)
	if p.Applied().ClearedDrop != before.ClearedDrop {
		p.history.ObserveClears(entries, l.evaluator.clearedNames)
		p.discardRows()
		p.reportReplacedLogs() // It must follow the changes, because some of them may be to a dropped log.
	}
	p.applyToCache(entries)
	p.mayHaveRevealedBatch = false
	if p.IsOpenPrimary() {
		p.handleApplied(entries)
	}
}

func (l listener) LogRestarted(replica *replication.Partition) {
	p := l.of(replica)
	p.trimmed = trimmedReceipts{}
	p.history = history.History{}
	p.reportReplacedLogs()
}

func (l listener) Trimming(replica *replication.Partition, through uint64) {
	p := l.of(replica)
	p.keepReceipts(through)
	base := p.Log().Base()
	p.history.Extend(base, p.Log().Entries(base.Index, through, math.MaxInt))
}

func (l listener) LogsResized() { l.evaluator.limitHistories() }

func (l listener) RoomFreed() { l.evaluator.admitBlocked() }

func (l listener) TopologyApplied() {
	e := l.evaluator
	e.hasMachines = e.node.Topology().HasMachines()
	e.applyDrops()
}

func (l listener) PrimaryStarted(replica *replication.Partition) {
	table := locks.NewTable(&l.evaluator.lockEnv, replica.Log())
	l.of(replica).primary = &primary{Primary: replica.Primary(), locks: table}
}

func (l listener) PrimaryOpened(replica *replication.Partition) { l.of(replica).open() }

func (l listener) PrimaryTransferring(replica *replication.Partition) { l.of(replica).handOverClock() }

func (l listener) PrimaryGaveUp(replica *replication.Partition) {
	l.evaluator.abortOperations(l.of(replica).primary)
}

func (l listener) PrimaryStopped(replica *replication.Partition) { l.of(replica).primary = nil }

func (l listener) PrimaryProgressed(replica *replication.Partition) {
	l.of(replica).releasePrimaryOnly()
}

func (l listener) AwaitsOwnLog(replica *replication.Partition) bool {
	return len(l.of(replica).primary.awaitingLog) > 0
}

func (l listener) TrySleep(replica *replication.Partition) bool { return l.of(replica).trySleep() }

func (l listener) PrimaryWoke(replica *replication.Partition) { l.of(replica).finishSleep() }

func (l listener) SnapshotSent(replica *replication.Partition) {
	l.of(replica).refreshPrefixWatches()
}
