package salvage

// Package storage tests these components with the real store: under crashes, full disks and concurrent writes.

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

func (s *plainStore) drop(bounds string) {
	s.t.Helper()
	check(s.t, s.exciser.Replace(s.t.Context(), span(bounds), nil, nil))
}

func (s *plainStore) keptFiles() (names []string) {
	all, err := s.mem.List("db")
	check(s.t, err)
	for _, name := range all {
		if strings.HasPrefix(name, KeptPrefix) || name == HolesName {
			names = append(names, name)
		}
	}
	return names
}

func TestTracker_TurnsAFailedReadIntoADefectUntilTheFileHeals(t *testing.T) {
	s := newPlainStore(t)
	s.flipBit(s.oldest.Path, s.offsets['e'])
	_, _, cause := s.db.Get([]byte("e"))
	if err := s.tracker.Diagnose(cause, span("ef")); !errors.Is(err, kv.ErrDamaged) {
		t.Fatalf("got the error %v, want ErrDamaged", err)
	}
	s.want("abcd?fghijkl defect df")

	s.flipBit(s.oldest.Path, s.offsets['e'])
	check(t, s.tracker.Verify(t.Context(), span("az"), nil))
	s.want(allKeys)
}

func TestTracker_FailsTheStoreForAnErrorOfNoFile(t *testing.T) {
	s := newPlainStore(t)
	if err := s.tracker.Diagnose(os.ErrInvalid, span("ab")); s.StopError() == nil || !errors.Is(err, os.ErrInvalid) {
		t.Errorf("got the error %v, and the failure %v", err, s.StopError())
	}
}

func TestReplace_QuarantinesOnlyADefectThatItWouldCut(t *testing.T) {
	for bounds, want := range map[string]string{
		"hj": "abcd?fg--jkl defect df",
		"cg": "ab----ghijkl",
		"df": "abc--fghijkl",
		"de": "abc-?fghijkl hole ef",
		"fh": "abcd?--hijkl hole df",
	} {
		t.Run(bounds, func(t *testing.T) {
			s := newPlainStore(t)
			s.damage('e')
			s.drop(bounds)
			s.want(want)
		})
	}
}

func TestQuarantine_KeepsNewerValuesAndHidesOlderOnes(t *testing.T) {
	s := newPlainStore(t)
	s.damage('e')
	s.damage('f')
	s.set('e', 'E')
	s.drop("gh")
	s.want("abcdE?-hijkl hole dg")

	// Here the bad block has the newer version, so the intact one is out of date.
	s = newPlainStore(t)
	s.set('e', 'E')
	check(t, s.db.Flush())
	infos, err := s.dir.List(func(t sstables.Info) bool { return t.Path != s.oldest.Path })
	check(t, err)
	s.flipBit(infos[0].Path, valueBytes/2)
	check(t, s.tracker.inspect(infos[0].Path))
	check(t, s.exciser.quarantine(t.Context(), span("ef")))
	s.want("abcd?fghijkl hole ee")
}

func TestHole_IsDurableBeforeTheExciseAndLastsUntilItIsFilled(t *testing.T) {
	s := newPlainStore(t)
	s.damage('e')
	s.beforeIngest = func() {
		if names := s.keptFiles(); len(names) != 2 {
			t.Errorf("the excise starts with the files %v, want the list of holes and a link", names)
		}
	}
	s.drop("fg")
	s.beforeIngest = nil
	check(t, s.restart())
	s.want("abcd?-ghijkl hole df")

	s.drop("de")
	s.want("abc-?-ghijkl hole ef")
	s.drop("ef")
	s.want("abc---ghijkl")
	if names := s.keptFiles(); len(names) > 0 {
		t.Errorf("the files %v remain", names)
	}
}

func TestReplace_MakesHolesOfMissingSpans(t *testing.T) {
	s := newPlainStore(t)
	check(t, s.exciser.Replace(t.Context(), span("bh"), nil, []kv.Span{span("ce")}))
	s.want("a-??---hijkl hole ce")
}

func TestDiscard_MakesOnlyTheLostKeysAbsent(t *testing.T) {
	s := newPlainStore(t)
	s.damage('e')
	s.damage('j')
	check(t, s.exciser.Discard(t.Context(), span("ag")))
	s.want("abcd-fghi?kl defect ik")
}

func TestPartialIterator_SkipsOnlyTheLostKeys(t *testing.T) {
	s := newPlainStore(t)
	s.damage('e')
	s.damage('f')
	s.set('f', 'F')
	if _, err := s.exciser.NewPartialIterator(t.Context(), span("az"), []kv.Span{span("de")}); err == nil {
		t.Error("the iterator has accepted damage outside the missing spans")
	}
	iterator, err := s.exciser.NewPartialIterator(t.Context(), span("bi"), []kv.Span{span("dg")})
	check(t, err)
	var values []byte
	for valid := iterator.SeekGE(nil); valid; valid = iterator.Next() {
		values = append(values, iterator.Value()[0])
	}
	check(t, iterator.Close())
	if string(values) != "bcdFgh" {
		t.Errorf("got the values %s, want bcdFgh", values)
	}
	s.want("abcd?Fghijkl defect dg")
}

// An excise of [c, f) seeks to b and to f.
func TestReadFailed_StopsTheStoreOnlyIfTheExciseNeedsTheBlock(t *testing.T) {
	for key, wantFailure := range map[byte]bool{'b': true, 'f': true, 'j': false} {
		s := newPlainStore(t)
		// The blocks have one size, and the first starts the file.
		block := s.offsets[key] - s.offsets['a']
		s.exciser.ReadFailed(s.oldest.Path, block, syscall.EIO)
		check(t, s.StopError())
		s.beforeIngest = func() { s.exciser.ReadFailed(s.oldest.Path, block, syscall.EIO) }
		if err := s.exciser.Replace(t.Context(), span("cf"), nil, nil); (err != nil) != wantFailure {
			t.Errorf("the read of %c fails, and the excise returns %v", key, err)
		}
	}
}

func TestReadFailed_DistrustsAllBlocksOfAnSSTableThatIsNewerThanTheCheck(t *testing.T) {
	for keys, wantFailure := range map[string]bool{"al": true, "jl": false} {
		s := newPlainStore(t)
		s.beforeIngest = func() {
			s.set(keys[0], 'X')
			s.set(keys[1], 'X')
			check(t, s.db.Flush())
			infos, err := s.dir.List(func(t sstables.Info) bool { return t.Path != s.oldest.Path })
			check(t, err)
			s.exciser.ReadFailed(infos[0].Path, 0, syscall.EIO)
		}
		if err := s.exciser.Replace(t.Context(), span("cf"), nil, nil); (err != nil) != wantFailure {
			t.Errorf("a read of the sstable with %q fails, and the excise returns %v", keys, err)
		}
	}
}

func TestNewTracker_RefusesALostOrDamagedListOfHoles(t *testing.T) {
	s := newPlainStore(t)
	s.damage('e')
	s.drop("fg")
	path := s.dir.Join(HolesName)
	s.flipBit(path, 10)
	damagedErr := s.restart()
	check(t, s.mem.Remove(path))
	for _, err := range []error{damagedErr, s.restart()} {
		if damage, ok := errors.AsType[*kv.DamageError](err); !ok || damage.File != path {
			t.Errorf("got the error %v, want damage in %s", err, path)
		}
	}
}

func TestHoles_KeepTheirFormat(t *testing.T) {
	s := newPlainStore(t)
	sample := hole{Start: []byte{1}, End: []byte{2}, File: "7.sst", Cause: "cause", Kept: []string{"damaged-7.sst"}}
	check(t, writeHoles(s.dir, []hole{sample}))
	golden.Format(t, "testdata/v1-holes.golden", s.readFile(s.dir.Join(HolesName)))
}

// runHealer starts a Healer, and tells it that a compaction has failed to read the oldest sstable.
func (s *plainStore) runHealer() *Healer {
	healer := NewHealer(s.exciser, s, backlogSublevels)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { healer.Run(ctx) })
	s.t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	healer.CompactionEnded(pebble.CompactionInfo{Err: &sstables.ReadError{Path: s.oldest.Path, Err: syscall.EIO}})
	return healer
}

func TestHealer_KeepsADamagedFileUntilTheBacklogIsTooLarge(t *testing.T) {
	for _, test := range []struct {
		name          string
		isIOError     bool
		sublevels     int64
		full, hasHole bool
	}{
		{name: "bad block, small backlog", sublevels: 7},
		{name: "bad block, backlog", sublevels: 8, hasHole: true},
		{name: "bad block, full disk", full: true, hasHole: true},
		{name: "I/O error, backlog", isIOError: true, sublevels: 63},
		{name: "I/O error, large backlog", isIOError: true, sublevels: 64, hasHole: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newPlainStore(t)
				if s.unreadable.Store(test.isIOError); !test.isIOError {
					s.flipBit(s.oldest.Path, s.offsets['e'])
				}
				s.sublevels.Store(test.sublevels)
				s.full.Store(test.full)
				healer := s.runHealer()
				time.Sleep(10 * RecheckInterval)
				got := s.describe()
				if strings.Contains(got, "hole") != test.hasHole || healer.IsBlocked() == test.hasHole {
					t.Errorf("the store has %q; compactions are blocked: %t", got, healer.IsBlocked())
				}
			})
		})
	}
}

func TestHealer_NoticesTheEndOfAnIOErrorAndClearsTheBacklog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newPlainStore(t)
		s.unreadable.Store(true)
		s.sublevels.Store(2 * backlogSublevels)
		healer := s.runHealer()
		time.Sleep(RecheckInterval / 2)
		s.want("???????????? defect al")
		s.unreadable.Store(false)
		time.Sleep(RecheckInterval)
		s.want(allKeys)
		if healer.IsBlocked() || s.l0Compactions.Load() != 1 {
			t.Errorf("blocked: %t; %d compactions of L0, want 1", healer.IsBlocked(), s.l0Compactions.Load())
		}
	})
}

func TestHealer_DoublesThePauseOfCompactionsUpToAMinute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newPlainStore(t)
		healer := NewHealer(s.exciser, s, backlogSublevels)
		failure := &sstables.ReadError{Path: s.oldest.Path, Err: syscall.EIO}
		for _, want := range []int{1, 2, 4, 8, 16, 32, 60, 60} {
			healer.CompactionEnded(pebble.CompactionInfo{Err: failure})
			if !healer.TakeCompactionError(failure) || healer.TakeCompactionError(failure) {
				t.Error("the error does not count exactly once as that of a compaction")
			}
			seconds := 0
			for ; healer.IsBackingOff(); seconds++ {
				time.Sleep(time.Second)
			}
			if seconds != want {
				t.Errorf("the pause lasts %d s, want %d s", seconds, want)
			}
		}
	})
}
