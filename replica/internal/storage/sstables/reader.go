package sstables

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Reader reads an sstable without the caches of pebble, which would hide damage.
// It is not safe for concurrent use.
type Reader struct {
	file    *sstable.Reader
	info    Info
	metered *meteredFile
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

func (d *Dir) open(t Info) (*Reader, error) {
	file, err := d.Options.FS.Open(t.Path)
	if err != nil {
		return nil, err
	}
	metered := &meteredFile{ReadableFile: file}
	readable, err := sstable.NewSimpleReadable(metered)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	reader, err := sstable.NewReader(context.Background(), readable, d.Options.MakeReaderOptions())
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &Reader{file: reader, info: t, metered: metered}, nil
}

// Read opens an sstable for the duration of read. It returns the error of opening the file, or that of read.
func (d *Dir) Read(t Info, read func(*Reader) error) error {
	reader, err := d.open(t)
	if err != nil {
		return err
	}
	defer reader.file.Close()
	return read(reader)
}

// BytesRead returns how much the reader has read from its file.
func (r *Reader) BytesRead() int { return r.metered.bytesRead }

// Offsets returns the offset of each block that the reader has read. The caller must not modify the result.
func (r *Reader) Offsets() []int64 { return r.metered.offsets }

// HasRangeDeletes reports whether the file has a range delete.
func (r *Reader) HasRangeDeletes() bool { return r.file.Attributes.Has(sstable.AttributeRangeDels) }

// Verify reads all blocks that pebble needs for the keys of a span, and returns the first error. It calls proceed
// after each key, and stops reading keys when that returns false.
func (r *Reader) Verify(span kv.Span, proceed func() bool) error {
	err := r.scan(span, func([]byte) bool { return proceed() })
	return cmp.Or(err, r.checkFilter(), r.checkSplittable())
}

// iterate passes an iterator over the span to use, and returns the error of its last move.
func (r *Reader) iterate(span kv.Span, use func(sstable.Iterator)) error {
	iter, err := r.file.NewIter(sstable.NoTransforms, span.Start, span.End, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	use(iter)
	return cmp.Or(iter.Error(), iter.Close())
}

// scan visits the keys in the span, including those of tombstones, until visit returns false.
func (r *Reader) scan(span kv.Span, visit func(key []byte) bool) error {
	span = span.Intersect(r.info.Span)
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
func (r *Reader) checkFilter() error {
	start := r.info.Span.Start
	return r.iterate(r.info.Span, func(iter sstable.Iterator) { iter.SeekPrefixGE(start, start, 0) })
}

// checkRangeDeletes reads the range deletes. Pebble needs them for every read of the sstable.
func (r *Reader) checkRangeDeletes() error {
	iter, err := r.file.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err == nil && iter != nil {
		iter.Close()
	}
	return err
}

// checkSplittable reads the blocks that pebble needs to split the sstable at any key.
func (r *Reader) checkSplittable() error {
	iter, err := r.file.NewRawRangeKeyIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		return err
	}
	if iter != nil {
		iter.Close()
	}
	_, err = r.file.EstimateDiskUsage(r.info.pebble.Smallest.UserKey, r.info.pebble.Largest.UserKey, sstable.NoReadEnv)
	return cmp.Or(err, r.checkRangeDeletes())
}

// CheckExcise reads the blocks that pebble needs to remove the span from the sstable.
func (r *Reader) CheckExcise(span kv.Span) error {
	var leftErr, rightErr error
	if bytes.Compare(r.info.Span.Start, span.Start) < 0 {
		leftErr = r.iterate(r.info.Span, func(iter sstable.Iterator) { iter.SeekLT(span.Start, 0) })
	}
	if bytes.Compare(span.End, r.info.Span.End) < 0 {
		rightErr = r.iterate(r.info.Span, func(iter sstable.Iterator) { iter.SeekGE(span.End, 0) })
	}
	return cmp.Or(leftErr, rightErr, r.checkSplittable())
}

// ScanReadable visits the keys in the span, including those of tombstones, until visit returns false. It skips bad
// blocks, and returns their defects. A key may be visited more than once, and is valid only during the call.
//
// The span of a bad block starts at the last readable key before it, and ends at the first readable key after it.
// No narrower span would do, because a seek to any key in between may load the block.
func (r *Reader) ScanReadable(span kv.Span, visit func(key []byte) bool) []Defect {
	var defects []Defect
	for rest := span.Intersect(r.info.Span); !rest.IsEmpty(); {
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
		defects = append(defects, newDefect(r.info, skipped, skipped, err))
	}
	return defects
}

// findDefects reads the whole sstable.
func (r *Reader) findDefects() []Defect {
	if err := r.checkRangeDeletes(); err != nil {
		return []Defect{newDefect(r.info, r.info.Span, r.info.Span, err)}
	}
	defects := r.ScanReadable(r.info.Span, func([]byte) bool { return true })
	if err := r.checkSplittable(); err != nil {
		defects = append(defects, newDefect(r.info, kv.Span{}, r.info.Span, err))
	}
	if len(defects) > 0 {
		return defects
	}
	if err := r.checkFilter(); err != nil {
		return []Defect{newDefect(r.info, kv.Span{}, kv.Span{}, err)}
	}
	return nil
}

// nextReadableKey returns the first key after the bad blocks that follow a key, or the end of the sstable.
func (r *Reader) nextReadableKey(after []byte) []byte {
	separators, err := r.separators()
	if err != nil {
		return r.readableSuffix(after)
	}
	end := r.info.Span.End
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

// readableSuffix returns the smallest key, greater than after, from which the rest of the sstable is readable.
func (r *Reader) readableSuffix(after []byte) []byte {
	span := r.info.Span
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
func (r *Reader) separators() ([][]byte, error) {
	layout, err := r.file.Layout()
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
		buffer, err := r.file.BlockReader().Read(ctx, block.NoReadEnv, nil, handle, blockkind.SSTableIndex, noMetadata)
		if err != nil {
			return nil, err
		}
		var index colblk.IndexIter
		if err := index.Init(r.file.Comparer, buffer.BlockData(), sstable.NoTransforms); err != nil {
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
