package disk

import (
	"encoding/binary"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// maxBacklogBytes limits the entries that wait in memory. A node that catches up thus writes in steps of this size.
const maxBacklogBytes = 1 << 20

// Defer lets the Log keep writes in memory until the next call of Sync: new terms, and entries up to the index
// committed, which a leader has reported as committed. An index of 0 turns that off. Any other write syncs first, so
// the file always holds a state that the Log has had.
//
// Suppose that a node which does not vote receives the committed entry 100, applies it, and loses power before the next
// Sync. It restarts with 99 entries. Nothing relied on its copy, because a quorum of voters had the entry before, and
// the leader sends it again. Forgetting a term is just as harmless, since the node has neither voted in that term nor
// helped to commit an entry. If it does either, that write makes the term durable too.
func (l *Log) Defer(committed uint64) { l.backlog.setLimit(committed) }

// Deferred returns a channel that is signaled when a write is deferred. Only one goroutine may receive from it.
func (l *Log) Deferred() <-chan struct{} { return l.backlog.added }

// Sync makes the deferred writes durable. It does not block if there are none.
func (l *Log) Sync() error {
	if term, entries := l.backlog.peek(); term == 0 && len(entries) == 0 {
		return nil
	}
	l.syncLock <- struct{}{}
	defer func() { <-l.syncLock }()
	term, entries := l.backlog.peek()
	if term != 0 { // The term comes first, because no entry may have a later one.
		if err := l.writeValue(keyTerm, binary.BigEndian.AppendUint64(nil, term)); err != nil {
			return err
		}
	}
	if len(entries) > 0 {
		if err := l.writeEntries(entries); err != nil {
			return err
		}
	}
	l.backlog.remove(term, len(entries))
	return nil
}

// backlog holds the deferred writes of a Log until they are durable. It does no I/O, and is safe for concurrent use.
type backlog struct {
	added chan struct{} // capacity 1

	mu      sync.Mutex
	limit   uint64      // the highest index that may be deferred; 0 if no write may
	term    uint64      // the deferred term, or 0
	entries []*raft.Log // consecutive entries that follow those in the file
	bytes   int         // the size of their data
}

func (b *backlog) setLimit(limit uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit = limit
}

// addTerm defers a new term if that is allowed, and reports whether it did.
func (b *backlog) addTerm(term uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.limit == 0 {
		return false
	}
	b.term = max(b.term, term)
	wakeup.Signal(b.added)
	return true
}

// addEntries defers consecutive entries if that is allowed for all of them, and reports whether it did.
func (b *backlog) addEntries(entries []*raft.Log) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	bytes := b.bytes + dataSize(entries)
	leavesGap := len(b.entries) > 0 && entries[0].Index != b.entries[len(b.entries)-1].Index+1
	if entries[len(entries)-1].Index > b.limit || bytes > maxBacklogBytes || leavesGap {
		return false
	}
	b.entries = append(b.entries, entries...)
	b.bytes = bytes
	wakeup.Signal(b.added)
	return true
}

// entry returns the deferred entry with the given index, or nil.
func (b *backlog) entry(index uint64) *raft.Log {
	_, entries := b.peek()
	if len(entries) == 0 || index < entries[0].Index || index > entries[len(entries)-1].Index {
		return nil
	}
	return entries[index-entries[0].Index]
}

// peek returns the deferred writes. The caller must not modify the entries.
func (b *backlog) peek() (term uint64, entries []*raft.Log) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.term, b.entries
}

// remove drops a term and the first count entries, which are now durable. Writes that were added since peek stay.
func (b *backlog) remove(term uint64, count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.term == term {
		b.term = 0
	}
	b.bytes -= dataSize(b.entries[:count])
	b.entries = slices.Clone(b.entries[count:])
}

func dataSize(entries []*raft.Log) (bytes int) {
	for _, entry := range entries {
		bytes += len(entry.Data)
	}
	return bytes
}
