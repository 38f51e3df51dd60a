package storage

import (
	"bytes"
	"context"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// salvageHost is the store as package salvage sees it. The interfaces there document the methods.
type salvageHost struct{ db *DB }

var (
	_ salvage.Store     = salvageHost{}
	_ salvage.Compactor = salvageHost{}
)

// startSalvage creates the components that handle damage. Pebble may call them as soon as it opens.
func (db *DB) startSalvage() (err error) {
	host := salvageHost{db}
	db.sstables = &sstables.Dir{Path: db.config.Dir, Options: db.options, Levels: host.levels}
	db.damage, err = salvage.NewTracker(db.sstables, db.initialFiles, host, db.config.Logger)
	if err != nil {
		return err
	}
	db.exciser = salvage.NewExciser(db.damage, host, db.memtableSize)
	db.healer = salvage.NewHealer(db.exciser, host, backlogSublevels)
	db.options.EventListener.CompactionEnd = db.healer.CompactionEnded
	return nil
}

func (h salvageHost) levels() ([][]pebble.SSTableInfo, error) {
	if err := h.db.beginCall(); err != nil {
		return nil, err
	}
	defer h.db.calls.Done()
	return h.db.pebble.SSTables()
}

func (h salvageHost) StopError() error             { return h.db.stopError() }
func (h salvageHost) Fail(cause error) error       { return h.db.fail(cause) }
func (h salvageHost) WriteError(cause error) error { return h.db.writeError(cause) }

func (h salvageHost) Lock(ctx context.Context) (unlock func(), err error) {
	db := h.db
	if err := db.beginCall(); err != nil {
		return nil, err
	}
	if _, err := receive(ctx, db, db.replaceLock); err != nil {
		db.calls.Done()
		return nil, err
	}
	return func() {
		db.replaceLock <- struct{}{}
		db.calls.Done()
	}, nil
}

func (h salvageHost) PauseCompactions(ctx context.Context) (resume func(), err error) {
	if err := h.db.scheduler.pause(ctx); err != nil {
		h.db.scheduler.unpause()
		return nil, err
	}
	return h.db.scheduler.unpause, nil
}

func (h salvageHost) Fence(ctx context.Context, span kv.Span, run func() error) error {
	return h.db.withFence(ctx, span, run)
}

func (h salvageHost) Ingest(span kv.Span, paths []string) error {
	db := h.db
	// Pebble may keep the bounds.
	bounds := pebble.KeyRange{Start: bytes.Clone(span.Start), End: bytes.Clone(span.End)}
	if bounds.Start == nil {
		bounds.Start = []byte{} // pebble ignores a range with a nil bound
	}
	_, err := db.pebble.IngestAndExcise(context.Background(), paths, nil, nil, bounds)
	if err != nil {
		return db.writeError(err)
	}
	return db.stopError()
}

func (h salvageHost) NewIterator(span kv.Span) (salvage.Iterator, *salvage.Damage, error) {
	it, err := h.db.newIterator(span, nil)
	if err != nil {
		return nil, nil, err
	}
	known := it.damage
	it.damage = &salvage.Damage{} // The keys that pebble has in a hole are current.
	return it, known, nil
}

func (h salvageHost) NewSnapshot() salvage.Snapshot {
	snapshot := h.db.pebble.NewSnapshot()
	h.db.trackResource(snapshot)
	return salvageSnapshot{h.db, snapshot}
}

func (h salvageHost) NewFile(span kv.Span) salvage.File {
	return salvageFile{&SnapshotFile{db: h.db, span: span}}
}

func (h salvageHost) Backlog() (sublevels int, full bool) {
	return h.db.Stats().L0Sublevels, h.db.Full()
}

func (h salvageHost) CompactL0() error { return h.db.compactL0() }

func (h salvageHost) Rewrite(span kv.Span, match func(sstables.Info) bool) error {
	if err := h.db.markSSTables(match); err != nil {
		return err
	}
	return h.db.pebble.Compact(h.db.ctx, span.Start, span.End, false)
}

type salvageSnapshot struct {
	db       *DB
	snapshot *pebble.Snapshot
}

func (s salvageSnapshot) Get(key []byte) (value []byte, found bool, err error) {
	if err := s.db.beginCall(); err != nil {
		return nil, false, err
	}
	defer s.db.calls.Done()
	return readValue(s.snapshot, key)
}

func (s salvageSnapshot) Close() error { return s.db.closeResource(s.snapshot) }

// salvageFile is a SnapshotFile without backpressure.
type salvageFile struct{ file *SnapshotFile }

func (f salvageFile) Add(key, value []byte) error { return f.file.write(key, value) }
func (f salvageFile) Discard()                    { f.file.Discard() }

func (f salvageFile) Finish() (paths []string, err error) {
	err = f.file.Finish()
	return f.file.paths, err
}
