package salvage

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// paceBytes is how much Verify reads between two calls of its pace function.
const paceBytes = 64 << 10

// Tracker knows the damage of a store. It turns failed reads into defects, and keeps the list of holes on disk.
type Tracker struct {
	dir    *sstables.Dir
	store  Lifetime
	logger *slog.Logger

	mu      sync.Mutex // serializes updates
	current atomic.Pointer[Damage]
	// inspected wakes the Healer.
	inspected chan struct{}
}

// NewTracker loads the holes of a store. names are the files in its directory. Pebble need not be open yet. The error
// is a *kv.DamageError if the list of holes is lost or damaged.
func NewTracker(dir *sstables.Dir, names []string, store Lifetime, logger *slog.Logger) (*Tracker, error) {
	holes, err := loadHoles(dir, names)
	if err != nil {
		return nil, err
	}
	k := &Tracker{
		dir: dir, store: store, logger: logger, inspected: make(chan struct{}, 1),
	}
	k.publish(&Damage{}, &Damage{holes: holes})
	return k, nil
}

// Current returns the known damage. It costs one atomic load. Any change makes it return another pointer.
func (k *Tracker) Current() *Damage { return k.current.Load() }

func (k *Tracker) hasDefect(path string) bool { return k.Current().hasDefect(path) }

// update publishes a changed copy of the damage. It omits the defects whose sstables are gone.
func (k *Tracker) update(change func(*Damage)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	live, err := k.dir.List(sstables.All)
	if err != nil {
		return err
	}
	previous := k.Current()
	next := &Damage{defects: slices.Clone(previous.defects), holes: previous.holes}
	change(next)
	isGone := func(d sstables.Defect) bool { return !slices.ContainsFunc(live, d.IsIn) }
	next.defects = slices.DeleteFunc(next.defects, isGone)
	k.publish(previous, next)
	return nil
}

// pruneDefects forgets the defects whose sstables are gone.
func (k *Tracker) pruneDefects() error { return k.update(func(*Damage) {}) }

// publish completes next, and makes it the current damage.
func (k *Tracker) publish(previous, next *Damage) {
	for _, d := range next.defects {
		if !d.Span.IsEmpty() {
			next.unreadable = append(next.unreadable, d.DamageError)
		}
		isKnown := func(known sstables.Defect) bool { return compareDamage(known.DamageError, d.DamageError) == 0 }
		if !slices.ContainsFunc(previous.defects, isKnown) {
			k.logger.Error("storage found a damaged file", "file", d.File, "error", d.Error())
		}
	}
	for _, h := range next.holes {
		damage := kv.DamageError{Span: h.span(), File: k.dir.Join(h.File), Err: errors.New(h.Cause)}
		next.unreadable = append(next.unreadable, damage)
	}
	slices.SortFunc(next.unreadable, compareDamage)
	isEqual := func(a, b kv.DamageError) bool { return compareDamage(a, b) == 0 }
	next.unreadable = slices.CompactFunc(next.unreadable, isEqual)
	k.current.Store(next)
}

// inspect reads the live parts of a file, and replaces its known defects with those that it finds.
func (k *Tracker) inspect(path string) error {
	parts, err := k.dir.List(func(t sstables.Info) bool { return t.Path == path })
	if err != nil {
		return err
	}
	var found []sstables.Defect
	for _, t := range parts {
		defects, err := k.dir.Inspect(t)
		if err != nil {
			return err
		}
		found = append(found, defects...)
	}
	wakeup.Signal(k.inspected)
	return k.update(func(damage *Damage) {
		damage.defects = slices.DeleteFunc(damage.defects, func(d sstables.Defect) bool { return d.File == path })
		damage.defects = append(damage.defects, found...)
	})
}

// Diagnose converts the error of a read in the span to a *kv.DamageError, and records the damage. An error that no
// sstable has caused fails the store. It reads the whole file unless the defect is known.
func (k *Tracker) Diagnose(cause error, span kv.Span) error {
	path := sstables.DamagedPath(cause)
	if path == "" {
		return k.store.Fail(cause)
	}
	for _, d := range k.Current().defects {
		if d.File == path && d.Span.Overlaps(span) {
			return &d.DamageError
		}
	}
	if err := k.inspect(path); err != nil {
		return err
	}
	if err := k.Current().Check(span); err != nil {
		return err
	}
	// The error was transient, or the file is no longer live.
	return &kv.DamageError{Span: span, File: path, Err: cause}
}

// Verify reads all blocks that hold keys of the span, and records the damage that it finds. It returns a
// *kv.DamageError for the first damage in the span. Unless pace is nil, Verify calls it with the number of bytes read,
// about every 64 KiB, and stops if it returns an error.
func (k *Tracker) Verify(ctx context.Context, span kv.Span, pace func(bytes int) error) error {
	overlapping, err := k.dir.Overlapping(span)
	if err != nil {
		return err
	}
	for _, t := range overlapping {
		if err := k.verifySSTable(ctx, t, span, pace); err != nil {
			return err
		}
	}
	return k.Current().Check(span)
}

// verifySSTable returns only the errors that end Verify.
func (k *Tracker) verifySSTable(ctx context.Context, t sstables.Info, span kv.Span, pace func(bytes int) error) error {
	var interrupted error
	reported := 0
	report := func(reader *sstables.Reader) {
		interrupted = cmp.Or(interrupted, k.store.StopError(), ctx.Err())
		if interrupted == nil && pace != nil {
			interrupted = pace(reader.BytesRead() - reported)
		}
		reported = reader.BytesRead()
	}
	readErr := k.dir.Read(t, func(reader *sstables.Reader) error {
		defer report(reader)
		return reader.Verify(span, func() bool {
			if reader.BytesRead()-reported >= paceBytes {
				report(reader)
			}
			return interrupted == nil
		})
	})
	if interrupted != nil {
		return interrupted
	}
	if readErr != nil || k.hasDefect(t.Path) {
		return k.inspect(t.Path)
	}
	return nil
}
