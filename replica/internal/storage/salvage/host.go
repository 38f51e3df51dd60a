package salvage

import (
	"context"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// Lifetime tells whether a store still works, and can stop it.
type Lifetime interface {
	// StopError returns the reason why the store has failed or closed, or nil. Once it returns an error, the store's
	// file system discards all changes, even if it reports success.
	StopError() error
	// Fail stops the store, unless it has stopped already. It returns the result of StopError.
	Fail(cause error) error
}

// Store is what an Exciser needs of its store. Each call that waits returns an error when ctx ends or the store stops.
type Store interface {
	Lifetime
	// WriteError returns the error for a write that has failed. It stops the store unless the disk is merely full.
	WriteError(cause error) error

	// Lock waits until no other replacement is running, and keeps pebble open until the call of unlock.
	Lock(ctx context.Context) (unlock func(), err error)
	// PauseCompactions waits for the running compaction, and starts no other until the call of resume. No sstable is
	// deleted until then, except by Ingest. It requires Lock.
	PauseCompactions(ctx context.Context) (resume func(), err error)
	// Fence makes all earlier writes durable, and calls run while writes to the span wait. All keys of the span are
	// then in sstables. It requires Lock.
	Fence(ctx context.Context, span kv.Span, run func() error) error
	// Ingest replaces a span with the files, atomically and durably. It requires a Fence around the span.
	Ingest(span kv.Span, paths []string) error

	// NewIterator returns an iterator that reads through holes, and the damage that was known when it was opened.
	NewIterator(span kv.Span) (Iterator, *Damage, error)
	// NewSnapshot returns the current state of the sstables. It requires Lock.
	NewSnapshot() Snapshot
	// NewFile returns an empty file for the keys of a span. It requires Lock.
	NewFile(span kv.Span) File
}

// Iterator reads one state of a store, and keeps compactions from deleting its files. It fails in a defect.
type Iterator interface {
	kv.Iterator
	// Scan visits a part of the iterator's span, and reads no block outside of that part. Afterwards, only Scan and
	// Close may be called.
	Scan(span kv.Span, visit Visitor) error
}

// Visitor receives entries in ascending order. It must not keep its arguments. An error ends the visit.
type Visitor func(key, value []byte) error

// Snapshot looks up keys in one state of a store. A later Ingest removes the keys of its span from the snapshot too.
type Snapshot interface {
	// Get returns a copy of a value. It reads no sstable that is older than the value. The error is pebble's.
	Get(key []byte) (value []byte, found bool, err error)
	// Close releases the snapshot.
	Close() error
}

// File collects the entries for Store.Ingest. It never waits for compactions, because they are paused.
type File interface {
	// Add appends an entry. Keys must ascend.
	Add(key, value []byte) error
	// Finish makes the entries durable, and returns the paths of the sstables that hold them.
	Finish() (paths []string, err error)
	// Discard deletes the sstables, unless Ingest has consumed them.
	Discard()
}

// Compactor is what a Healer needs of its store.
type Compactor interface {
	// Backlog returns the number of sublevels in L0, and whether the disk is too full for more data.
	Backlog() (sublevels int, full bool)
	// CompactL0 moves the sstables of L0 down, even those that pebble avoids after a failed compaction.
	CompactL0() error
	// Rewrite compacts a span, and makes that compaction rewrite the sstables that match.
	Rewrite(span kv.Span, match func(sstables.Info) bool) error
}
