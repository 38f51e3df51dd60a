package salvage

import (
	"bytes"
	"cmp"
	"errors"
	"iter"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// maxOlderKeys limits the lookups that a quarantine spends on older sstables, because writes wait for them.
const maxOlderKeys = 50_000

// salvager reads the values that are known to be current, also inside defects.
//
// An iterator of pebble reads all levels, so it cannot enter a defect. A lookup stops at the newest version of its key.
// Suppose that L6 has a defect in [f, n), and that L0 has a newer h. The salvager scans up to f. It then collects the
// keys of [f, n) from the blocks that it can read, and looks up each. The lookup of h ends in L0, so that value is
// current. A lookup that reaches the bad block fails, and its key is lost. The scan continues at n.
//
// All fields must describe one state of the store, in which the memtables have no key of the defects.
type salvager struct {
	exciser *Exciser
	defects []sstables.Defect // sorted
	// sstablesToSearch returns the sstables whose keys the salvager looks up in a damaged span.
	sstablesToSearch func(span kv.Span) []sstables.Info
	// iterator reads between the defects, and snapshot serves the lookups inside them.
	iterator Iterator
	snapshot Snapshot
}

// newSalvager takes over an iterator that was opened within the current fence. The caller sets sstablesToSearch.
func (x *Exciser) newSalvager(iterator Iterator, defects []sstables.Defect) *salvager {
	return &salvager{exciser: x, defects: defects, iterator: iterator, snapshot: x.store.NewSnapshot()}
}

func (s *salvager) close() error { return cmp.Or(s.iterator.Close(), s.snapshot.Close()) }

// each visits the current values in a span.
func (s *salvager) each(span kv.Span, visit Visitor) error {
	rest := span
	for _, d := range s.defects {
		if err := s.iterator.Scan(kv.Span{Start: rest.Start, End: d.Span.Start}, visit); err != nil {
			return err
		}
		if err := s.lookUpEach(rest.Intersect(d.Span), visit); err != nil {
			return err
		}
		rest.Start = kv.MaxKey(rest.Start, d.Span.End)
	}
	return s.iterator.Scan(rest, visit)
}

// searchableSSTables returns all sstables, or only those that may be newer than a defect if the others are too large.
func (x *Exciser) searchableSSTables(span kv.Span, infos []sstables.Info, defects []sstables.Defect) []sstables.Info {
	newer, older := splitByAge(infos, defects)
	if x.canSearchOlder(span, older) {
		return infos
	}
	return newer
}

// splitByAge separates the sstables that a read consults only after all damaged sstables from the others.
func splitByAge(infos []sstables.Info, defects []sstables.Defect) (newer, older []sstables.Info) {
	damaged := slices.DeleteFunc(slices.Clone(infos), func(t sstables.Info) bool {
		return !slices.ContainsFunc(defects, func(d sstables.Defect) bool { return d.IsIn(t) })
	})
	for _, t := range infos {
		if slices.ContainsFunc(damaged, t.MayPrecede) {
			newer = append(newer, t)
		} else {
			older = append(older, t)
		}
	}
	return newer, older
}

// canSearchOlder reports whether the older sstables have little enough data in the span to look up all their keys.
// Such a lookup succeeds if a Bloom filter proves that the damaged sstable lacks the key. The limit is necessary
// because one block of a sparse sstable can span the whole store.
func (x *Exciser) canSearchOlder(span kv.Span, older []sstables.Info) bool {
	keysLeft, bytesLeft := maxOlderKeys, x.searchBytes
	for _, t := range older {
		_ = x.dir.Read(t, func(reader *sstables.Reader) error { // the search reports errors
			reader.ScanReadable(span, func([]byte) bool {
				keysLeft--
				return keysLeft >= 0
			})
			bytesLeft -= int64(reader.BytesRead())
			return nil
		})
		if keysLeft < 0 || bytesLeft < 0 {
			return false
		}
	}
	return true
}

// lookUpEach looks up each key that the sstables have in a damaged span, and visits the values that it gets.
func (s *salvager) lookUpEach(span kv.Span, visit Visitor) error {
	x := s.exciser
	// Only known damage may cost a value. Any other error may be temporary, so it ends this attempt.
	var unexpected error
	report := func(path string, err error) {
		switch {
		case unexpected != nil:
		case sstables.IsResourceShortage(err):
			unexpected = err
		case !x.tracker.hasDefect(path):
			unexpected = errors.Join(&kv.DamageError{Span: span, File: path, Err: err}, x.tracker.inspect(path))
		}
	}
	for key := range x.readableKeys(span, s.sstablesToSearch(span), report) {
		value, found, err := s.snapshot.Get(key)
		if stopErr := x.store.StopError(); stopErr != nil {
			return stopErr
		}
		if err != nil {
			path := sstables.DamagedPath(err)
			if path == "" {
				return x.store.Fail(err)
			}
			report(path, err)
		}
		if found {
			if err := visit(key, value); err != nil {
				return err
			}
		}
		if unexpected != nil {
			return unexpected
		}
	}
	return unexpected
}

// readableKeys yields the distinct keys that the sstables have in the span, in ascending order. It reports and skips
// the files and blocks that it cannot read.
func (x *Exciser) readableKeys(
	span kv.Span, infos []sstables.Info, report func(path string, err error),
) iter.Seq[[]byte] {
	if len(infos) > 1 {
		half := len(infos) / 2
		return mergeKeys(x.readableKeys(span, infos[:half], report), x.readableKeys(span, infos[half:], report))
	}
	return func(yield func([]byte) bool) {
		for _, t := range infos {
			err := x.dir.Read(t, func(reader *sstables.Reader) error {
				for _, d := range reader.ScanReadable(span, skipRepeats(yield)) {
					report(t.Path, d.Err)
				}
				return nil
			})
			if err != nil {
				report(t.Path, err)
			}
		}
	}
}

// skipRepeats returns a function that passes each run of equal keys to visit once. An sstable has several versions of a
// key if pebble wrote it while a snapshot was open.
func skipRepeats(visit func(key []byte) bool) func(key []byte) bool {
	var previous []byte
	return func(key []byte) bool {
		if previous != nil && bytes.Equal(key, previous) {
			return true
		}
		previous = append(previous[:0], key...)
		return visit(key)
	}
}

// mergeKeys returns the union of two ascending sequences.
func mergeKeys(left, right iter.Seq[[]byte]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		nextRight, stop := iter.Pull(right)
		defer stop()
		rightKey, valid := nextRight()
		for leftKey := range left {
			for ; valid && bytes.Compare(rightKey, leftKey) <= 0; rightKey, valid = nextRight() {
				if !bytes.Equal(rightKey, leftKey) && !yield(rightKey) {
					return
				}
			}
			if !yield(leftKey) {
				return
			}
		}
		for valid && yield(rightKey) {
			rightKey, valid = nextRight()
		}
	}
}
