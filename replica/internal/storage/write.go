package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// entryOverhead is roughly the memory that a memtable needs for an entry besides its key and value.
const entryOverhead = 48

var (
	errCommitted  = errors.New("batch was already committed; create a new one")
	errFinished   = errors.New("snapshot file is finished; create a new one")
	errUnfinished = errors.New("snapshot file is not finished; call Finish before Install")
	errDiscarded  = errors.New("snapshot file was installed or discarded; create a new one")
)

// Batch collects changes for one Commit. It is not safe for concurrent use. A batch that is not
// committed needs no cleanup.
type Batch struct {
	db              *DB
	batch           *pebble.Batch
	deletes         int64
	hasRangeDeletes bool
	// freesSpace means that Commit wakes the reclaimer.
	freesSpace bool
	err        error
}

var (
	_ kv.LazyWriter      = (*Batch)(nil)
	_ kv.ReadWriter      = (*Batch)(nil)
	_ kv.MeasuringWriter = (*Batch)(nil)
)

// NewBatch returns an empty batch.
func (db *DB) NewBatch() *Batch { return &Batch{db: db, batch: db.pebble.NewBatch()} }

// Set implements kv.Writer.
func (b *Batch) Set(key, value []byte) {
	if b.err == nil {
		b.db.recordValueSize(value)
		b.err = b.batch.Set(key, value, nil)
	}
}

// Delete implements kv.Writer.
func (b *Batch) Delete(key []byte) {
	if b.err == nil {
		b.err = b.batch.Delete(key, nil)
		b.deletes++
	}
}

// DeleteRange implements kv.Writer. A background task frees the space. Unlike DB.Drop, it clears no damage.
func (b *Batch) DeleteRange(span kv.Span) {
	b.addRangeDelete(span)
	b.freesSpace = true
}

// DeleteRangeLazily implements kv.LazyWriter. The store frees the space like that of a deleted key.
func (b *Batch) DeleteRangeLazily(span kv.Span) {
	b.addRangeDelete(span)
	b.deletes++
}

func (b *Batch) addRangeDelete(span kv.Span) {
	if b.err == nil {
		b.err = b.batch.DeleteRange(span.Start, span.End, nil)
		b.hasRangeDeletes = true
	}
}

// NewIterator implements kv.ReadWriter. It visits all changes of the batch, and is otherwise like DB.NewIterator.
func (b *Batch) NewIterator(span kv.Span) (kv.Iterator, error) {
	if b.err != nil {
		return nil, b.err
	}
	it, err := b.db.newIterator(span, b.batch.Reader())
	if err != nil {
		return nil, err
	}
	return it, nil
}

// SpanBytes implements kv.MeasuringWriter.
func (b *Batch) SpanBytes(span kv.Span) (int64, error) { return b.db.SpanBytes(span) }

// Commit applies the batch atomically, even while the store is Full. The changes are visible when it
// returns, and durable after the next Flush. Commit blocks while flushes or compactions are far behind,
// until the store fails or closes. The batch cannot be used again.
func (b *Batch) Commit() error {
	if b.err != nil {
		return b.err
	}
	b.err = errCommitted
	db := b.db
	if err := db.beginCall(); err != nil {
		return err
	}
	defer db.calls.Done()
	if err := db.admit(batchBytes(b.batch)); err != nil {
		return err
	}
	db.unpaced.Add(batchBytes(b.batch))
	db.commitMu.RLock()
	for db.fence != nil && db.fence.blocks(b.batch) {
		lifted := db.fence.lifted
		db.commitMu.RUnlock()
		if _, err := receive(db.ctx, db, lifted); err != nil {
			return err
		}
		db.commitMu.RLock()
	}
	err := db.apply(b)
	db.commitMu.RUnlock()
	if err != nil {
		return db.fail(err)
	}
	db.deletes.Add(b.deletes)
	if b.freesSpace {
		wakeup.Signal(db.rangeDeleted)
	}
	return errors.Join(b.batch.Close(), db.stopError())
}

// writePause returns how long a writer pauses after some bytes, so that compactions keep up with it.
//
// Suppose that compactions absorb 28 MB/s. A faster writer makes L0 grow. At 10 sublevels it pauses for 1 ms per MB,
// at 12 for 4 ms, and at 20 for 36 ms, which is 28 MB/s, so L0 stops growing. The square covers a wide range of disks
// in small steps: one that is ten times faster settles at 12 sublevels, and one that is ten times slower at 46.
func writePause(bytes int64, sublevels int) time.Duration {
	excess := int64(max(0, sublevels-backlogSublevels))
	return min(time.Duration(bytes*excess*excess/4), maxWritePause)
}

// TakePause returns how long the writer should pause for the commits since the last call, usually 0. Commit does not
// pause by itself, so that the caller can tell this deliberate wait from a disk that blocks.
func (db *DB) TakePause() time.Duration {
	pause := writePause(db.unpaced.Swap(0), db.status.Load().pacedSublevels)
	if pause > 0 {
		db.stalls.Add(1)
	}
	return pause
}

// admit accounts for a write. It waits while the store is stalled, or while the status is so old
// that it could hide a stall or a full disk.
func (db *DB) admit(size int64) error {
	if db.status.Load().stalled {
		db.stalls.Add(1)
	}
	for {
		uncounted, status := db.uncounted.Load(), db.status.Load()
		if !status.stalled && (uncounted >= db.memtableSize/8 || time.Since(status.time) >= busyInterval/2) {
			wakeup.Signal(db.wake)
		}
		if !status.stalled && uncounted < db.memtableSize {
			db.uncounted.Add(size)
			return nil
		}
		if _, err := receive(db.ctx, db, status.replaced); err != nil {
			return err
		}
	}
}

// Flush makes durable every batch that was committed before the call. It does not block commits. On
// a full disk it waits until there is space or ctx ends.
func (db *DB) Flush(ctx context.Context) error {
	if err := db.beginCall(); err != nil {
		return err
	}
	defer db.calls.Done()
	done, err := db.startFlush(ctx)
	if err != nil {
		return err
	}
	if _, err := receive(ctx, db, done); err != nil {
		return err
	}
	// After the store has stopped, pebble completes flushes that are not durable.
	return db.stopError()
}

// startFlush first waits for the previous flush, because every flush allocates a memtable.
func (db *DB) startFlush(ctx context.Context) (<-chan struct{}, error) {
	last, err := receive(ctx, db, db.lastFlush)
	if err != nil {
		return nil, err
	}
	defer func() { db.lastFlush <- last }()
	if last != nil {
		if _, err := receive(ctx, db, last); err != nil {
			return nil, err
		}
	}
	if err := db.drainBuffer(ctx); err != nil {
		return nil, err
	}
	last, err = db.pebble.AsyncFlush()
	if err != nil {
		return nil, db.fail(err)
	}
	return last, nil
}

// Drop removes a span atomically and durably. It first makes all earlier batches durable. Files that
// hold only the span are deleted immediately, and a background task rewrites the others. Batches that
// change the span wait for Drop. If ctx ends first, the span is unchanged. Drop clears the damage in the span.
// The caller may try again after an error for which IsRetryable is true.
func (db *DB) Drop(ctx context.Context, span kv.Span) error {
	if bytes.Compare(span.Start, span.End) >= 0 {
		return invalidSpan(span)
	}
	return db.exciser.Replace(ctx, span, nil, nil)
}

// Install replaces the span of a finished snapshot file with its contents, with the guarantees of
// Drop. On success it consumes the file. After an error the caller may try again or call Discard.
func (db *DB) Install(ctx context.Context, file *SnapshotFile) error {
	if file.err == nil {
		return errUnfinished
	}
	if !errors.Is(file.err, errFinished) {
		return file.err
	}
	if err := db.exciser.Replace(ctx, file.span, file.paths, file.missing); err != nil {
		return err
	}
	file.paths, file.err = nil, errDiscarded
	return nil
}

// fence delays the batches that change a span.
type fence struct {
	span   kv.Span
	lifted chan struct{}
}

func (f *fence) blocks(batch *pebble.Batch) bool {
	reader := batch.Reader()
	for {
		kind, key, value, ok, _ := reader.Next() // a batch that we built is well formed
		if !ok || f.span.Contains(key) {
			return ok
		}
		if kind == pebble.InternalKeyKindRangeDelete && f.span.Overlaps(kv.Span{Start: key, End: value}) {
			return true
		}
	}
}

func (db *DB) setFence(f *fence) {
	db.commitMu.Lock()
	defer db.commitMu.Unlock()
	db.fence = f
}

// withFence runs replace while the memtables have no key of the span. It requires replaceLock.
//
// It flushes first, so that earlier batches become durable before the ingest, and so that ctx can cancel
// the wait for space. The fence keeps the span out of the memtables from the flush to the ingest.
func (db *DB) withFence(ctx context.Context, span kv.Span, replace func() error) error {
	lifted := make(chan struct{})
	db.setFence(&fence{span, lifted})
	defer close(lifted)
	defer db.setFence(nil)
	if err := db.Flush(ctx); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return replace()
}

// writeError returns ErrFull if err reports a full disk. Any other error fails the store.
func (db *DB) writeError(err error) error {
	if fsutil.IsDiskFull(err) && db.stopError() == nil {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return db.fail(err)
}

// SnapshotFile receives the new contents of a span and streams them to disk. It is not safe for
// concurrent use. The caller must install it or discard it. After an error, only Discard is useful.
type SnapshotFile struct {
	db      *DB
	span    kv.Span
	missing []kv.Span
	paths   []string
	writer  *sstable.Writer // writes the last path, or is nil
	size    int64           // bytes given to writer
	lastKey []byte
	err     error // nil while Add is allowed
}

// NewSnapshotFile returns an empty snapshot of the span.
func (db *DB) NewSnapshotFile(span kv.Span) (*SnapshotFile, error) {
	if bytes.Compare(span.Start, span.End) >= 0 {
		return nil, invalidSpan(span)
	}
	if err := db.stopError(); err != nil {
		return nil, err
	}
	return &SnapshotFile{db: db, span: kv.Span{Start: bytes.Clone(span.Start), End: bytes.Clone(span.End)}}, nil
}

// SetMissing declares parts of the span in which the snapshot may lack keys. Install leaves them damaged, and keeps
// the files with their previous contents until the damage is cleared. The file keeps the slice.
func (f *SnapshotFile) SetMissing(spans []kv.Span) { f.missing = spans }

// Add appends an entry, and copies its arguments. Keys must be inside the span and strictly
// ascending. Add returns ErrFull while the store is Full. It may block like Batch.Commit.
func (f *SnapshotFile) Add(key, value []byte) error {
	if f.err == nil {
		f.err = f.add(key, value)
	}
	return f.err
}

func (f *SnapshotFile) add(key, value []byte) error {
	if !f.span.Contains(key) {
		return fmt.Errorf("snapshot key %x is outside the span [%x, %x)", key, f.span.Start, f.span.End)
	}
	if len(f.paths) > 0 && bytes.Compare(key, f.lastKey) <= 0 {
		return fmt.Errorf("snapshot key %x follows %x; add keys in ascending order", key, f.lastKey)
	}
	db := f.db
	if err := db.beginCall(); err != nil {
		return err
	}
	defer db.calls.Done()
	if err := db.admit(int64(len(key) + len(value))); err != nil {
		return err
	}
	if db.Full() {
		return ErrFull
	}
	return f.write(key, value)
}

// write appends an entry without backpressure.
func (f *SnapshotFile) write(key, value []byte) error {
	db := f.db
	if f.writer == nil {
		if err := f.openWriter(); err != nil {
			return err
		}
	}
	db.recordValueSize(value)
	if err := f.writer.Set(key, value); err != nil {
		return db.writeError(err)
	}
	f.lastKey = append(f.lastKey[:0], key...)
	f.size += int64(len(key) + len(value))
	if f.size >= db.memtableSize/2 {
		return f.closeWriter()
	}
	return nil
}

func (f *SnapshotFile) openWriter() error {
	db := f.db
	path := db.path(fmt.Sprintf("%s%d.sst", snapshotPrefix, db.snapshotFiles.Add(1)))
	file, err := db.options.FS.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return db.writeError(err)
	}
	options := db.options.MakeWriterOptions(len(db.options.Levels)-1, db.pebble.TableFormat())
	f.writer = sstable.NewWriter(objstorageprovider.NewFileWritable(file), options)
	f.paths, f.size = append(f.paths, path), 0
	db.trackResource(f.writer)
	return nil
}

func (f *SnapshotFile) closeWriter() error {
	if f.writer == nil {
		return f.db.stopError()
	}
	err := f.db.closeResource(f.writer)
	f.writer = nil
	if err != nil {
		return f.db.writeError(err)
	}
	return nil
}

// Finish syncs the snapshot and makes it ready for Install. It returns ErrFull if the disk is full.
func (f *SnapshotFile) Finish() error {
	if f.err != nil {
		return f.err
	}
	f.err = f.closeWriter()
	if f.err != nil {
		return f.err
	}
	f.err = errFinished
	return nil
}

// Discard deletes the snapshot. It does nothing after a successful Install or another Discard.
func (f *SnapshotFile) Discard() {
	// The next Open removes whatever an error leaves behind.
	_ = f.closeWriter()
	for _, path := range f.paths {
		_ = f.db.options.FS.Remove(path)
	}
	f.paths, f.err = nil, errDiscarded
}
