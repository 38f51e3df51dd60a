package salvage

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// Damage is an immutable description of all known damage. The zero value has none.
type Damage struct {
	// defects are not stored, because pebble reports them again after a restart.
	defects []sstables.Defect
	holes   []hole
	// unreadable has the spans of the defects and the holes, ordered by their start.
	unreadable []kv.DamageError
}

// IsEmpty reports whether all keys are readable.
func (s *Damage) IsEmpty() bool { return len(s.unreadable) == 0 }

// Unreadable returns the spans of the defects and the holes, ordered by their start. They may overlap. The caller must
// not modify the keys.
func (s *Damage) Unreadable() []kv.DamageError { return slices.Clone(s.unreadable) }

// Check returns a *kv.DamageError for the first damage that overlaps the span, or nil.
func (s *Damage) Check(span kv.Span) error {
	for i := range s.unreadable {
		if s.unreadable[i].Span.Overlaps(span) {
			return &s.unreadable[i]
		}
	}
	return nil
}

// CheckKey returns a *kv.DamageError for the first damage that contains the key, or nil.
func (s *Damage) CheckKey(key []byte) error {
	if s.IsEmpty() {
		return nil
	}
	return s.Check(kv.KeySpan(key))
}

// defectsIn returns the defects that make keys of the span unreadable, ordered by their start.
func (s *Damage) defectsIn(span kv.Span) []sstables.Defect {
	isOutside := func(d sstables.Defect) bool { return !d.Span.Overlaps(span) }
	defects := slices.DeleteFunc(slices.Clone(s.defects), isOutside)
	slices.SortFunc(defects, func(a, b sstables.Defect) int { return compareDamage(a.DamageError, b.DamageError) })
	return defects
}

func (s *Damage) hasDefect(path string) bool {
	return slices.ContainsFunc(s.defects, func(d sstables.Defect) bool { return d.File == path })
}

func compareDamage(a, b kv.DamageError) int {
	return cmp.Or(
		bytes.Compare(a.Span.Start, b.Span.Start), bytes.Compare(a.Span.End, b.Span.End), cmp.Compare(a.File, b.File))
}
