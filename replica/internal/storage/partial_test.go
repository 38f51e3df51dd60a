package storage

import (
	"maps"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func (s *rotStore) damagedSpans() (spans []kv.Span) {
	wantError(s.t, s.Verify(s.t.Context(), everything, nil), kv.ErrDamaged)
	for _, damage := range s.Damage() {
		spans = append(spans, damage.Span)
	}
	return spans
}

// copyFrom installs a snapshot that omits the missing spans.
func (s *rotStore) copyFrom(source *rotStore, missing []kv.Span) {
	iter, err := source.NewPartialIterator(everything, missing)
	check(s.t, err)
	file, err := s.NewSnapshotFile(everything)
	check(s.t, err)
	file.SetMissing(missing)
	for ok := iter.SeekGE(everything.Start); ok; ok = iter.Next() {
		check(s.t, file.Add(iter.Key(), iter.Value()))
	}
	check(s.t, iter.Close())
	check(s.t, file.Finish())
	check(s.t, s.Install(s.t.Context(), file))
	s.model = source.model
}

func TestPartialSnapshot_KeepsButHidesTheOlderCopy(t *testing.T) {
	forEachRot(t, func(t *testing.T, source *rotStore, _ int) {
		missing := source.damagedSpans()
		_, err := source.NewPartialIterator(everything, []kv.Span{kv.KeySpan(missing[0].Start)})
		wantError(t, err, kv.ErrDamaged)

		older := newRotStore(t, realFiles(t), 6)
		tables, err := older.tablesIn(missing[0])
		check(t, err)
		older.target = tables[0].path
		older.copyFrom(source, missing)
		older.copyFrom(source, missing)
		older.reopen()
		if older.checkReads() == 0 {
			t.Error("the missing keys are readable")
		}
		_, err = older.DB.config.FS.Stat(older.keptTarget())
		check(t, err)
		older.repairAll()
	})
}

func TestDiscardDamage_DeletesExactlyTheUnreadableKeys(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		spans := s.damagedSpans()
		maps.DeleteFunc(s.model, func(key, _ string) bool {
			_, _, err := s.Get([]byte(key))
			return err != nil
		})
		for _, span := range spans {
			check(t, s.DiscardDamage(t.Context(), span))
		}
		s.reopen()
		check(t, s.checkScan(everything))
	})
}
