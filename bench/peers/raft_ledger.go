package main

import (
	"context"
	"errors"
	"io"
	"log"
	"os"
	"path/filepath"
	"sync"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// raftLedger adapts a ledger to raft.BatchingFSM. It never calls Sync, which spares it a cost that ClusterKit pays:
// after a restart, Raft restores its last snapshot and replays the log.
type raftLedger struct {
	dir string
	// mu keeps reads and snapshots from using a ledger that Restore has closed.
	mu     sync.RWMutex
	ledger *ledger.Ledger
	// openedAt is the last entry that the ledger had when it was opened. Raft may replay earlier ones.
	openedAt uint64
}

func openRaftLedger(dir string) (*raftLedger, error) {
	l := &raftLedger{dir: dir}
	return l, l.open()
}

func (l *raftLedger) open() (err error) {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	opened, err := ledger.Open(l.dir)
	if err != nil {
		return err
	}
	l.ledger = opened
	l.openedAt, err = opened.Applied()
	return err
}

func (l *raftLedger) close() error { return l.ledger.Close() }

func (l *raftLedger) sum(tenant string) (string, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return sumEntries(context.Background(), l.ledger, tenant)
}

func (l *raftLedger) Apply(entry *raft.Log) any { return l.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies all entries in one transaction, and returns a []ledger.Result for each. An FSM cannot report a
// failure of its storage, so that ends the process.
func (l *raftLedger) ApplyBatch(entries []*raft.Log) []any {
	responses := make([]any, len(entries))
	err := l.ledger.Batch(func() (err error) {
		for i, entry := range entries {
			if entry.Type != raft.LogCommand || entry.Index <= l.openedAt {
				continue
			}
			if responses[i], err = l.applyEntry(entry); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		log.Fatalf("apply the entries from %d: %v", entries[0].Index, err)
	}
	return responses
}

// applyEntry gives all deposits the index of their entry. That is enough, because they share a transaction.
func (l *raftLedger) applyEntry(entry *raft.Log) (results []ledger.Result, err error) {
	var deposits []Deposit
	if err := cbor.Unmarshal(entry.Data, &deposits); err != nil {
		return nil, err
	}
	results = make([]ledger.Result, len(deposits))
	for i, d := range deposits {
		results[i], err = l.ledger.Apply(statemachine.Command[ledger.Change]{
			Index: entry.Index, Time: entry.AppendedAt, Key: d.Tenant, Value: d.Change,
		})
		if err != nil {
			return nil, err
		}
	}
	return results, nil
}

// Snapshot leaves the work to Persist, which runs alongside later entries. The copy may include some, and a replay
// skips them.
func (l *raftLedger) Snapshot() (raft.FSMSnapshot, error) { return l, nil }

// Persist implements raft.FSMSnapshot. Raft closes or cancels the sink.
func (l *raftLedger) Persist(sink raft.SnapshotSink) (err error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	temp, err := os.MkdirTemp(l.dir, "snapshot-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	if err := l.ledger.Snapshot()(temp); err != nil {
		return err
	}
	file, err := os.Open(filepath.Join(temp, ledger.FileName)) //#nosec G304 -- the directory is our own
	if err != nil {
		return err
	}
	_, err = io.Copy(sink, file)
	return errors.Join(err, file.Close())
}

// Release implements raft.FSMSnapshot. Persist has left nothing to release.
func (*raftLedger) Release() {}

// Restore replaces the ledger with a snapshot.
func (l *raftLedger) Restore(snapshot io.ReadCloser) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := errors.Join(l.close(), os.RemoveAll(l.dir), os.Mkdir(l.dir, 0o700)); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(l.dir, ledger.FileName))
	if err != nil {
		return err
	}
	_, copyErr := io.Copy(file, snapshot)
	if err := errors.Join(copyErr, file.Close()); err != nil {
		return err
	}
	return l.open()
}
