package storage

import (
	"bytes"
	"context"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Damage returns the spans that are known to be unreadable, ordered by their start. They may overlap. Drop and
// Install clear the part that they replace. Damage also ends if a file becomes readable again. After Open, some
// damage is unknown until a read, a compaction or Verify finds it. Damage does not block. The caller must not modify
// the keys.
func (db *DB) Damage() []kv.DamageError { return db.damage.Current().Unreadable() }

// Verify checks the checksums of all blocks that hold keys of the span, including overwritten versions. It reads
// from the file system and bypasses the block cache, but not the page cache. It adds all damage that it finds to
// Damage, and returns a *kv.DamageError for the first damage in the span.
//
// Unless pace is nil, Verify calls it with the number of bytes read, about every 64 KiB. Pace may block, which
// delays no other call. If it returns an error, Verify stops and returns that error.
func (db *DB) Verify(ctx context.Context, span kv.Span, pace func(bytes int) error) error {
	if bytes.Compare(span.Start, span.End) > 0 {
		return invalidSpan(span)
	}
	return db.damage.Verify(ctx, span, pace)
}

// NewPartialIterator is like NewIterator, but tolerates the known damage inside the missing spans. There it returns
// the values that a quarantine would keep, including all that are newer than the damage. It leaves the damaged files
// as they are. If such a file is still in use, it first makes all earlier batches durable. It returns the error of
// ctx, or context.DeadlineExceeded, if that takes too long.
func (db *DB) NewPartialIterator(ctx context.Context, span kv.Span, missing []kv.Span) (kv.Iterator, error) {
	if len(missing) == 0 {
		return db.NewIterator(span)
	}
	return db.exciser.NewPartialIterator(ctx, span, missing)
}

// DiscardDamage durably clears the known damage in a span. It keeps the values that a quarantine proves to be
// current, and deletes the other damaged keys. It first makes all earlier batches durable.
func (db *DB) DiscardDamage(ctx context.Context, span kv.Span) error {
	if err := db.Flush(ctx); err != nil {
		return err
	}
	return db.exciser.Discard(ctx, span)
}
