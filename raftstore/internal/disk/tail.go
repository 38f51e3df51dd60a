package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// Per-entry checksums cannot detect that the last entries of the log are missing. Suppose that a node has acknowledged
// entry 100, and that damage hides the entries from 98 on. The first 97 are intact, so Raft would accept the shorter
// log, although other nodes rely on the rest. Every write therefore also updates a tail record in the same transaction.
// It is stored after all entries, and holds the index of the last one. Here it says 100, or is missing too, and the
// node refuses to start.
//
// A truncation updates the tail record before it deletes entries. Entries beyond the recorded index are
// therefore left over from an interrupted truncation.

// tailIndex is the index at which the tail record is stored. No real log reaches it.
const tailIndex = math.MaxUint64

// These are the only keys in the stable store. verifyLogFile rejects any other key, because a corrupt key
// name could hide a stored vote.
var (
	// KeyUUID holds the UUID of the identity that owns the log file.
	KeyUUID = []byte("clusterkit.uuid")
	// keyFormat holds logFormat. It is written after the first tail record.
	keyFormat = []byte("clusterkit.form")
	// keySnapshot holds the last index of the newest completed snapshot.
	keySnapshot = []byte("clusterkit.snapshot")

	// Raft itself writes keyTerm, keyVoteTerm and keyVotedFor.
	keyTerm     = []byte("CurrentTerm")
	keyVoteTerm = []byte("LastVoteTerm")
	keyVotedFor = []byte("LastVoteCand")
)

// logFormat is the version of the log file's layout.
const logFormat = 2

var errMissingTail = errors.New("the log's tail record is missing")

// tailRecord returns the tail record for a log whose last index is last.
func tailRecord(last uint64) *raft.Log {
	data := binary.BigEndian.AppendUint64(nil, last)
	return appendChecksum(&raft.Log{Index: tailIndex, Type: raft.LogNoop, Data: data})
}

// firstIndex returns the index of the first entry, or 0 if the log is empty.
func (l *Log) firstIndex() (uint64, error) {
	index, err := l.store.FirstIndex()
	if index == tailIndex {
		index = 0
	}
	return index, err
}

// loadTail reads the tail record, and must be called before any other method. Unless readOnly is set, it also
// initializes a new log or completes an interrupted truncation.
func (l *Log) loadTail(readOnly bool) error {
	return catchPanic(func() error {
		format, err := l.readUint64(keyFormat)
		if IsStoreFailure(err) {
			return fmt.Errorf("%s: %w", keyFormat, err)
		}
		initialized := err == nil
		if initialized && format != logFormat {
			return version.Only(logFormat).Check("the log has format version", int(format)) //#nosec G115 -- small
		}
		last, err := l.readTail(initialized)
		switch {
		case err != nil:
			return err
		case !initialized && last != 0:
			return fmt.Errorf("%s is missing", keyFormat)
		}
		l.tail.Store(last)
		switch {
		case readOnly:
			return nil
		case initialized:
			return l.finishTruncation(last)
		}
		if err := l.writeTail(0); err != nil {
			return err
		}
		return l.SetUint64(keyFormat, logFormat)
	})
}

// readTail returns the index in the tail record. Only an empty, uninitialized log may lack the record.
func (l *Log) readTail(initialized bool) (uint64, error) {
	last, err := l.store.LastIndex()
	switch {
	case err != nil || (last == 0 && !initialized):
		return 0, err
	case last != tailIndex:
		return 0, errMissingTail
	}
	var record raft.Log
	if err := l.ReadEntry(tailIndex, &record); err != nil {
		return 0, fmt.Errorf("read the log's tail record: %w", err)
	}
	if len(record.Data) != 8 { // the data is one uint64
		return 0, errMissingTail
	}
	return binary.BigEndian.Uint64(record.Data), nil
}

// writeTail stores the given entries, if any, and a tail record for index last in one transaction. The
// entries must already have checksums.
func (l *Log) writeTail(last uint64, entries ...*raft.Log) error {
	if err := l.store.StoreLogs(append(entries, tailRecord(last))); err != nil {
		return err
	}
	l.tail.Store(last)
	return nil
}

// finishTruncation deletes any entries after index last.
func (l *Log) finishTruncation(last uint64) error {
	first, err := l.firstIndex() // If the truncation empties the log, last is 0, and the entries may begin anywhere.
	if err != nil {
		return err
	}
	if err := l.store.GetLog(max(first, last+1), new(raft.Log)); errors.Is(err, raft.ErrLogNotFound) {
		return nil
	}
	return l.store.DeleteRange(last+1, tailIndex-1)
}

// truncateTail moves the tail record to the last entry before index first. The caller then deletes the
// entries from first onwards.
func (l *Log) truncateTail(first uint64) error {
	firstStored, err := l.firstIndex()
	if err != nil {
		return err
	}
	if firstStored == 0 || first <= firstStored {
		return l.writeTail(0)
	}
	return l.writeTail(min(first-1, l.tail.Load())) // The log has no gap, so that entry exists.
}

// verifyLog checks that every entry after the snapshot index exists and is intact. Entries up to that index
// may be missing, but must not be corrupt. It also verifies the term and the vote.
func (l *Log) verifyLog(snapshotIndex uint64) error {
	return catchPanic(func() error {
		firstStored, err := l.firstIndex()
		if err != nil || (firstStored == 0 && snapshotIndex == 0) {
			return err
		}
		if firstStored == 0 {
			firstStored = snapshotIndex + 1
		}
		lastEntryTerm := uint64(0)
		for i := firstStored; i <= l.tail.Load(); i++ {
			var entry raft.Log
			err := l.ReadEntry(i, &entry)
			if errors.Is(err, raft.ErrLogNotFound) && i <= snapshotIndex {
				i = snapshotIndex // Nothing needs the entries in between, and there may be billions of indexes.
				continue
			}
			if err != nil {
				return fmt.Errorf("entry %d of a log that ends with %d: %w", i, l.tail.Load(), err)
			}
			lastEntryTerm = entry.Term
		}
		if firstStored > snapshotIndex+1 {
			return fmt.Errorf("the log begins with entry %d, and there is no valid snapshot that ends with %d "+
				"or later", firstStored, firstStored-1)
		}
		currentTerm, err := l.readUint64(keyTerm)
		if err != nil {
			return fmt.Errorf("%s: %w", keyTerm, err)
		}
		for _, key := range [][]byte{keyVoteTerm, keyVotedFor} {
			if _, err := l.readValue(key); IsStoreFailure(err) {
				return fmt.Errorf("%s: %w", key, err)
			}
		}
		if currentTerm < lastEntryTerm {
			return fmt.Errorf("%s is %d, although the last entry is of term %d", keyTerm, currentTerm, lastEntryTerm)
		}
		return nil
	})
}
