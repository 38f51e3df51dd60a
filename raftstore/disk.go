package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// lockWait bounds the wait for a log that another process still holds: a
// predecessor that is just ending.
const lockWait = 2 * time.Second

// dbMode is for the owner only: the log holds every address of the cluster.
const dbMode = 0o600

const remedy = "stop this node, check its disk, and wipe the whole DataDir to rejoin as a new node"

// logStore is what raft needs of a disk.
type logStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

var (
	_ logStore = (*raftboltdb.BoltStore)(nil)
	_ logStore = (*disk)(nil)
)

// disk is a logStore that trusts the one below it with nothing: entries, terms
// and votes carry a checksum, the end of the log is written down (see tail.go),
// whatever happens below becomes an error, and an error stops the node (see
// guard.stop) before raft hears of it.
type disk struct {
	below logStore
	path  string
	g     *guard

	tail atomic.Uint64 // the last entry, see tail.go

	behind atomic.Pointer[batch] // what is being written, or nil; see behind.go
	writer sync.WaitGroup        // who writes it
}

// newDisk returns the disk over a store that was opened. Errors name the file.
func newDisk(below logStore, path string, g *guard, readOnly bool) (*disk, error) {
	d := &disk{below: below, path: path, g: g}
	if err := d.adopt(readOnly); err != nil {
		return nil, fmt.Errorf("raftstore: read %s: %w", path, err)
	}
	return d, nil
}

// failed reports whether an error of the store is a failure: a missing entry or key is an answer.
func failed(err error) bool {
	return err != nil && !errors.Is(err, raft.ErrLogNotFound) && !errors.Is(err, raftboltdb.ErrKeyNotFound)
}

// do runs one call to the store below. A failure stops this node.
func (d *disk) do(what string, call func() error) error {
	if err := d.g.failure(); err != nil {
		return d.g.stop(err)
	}
	err := contained(call)
	if !failed(err) {
		return err
	}
	return d.g.stop(d.broken(what, err))
}

// read is do for a call that returns something.
func read[T any](d *disk, what string, call func() (T, error)) (v T, err error) {
	err = d.do(what, func() error {
		v, err = call()
		return err
	})
	return v, err
}

func (d *disk) broken(what string, err error) error {
	return fmt.Errorf("raftstore: %s in %s: %w: %s", what, d.path, err, remedy)
}

func (d *disk) FirstIndex() (uint64, error) {
	d.awaitDurable(everything)
	return read(d, "read first index", d.first)
}

func (d *disk) LastIndex() (uint64, error) {
	d.awaitDurable(everything)
	return read(d, "read last index", func() (uint64, error) {
		if first, err := d.first(); first == 0 {
			return 0, err
		}
		return d.tail.Load(), nil
	})
}

// GetLog implements raft.LogStore; the checksum is verified and removed.
func (d *disk) GetLog(index uint64, log *raft.Log) error {
	if l, ok := d.unwritten(index); ok {
		*log = *l
		return nil
	}
	return d.do(fmt.Sprintf("read entry %d", index), func() error { return d.entry(index, log) })
}

// entry reads one entry and verifies it. Unlike those of GetLog, its errors stop nothing.
func (d *disk) entry(index uint64, log *raft.Log) error {
	return contained(func() error {
		if err := d.below.GetLog(index, log); err != nil {
			return err
		}
		return unseal(index, log)
	})
}

func (d *disk) StoreLog(log *raft.Log) error { return d.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore: it returns while the entries are being written. They
// stay as they are: the leader sends the very same values to its followers.
func (d *disk) StoreLogs(logs []*raft.Log) error {
	d.awaitDurable(everything)
	sealed := make([]*raft.Log, len(logs), len(logs)+1)
	for i, l := range logs {
		sealed[i] = seal(l)
	}
	return d.do(fmt.Sprintf("write %d entries from %d", len(logs), logs[0].Index), func() error {
		d.g.beginWrite()
		write := func() error {
			defer d.g.endWrite()
			return d.writeTail(logs[len(logs)-1].Index, sealed...)
		}
		reconfigures := slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration })
		if reconfigures || !d.g.running.Load() {
			return write()
		}
		d.writeBehind(logs, write)
		return nil
	})
}

func (d *disk) DeleteRange(first, last uint64) error {
	d.awaitDurable(everything)
	return d.do(fmt.Sprintf("delete entries %d to %d", first, last), func() error {
		last = min(last, tailIndex-1)
		if last >= d.tail.Load() {
			if err := d.truncateTail(first); err != nil {
				return err
			}
		}
		return d.below.DeleteRange(first, last)
	})
}

func (d *disk) Set(key, value []byte) error {
	return d.do("write "+string(key), func() error { return d.below.Set(key, sealValue(key, value)) })
}

func (d *disk) completed(index uint64) error {
	return d.SetUint64(keySnapshot, index)
}

func (d *disk) Get(key []byte) ([]byte, error) {
	return read(d, "read "+string(key), func() ([]byte, error) { return d.value(key) })
}

func (d *disk) value(key []byte) ([]byte, error) {
	b, err := d.below.Get(key)
	if err != nil {
		return nil, err
	}
	return unsealValue(key, b)
}

func (d *disk) SetUint64(key []byte, value uint64) error {
	return d.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

func (d *disk) GetUint64(key []byte) (uint64, error) {
	return read(d, "read "+string(key), func() (uint64, error) { return d.number(key) })
}

func (d *disk) number(key []byte) (uint64, error) {
	b, err := d.value(key)
	if err == nil && len(b) != 8 {
		err = fmt.Errorf("%s has %d bytes and should have 8", key, len(b))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

// Close closes the store below, once everything is written.
func (d *disk) Close() error {
	d.writer.Wait()
	if err := d.below.Close(); err != nil {
		return fmt.Errorf("raftstore: close %s: %w", d.path, err)
	}
	return nil
}
