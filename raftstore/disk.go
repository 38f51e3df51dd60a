package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// lockTimeout limits the wait for the lock on the log file. The node's previous process may still be exiting.
const lockTimeout = 2 * time.Second

// dbMode restricts the log file to its owner, because the log contains every address in the cluster.
const dbMode = 0o600

// wipeAdvice is appended to the errors that report corrupt storage on a node that can rejoin its cluster.
const wipeAdvice = "stop this node, check its disk, and wipe the whole DataDir to rejoin as a new node"

// logStore is the storage that Raft needs: the log, and the stable store for the term and the vote.
type logStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

var (
	_ logStore = (*raftboltdb.BoltStore)(nil)
	_ logStore = (*disk)(nil)
)

// disk wraps a logStore with integrity checks. It adds checksums to entries, the term and the vote, and
// records the last index in a tail record (see tail.go). It converts a panic in the wrapped store to an
// error. Any failure stops the node before Raft sees the error (see guard.stop).
type disk struct {
	store logStore
	path  string
	guard *guard

	writeLock chan struct{}                   // a semaphore of size 1; see timedWrite
	writeGate atomic.Pointer[<-chan struct{}] // nil except in tests; see Store.StallWrites

	tail      atomic.Uint64 // index of the last entry; see tail.go
	allocated int64         // bytes that keepHeadroom has allocated; guarded by writeLock
}

// newDisk wraps an open store and loads its tail record. Its errors include the path of the file.
func newDisk(store logStore, path string, g *guard, readOnly bool) (*disk, error) {
	d := &disk{store: store, path: path, guard: g, writeLock: make(chan struct{}, 1)}
	if err := d.loadTail(readOnly); err != nil {
		return nil, fmt.Errorf("raftstore: read %s: %w", path, err)
	}
	if !readOnly {
		d.keepHeadroom()
	}
	return d, nil
}

// isStoreFailure reports whether err is a storage failure. A missing entry or key is a normal result.
func isStoreFailure(err error) bool {
	return err != nil && !errors.Is(err, raft.ErrLogNotFound) && !errors.Is(err, raftboltdb.ErrKeyNotFound)
}

// guarded runs one operation on the wrapped store, and stops the node if it fails.
func (d *disk) guarded(op string, call func() error) error {
	if err := d.guard.failure(); err != nil {
		return d.guard.stop(err)
	}
	err := catchPanic(call)
	if !isStoreFailure(err) {
		return err
	}
	return d.guard.stop(d.wrapFailure(op, err))
}

// timedWrite is like guarded, and lets the guard detect that the write stalls. It runs one write at a time, as
// bbolt does.
func (d *disk) timedWrite(op string, write func() error) error {
	return d.guarded(op, func() error {
		d.writeLock <- struct{}{}
		defer func() { <-d.writeLock }()
		d.guard.beginWrite()
		defer d.guard.endWrite()
		if gate := d.writeGate.Load(); gate != nil {
			<-*gate
		}
		defer d.keepHeadroom()
		return write()
	})
}

// guardedRead is like disk.guarded, for an operation that returns a value.
func guardedRead[T any](d *disk, op string, call func() (T, error)) (v T, err error) {
	err = d.guarded(op, func() error {
		v, err = call()
		return err
	})
	return v, err
}

func (d *disk) wrapFailure(op string, err error) error {
	return fmt.Errorf("raftstore: %s in %s: %w: %s", op, d.path, err, adviceFor(err))
}

// FirstIndex implements raft.LogStore.
func (d *disk) FirstIndex() (uint64, error) {
	return guardedRead(d, "read first index", d.firstIndex)
}

// LastIndex implements raft.LogStore. The tail record does not count as an entry.
func (d *disk) LastIndex() (uint64, error) {
	return guardedRead(d, "read last index", func() (uint64, error) {
		if first, err := d.firstIndex(); first == 0 {
			return 0, err
		}
		return d.tail.Load(), nil
	})
}

// GetLog implements raft.LogStore. It verifies and removes the entry's checksum.
func (d *disk) GetLog(index uint64, log *raft.Log) error {
	return d.guarded(fmt.Sprintf("read entry %d", index), func() error { return d.readEntry(index, log) })
}

// readEntry reads and verifies one entry. Unlike GetLog, it does not stop the node on an error.
func (d *disk) readEntry(index uint64, log *raft.Log) error {
	return catchPanic(func() error {
		if err := d.store.GetLog(index, log); err != nil {
			return err
		}
		return stripChecksum(index, log)
	})
}

// StoreLog implements raft.LogStore.
func (d *disk) StoreLog(log *raft.Log) error { return d.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. It returns after the entries are durable.
// It does not modify them, because the leader sends the same values to its followers.
func (d *disk) StoreLogs(logs []*raft.Log) error {
	checksummed := make([]*raft.Log, len(logs), len(logs)+1) // writeTail appends the tail record
	for i, l := range logs {
		checksummed[i] = appendChecksum(l)
	}
	return d.timedWrite(fmt.Sprintf("write %d entries from %d", len(logs), logs[0].Index), func() error {
		return d.writeTail(logs[len(logs)-1].Index, checksummed...)
	})
}

// DeleteRange implements raft.LogStore. If the range includes the last entry, it updates the tail record
// first.
func (d *disk) DeleteRange(first, last uint64) error {
	return d.guarded(fmt.Sprintf("delete entries %d to %d", first, last), func() error {
		last = min(last, tailIndex-1)
		if last >= d.tail.Load() {
			if err := d.truncateTail(first); err != nil {
				return err
			}
		}
		return d.store.DeleteRange(first, last)
	})
}

// Set implements raft.StableStore.
func (d *disk) Set(key, value []byte) error {
	return d.timedWrite("write "+string(key), func() error {
		return d.store.Set(key, appendValueChecksum(key, value))
	})
}

// recordSnapshotIndex stores the last index of a completed snapshot, so that Open can detect a lost snapshot.
func (d *disk) recordSnapshotIndex(index uint64) error {
	return d.SetUint64(keySnapshot, index)
}

// Get implements raft.StableStore.
func (d *disk) Get(key []byte) ([]byte, error) {
	return guardedRead(d, "read "+string(key), func() ([]byte, error) { return d.readValue(key) })
}

func (d *disk) readValue(key []byte) ([]byte, error) {
	b, err := d.store.Get(key)
	if err != nil {
		return nil, err
	}
	return stripValueChecksum(key, b)
}

// SetUint64 implements raft.StableStore.
func (d *disk) SetUint64(key []byte, value uint64) error {
	return d.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore.
func (d *disk) GetUint64(key []byte) (uint64, error) {
	return guardedRead(d, "read "+string(key), func() (uint64, error) { return d.readUint64(key) })
}

func (d *disk) readUint64(key []byte) (uint64, error) {
	b, err := d.readValue(key)
	if err == nil && len(b) != 8 {
		err = fmt.Errorf("%s has %d bytes and should have 8", key, len(b))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

// Close closes the wrapped store.
func (d *disk) Close() error {
	if err := d.store.Close(); err != nil {
		return fmt.Errorf("raftstore: close %s: %w", d.path, err)
	}
	return nil
}
