package storage

import (
	"context"
	"maps"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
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
	iter, err := source.NewPartialIterator(s.t.Context(), everything, missing)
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
		_, err := source.NewPartialIterator(t.Context(), everything, []kv.Span{kv.KeySpan(missing[0].Start)})
		wantError(t, err, kv.ErrDamaged)

		older := newRotStore(t, realFiles(t), 6)
		infos, err := older.sstables.Overlapping(missing[0])
		check(t, err)
		older.target = infos[0].Path
		older.copyFrom(source, missing)
		older.copyFrom(source, missing)
		older.reopen()
		if got, want := older.checkReads(), source.checkReads(); got != want {
			t.Errorf("%d keys are unreadable, want %d as on the source", got, want)
		}
		wantError(t, older.checkScan(missing[0]), kv.ErrDamaged)
		_, err = older.DB.config.FS.Stat(older.keptTarget())
		check(t, err)
		older.repairAll()
	})
}

func TestPartialIterator_ReturnsWhatGetCouldReadWhenItWasOpened(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		missing := s.damagedSpans()
		s.overwrite(3)
		want := maps.Clone(s.model)
		maps.DeleteFunc(want, func(key, _ string) bool {
			_, _, err := s.Get([]byte(key))
			return err != nil
		})
		iter, err := s.NewPartialIterator(t.Context(), everything, missing)
		check(t, err)
		s.overwrite(2)
		got := make(map[string]string)
		iter.SeekGE(missing[0].Start) // The next seek must start over.
		for ok := iter.SeekGE(everything.Start); ok; ok = iter.Next() {
			got[string(iter.Key())] = string(iter.Value())
		}
		check(t, iter.Close())
		if !maps.Equal(got, want) {
			t.Errorf("the %d values differ from the %d that were readable", len(got), len(want))
		}
		if _, err := os.Stat(s.path(salvage.HolesName)); err == nil {
			t.Error("the iterator has made the damage permanent")
		}
	})
}

func TestPartialIterator_FailsAfterAQuarantineOrClose(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		missing := s.damagedSpans()
		s.overwrite(3)
		first, err := s.NewPartialIterator(t.Context(), everything, missing)
		check(t, err)
		second, err := s.NewPartialIterator(t.Context(), everything, missing)
		check(t, err)
		second.SeekGE(missing[0].Start)
		check(t, s.DiscardDamage(t.Context(), everything))
		for valid := first.SeekGE(everything.Start); valid; {
			valid = first.Next()
		}
		if first.Close() == nil {
			t.Error("the iterator has ended without an error, although it may have omitted values")
		}
		s.reopen()
		second.Next()
		wantError(t, second.Close(), ErrClosed)
	})
}

// While a partial iterator holds its snapshot, pebble writes several versions of a key to one sstable.
func TestSalvage_VisitsAKeyWithSeveralVersionsOnce(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		missing := s.damagedSpans()
		set := func(value string) {
			batch := s.NewBatch()
			batch.Set(kv.Successor(missing[0].Start), []byte(value)) // No other sstable has this key.
			check(t, batch.Commit())
		}
		set("older")
		snapshot := s.pebble.NewSnapshot()
		set("newer")
		check(t, s.Flush(t.Context()))
		check(t, snapshot.Close())
		newRotStore(t, realFiles(t), 6).copyFrom(s, missing)
		check(t, s.DiscardDamage(t.Context(), everything))
	})
}

func TestPartialIterator_WaitsOnlyBrieflyAndOnlyForDefects(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		missing := s.damagedSpans()
		<-s.replaceLock // stands for a flush that waits for space
		_, err := s.NewPartialIterator(t.Context(), everything, missing)
		wantError(t, err, context.DeadlineExceeded)
		s.replaceLock <- struct{}{}

		s.copyFrom(s, missing) // turns the defects into holes
		<-s.replaceLock
		defer func() { s.replaceLock <- struct{}{} }()
		iter, err := s.NewPartialIterator(t.Context(), everything, missing)
		check(t, err)
		check(t, iter.Close())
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
