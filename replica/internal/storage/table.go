package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// table is a live sstable. After an excise, several tables may share one file.
type table struct {
	pebble.TableInfo
	path    string
	level   int
	virtual bool
	span    kv.Span
}

// tableNumber identifies an sstable. Pebble never reuses one.
type tableNumber uint64

func (t table) number() tableNumber { return tableNumber(t.FileNum) }

func (db *DB) tablePath(info pebble.SSTableInfo) string {
	return db.path(info.BackingSSTNum.String() + tableSuffix)
}

// tables returns the live tables that match, from the first level to the last.
func (db *DB) tables(match func(table) bool) ([]table, error) {
	if err := db.beginCall(); err != nil {
		return nil, err
	}
	defer db.calls.Done()
	levels, err := db.pebble.SSTables()
	var tables []table
	for level, infos := range levels {
		for _, info := range infos {
			span := kv.Span{Start: info.Smallest.UserKey, End: info.Largest.UserKey}
			if !info.Largest.IsExclusiveSentinel() {
				span.End = kv.Successor(span.End)
			}
			path := db.tablePath(info)
			t := table{TableInfo: info.TableInfo, path: path, level: level, virtual: info.Virtual, span: span}
			if match(t) {
				tables = append(tables, t)
			}
		}
	}
	return tables, err
}

func (db *DB) tablesIn(span kv.Span) ([]table, error) {
	return db.tables(func(t table) bool { return t.span.Overlaps(span) })
}

// tableReader reads a table without the caches of pebble, which would hide damage.
type tableReader struct {
	*sstable.Reader
	table table
	file  *meteredFile
}

// meteredFile records how much it reads, and where.
type meteredFile struct {
	sstable.ReadableFile
	bytesRead int
	offsets   []int64
}

func (f *meteredFile) ReadAt(p []byte, offset int64) (int, error) {
	f.bytesRead += len(p)
	f.offsets = append(f.offsets, offset)
	return f.ReadableFile.ReadAt(p, offset)
}

func (db *DB) openTable(t table) (*tableReader, error) {
	file, err := db.options.FS.Open(t.path)
	if err != nil {
		return nil, err
	}
	metered := &meteredFile{ReadableFile: file}
	readable, err := sstable.NewSimpleReadable(metered)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	reader, err := sstable.NewReader(context.Background(), readable, db.options.MakeReaderOptions())
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &tableReader{Reader: reader, table: t, file: metered}, nil
}

// readTable opens a table for the duration of read.
func (db *DB) readTable(t table, read func(*tableReader) error) error {
	reader, err := db.openTable(t)
	if err != nil {
		return err
	}
	defer reader.Close()
	return read(reader)
}

// iterate passes an iterator over the span to use, and returns the error of its last move.
func (r *tableReader) iterate(span kv.Span, use func(sstable.Iterator)) error {
	iter, err := r.NewIter(sstable.NoTransforms, span.Start, span.End, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	use(iter)
	return cmp.Or(iter.Error(), iter.Close())
}

// scan visits the keys in the span, including those of tombstones, until visit returns false.
func (r *tableReader) scan(span kv.Span, visit func(key []byte) bool) error {
	span = span.Intersect(r.table.span)
	if span.IsEmpty() {
		return nil
	}
	return r.iterate(span, func(iter sstable.Iterator) {
		entry := iter.SeekGE(span.Start, 0)
		for entry != nil && visit(entry.K.UserKey) {
			entry = iter.Next()
		}
	})
}

// checkFilter reads the Bloom filter.
func (r *tableReader) checkFilter() error {
	start := r.table.span.Start
	return r.iterate(r.table.span, func(iter sstable.Iterator) { iter.SeekPrefixGE(start, start, 0) })
}

// checkRangeDeletes reads the range deletes. Pebble needs them for every read of the table.
func (r *tableReader) checkRangeDeletes() error {
	iter, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err == nil && iter != nil {
		iter.Close()
	}
	return err
}

// checkSplittable reads the blocks that pebble needs to split the table at any key.
func (r *tableReader) checkSplittable() error {
	iter, err := r.NewRawRangeKeyIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		return err
	}
	if iter != nil {
		iter.Close()
	}
	_, err = r.EstimateDiskUsage(r.table.Smallest.UserKey, r.table.Largest.UserKey, sstable.NoReadEnv)
	return cmp.Or(err, r.checkRangeDeletes())
}

// checkExcise reads the blocks that pebble needs to remove the span from the table.
func (r *tableReader) checkExcise(span kv.Span) error {
	var leftErr, rightErr error
	if bytes.Compare(r.table.span.Start, span.Start) < 0 {
		leftErr = r.iterate(r.table.span, func(iter sstable.Iterator) { iter.SeekLT(span.Start, 0) })
	}
	if bytes.Compare(span.End, r.table.span.End) < 0 {
		rightErr = r.iterate(r.table.span, func(iter sstable.Iterator) { iter.SeekGE(span.End, 0) })
	}
	return cmp.Or(leftErr, rightErr, r.checkSplittable())
}

// scanReadable is like scan, but it skips bad blocks and returns their defects.
//
// The span of a bad block starts at the last readable key before it, and ends at the first readable key after it.
// No narrower span would do, because a seek to any key in between may load the block.
func (r *tableReader) scanReadable(span kv.Span, visit func(key []byte) bool) []defect {
	var defects []defect
	for rest := span.Intersect(r.table.span); !rest.IsEmpty(); {
		lastReadable := bytes.Clone(rest.Start)
		err := r.scan(rest, func(key []byte) bool {
			lastReadable = append(lastReadable[:0], key...)
			return visit(key)
		})
		if err == nil {
			break
		}
		rest.Start = r.nextReadableKey(lastReadable)
		skipped := kv.Span{Start: lastReadable, End: rest.Start}
		defects = append(defects, newDefect(r.table, skipped, skipped, err))
	}
	return defects
}

// findDefects reads the whole table.
func (r *tableReader) findDefects() []defect {
	if err := r.checkRangeDeletes(); err != nil {
		return []defect{newDefect(r.table, r.table.span, r.table.span, err)}
	}
	defects := r.scanReadable(r.table.span, func([]byte) bool { return true })
	if err := r.checkSplittable(); err != nil {
		defects = append(defects, newDefect(r.table, kv.Span{}, r.table.span, err))
	}
	if len(defects) > 0 {
		return defects
	}
	if err := r.checkFilter(); err != nil {
		return []defect{newDefect(r.table, kv.Span{}, kv.Span{}, err)}
	}
	return nil
}

// nextReadableKey returns the first key after the bad blocks that follow a key, or the end of the table.
func (r *tableReader) nextReadableKey(after []byte) []byte {
	separators, err := r.separators()
	if err != nil {
		return r.readableSuffix(after)
	}
	end := r.table.span.End
	first, _ := slices.BinarySearchFunc(separators, after, bytes.Compare)
	for _, separator := range separators[first:] {
		next := end
		err := r.scan(kv.Span{Start: kv.Successor(separator), End: end}, func(key []byte) bool {
			next = bytes.Clone(key)
			return false
		})
		if err == nil {
			return next
		}
	}
	return end
}

// readableSuffix returns the smallest key, greater than after, from which the rest of the table is readable.
func (r *tableReader) readableSuffix(after []byte) []byte {
	span := r.table.span
	start := bytes.Clone(span.End)
	_ = r.iterate(span, func(iter sstable.Iterator) { // an error ends the suffix
		entry := iter.SeekLT(span.End, 0)
		for entry != nil && bytes.Compare(entry.K.UserKey, after) > 0 {
			start = append(start[:0], entry.K.UserKey...)
			entry = iter.Prev()
		}
	})
	return start
}

// separators returns an inclusive upper bound for each data block. It fails if any index block is bad.
func (r *tableReader) separators() ([][]byte, error) {
	layout, err := r.Layout()
	if err != nil {
		return nil, err
	}
	if !layout.Format.BlockColumnar() {
		return nil, errors.ErrUnsupported
	}
	var separators [][]byte
	noMetadata := func(*block.Metadata, []byte) error { return nil }
	ctx := context.Background()
	for _, handle := range layout.Index {
		buffer, err := r.BlockReader().Read(ctx, block.NoReadEnv, nil, handle, blockkind.SSTableIndex, noMetadata)
		if err != nil {
			return nil, err
		}
		var index colblk.IndexIter
		if err := index.Init(r.Comparer, buffer.BlockData(), sstable.NoTransforms); err != nil {
			buffer.Release()
			return nil, err
		}
		for valid := index.First(); valid; valid = index.Next() {
			separators = append(separators, bytes.Clone(index.Separator()))
		}
		buffer.Release()
	}
	return separators, nil
}
