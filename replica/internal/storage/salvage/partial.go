package salvage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// partialOpenTimeout limits how long NewPartialIterator waits. The wait delays writes, and a flush to a full disk may
// never end.
const partialOpenTimeout = 10 * time.Second

var (
	errDamageChanged = errors.New("the damage has changed during the read; read the span again")
	errStopVisit     = errors.New("the iterator needs no more entries")
)

// NewPartialIterator returns an iterator that tolerates the known damage inside the missing spans. There it returns the
// values that a quarantine would keep, but it changes no file. It fails if the span has other damage. If the span has a
// defect, it first makes all earlier writes durable, and gives up on that after 10 s.
func (x *Exciser) NewPartialIterator(ctx context.Context, span kv.Span, missing []kv.Span) (kv.Iterator, error) {
	plain, defects, err := x.openIgnoringHoles(span, missing)
	if err != nil {
		return nil, err
	}
	if len(defects) == 0 {
		return plain, nil
	}
	if err := plain.Close(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, partialOpenTimeout)
	defer cancel()
	unlock, err := x.store.Lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	resume, err := x.store.PauseCompactions(ctx)
	if err != nil {
		return nil, err
	}
	defer resume()
	var partial kv.Iterator
	err = x.store.Fence(ctx, span, func() (err error) {
		partial, err = x.openPartial(span, missing)
		return err
	})
	return partial, err
}

// openPartial requires a fence around the span, and paused compactions.
func (x *Exciser) openPartial(span kv.Span, missing []kv.Span) (kv.Iterator, error) {
	infos, err := x.dir.Overlapping(span)
	if err != nil {
		return nil, err
	}
	inner, defects, err := x.openIgnoringHoles(span, missing)
	if err != nil {
		return nil, err
	}
	source := x.newSalvager(inner, defects)
	source.sstablesToSearch = func(damaged kv.Span) []sstables.Info {
		return x.searchableSSTables(damaged, infos, defects)
	}
	span = kv.Span{Start: bytes.Clone(span.Start), End: bytes.Clone(span.End)}
	return &partialIterator{tracker: x.tracker, span: span, source: source}, nil
}

// openIgnoringHoles returns an iterator that reads through holes, and the defects that it must not enter. It fails if
// the span has damage outside the missing spans.
func (x *Exciser) openIgnoringHoles(span kv.Span, missing []kv.Span) (Iterator, []sstables.Defect, error) {
	iterator, known, err := x.store.NewIterator(span)
	if err != nil {
		return nil, nil, err
	}
	for _, damage := range known.unreadable {
		if damage.Span.Overlaps(span) && len(damage.Span.Intersect(span).SubtractAll(missing)) > 0 {
			return nil, nil, errors.Join(&damage, iterator.Close())
		}
	}
	return iterator, known.defectsIn(span), nil
}

// partialIterator returns the entries of a salvager.
type partialIterator struct {
	tracker *Tracker
	span    kv.Span
	source  *salvager // nil after Close

	// next and stop control the visit that the latest seek has started. They are nil before the first seek.
	next       func() (key, value []byte, ok bool)
	stop       func()
	key, value []byte
	err        error
}

func (it *partialIterator) SeekGE(key []byte) bool {
	it.stopVisit()
	rest := kv.Span{Start: bytes.Clone(key), End: it.span.End}.Intersect(it.span)
	it.next, it.stop = iter.Pull2(func(yield func(key, value []byte) bool) {
		err := it.source.each(rest, func(key, value []byte) error {
			if !yield(key, value) {
				return errStopVisit
			}
			return nil
		})
		if !errors.Is(err, errStopVisit) {
			it.err = cmp.Or(err, it.checkDefects())
		}
	})
	return it.Next()
}

func (it *partialIterator) Next() (valid bool) {
	if it.err != nil || it.next == nil || it.source == nil {
		return false
	}
	it.key, it.value, valid = it.next()
	return valid
}

func (it *partialIterator) Key() []byte   { return it.key }
func (it *partialIterator) Value() []byte { return it.value }

func (it *partialIterator) Close() error {
	if it.source != nil {
		it.stopVisit()
		it.err = cmp.Or(it.err, it.source.close())
		it.source = nil
	}
	return it.err
}

func (it *partialIterator) stopVisit() {
	if it.stop != nil {
		it.stop()
	}
}

// checkDefects fails if a defect is gone. An excise may have removed it, and then also its keys in the snapshot.
func (it *partialIterator) checkDefects() error {
	if err := it.tracker.pruneDefects(); err != nil {
		return err
	}
	current := it.tracker.Current().defectsIn(it.span)
	for _, d := range it.source.defects {
		isSame := func(other sstables.Defect) bool { return other.File == d.File && other.Span.Overlaps(d.Span) }
		if !slices.ContainsFunc(current, isSame) {
			return errDamageChanged
		}
	}
	return nil
}
