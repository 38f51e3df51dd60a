package storage

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	rotBuckets       = 4
	rotKeysPerBucket = 100
)

// rotStore is a store with a model of its contents, and an sstable that the test damages.
type rotStore struct {
	*DB
	t      *testing.T
	config Config
	model  map[string]string
	target string
	layout *sstable.Layout
}

// rotKey returns a key that is long enough to give a small sstable several index blocks.
func rotKey(bucket, n int) []byte {
	return slices.Concat(key(bucket, 0), make([]byte, 200), key(0, n))
}

// newRotStore writes all keys to the last level, overwrites them in L0, and overwrites a few again.
// The target is the oldest sstable of the given level.
func newRotStore(t *testing.T, config Config, level int) *rotStore {
	s := &rotStore{DB: open(t, config), t: t, config: config, model: map[string]string{}}
	s.overwrite(1)
	check(t, s.compactAll())
	s.overwrite(1)
	s.overwrite(25)
	s.selectTarget(level, 0)
	return s
}

// selectTarget makes an sstable of the level the target. In L0, index 0 is the oldest.
func (s *rotStore) selectTarget(level, index int) {
	infos, err := s.sstables.List(func(t sstables.Info) bool { return t.Level == level })
	check(s.t, err)
	s.target = infos[index].Path
	file, err := s.DB.config.FS.Open(s.target)
	check(s.t, err)
	readable, err := sstable.NewSimpleReadable(file)
	check(s.t, err)
	reader, err := sstable.NewReader(s.t.Context(), readable, s.options.MakeReaderOptions())
	check(s.t, err)
	s.layout, err = reader.Layout()
	check(s.t, errors.Join(err, reader.Close()))
}

func realFiles(t *testing.T) Config { return Config{Dir: t.TempDir(), ReserveBytes: -1} }

func (s *rotStore) overwrite(stride int) {
	batch := s.NewBatch()
	for bucket := range rotBuckets {
		for n := 0; n < rotKeysPerBucket; n += stride {
			value := noise(600)
			batch.Set(rotKey(bucket, n), value)
			s.model[string(rotKey(bucket, n))] = string(value)
		}
	}
	check(s.t, batch.Commit())
	check(s.t, s.Flush(s.t.Context()))
}

func (s *rotStore) reopen() {
	check(s.t, s.Close())
	s.DB = open(s.t, s.config)
}

// flip changes a bit in each of the blocks, so that their checksums do not match.
func (s *rotStore) flip(blocks ...block.Handle) {
	file, err := s.DB.config.FS.OpenReadWrite(s.target, "")
	check(s.t, err)
	for _, handle := range blocks {
		content := make([]byte, 1)
		_, err = file.ReadAt(content, int64(handle.Offset))
		check(s.t, err)
		content[0] ^= 1
		_, err = file.WriteAt(content, int64(handle.Offset))
		check(s.t, err)
	}
	check(s.t, errors.Join(file.Sync(), file.Close()))
}

func (s *rotStore) dataBlock(percent int) block.Handle {
	return s.layout.Data[(len(s.layout.Data)-1)*percent/100].Handle
}

func (s *rotStore) keysIn(span kv.Span) []string {
	keys := slices.Sorted(maps.Keys(s.model))
	return slices.DeleteFunc(keys, func(k string) bool { return !span.Contains([]byte(k)) })
}

// checkReads requires that each read returns current data or reported damage. It returns the number of failed Gets.
func (s *rotStore) checkReads() (failed int) {
	t := s.t
	t.Helper()
	for k, want := range s.model {
		value, found, err := s.Get([]byte(k))
		if err != nil {
			wantError(t, err, kv.ErrDamaged)
			wantError(t, s.damage.Current().CheckKey([]byte(k)), kv.ErrDamaged)
			failed++
		} else if string(value) != want {
			t.Fatalf("Get(%x) returns a wrong value; found = %v", k, found)
		}
	}
	if err := s.checkScan(everything); err != nil {
		wantError(t, err, kv.ErrDamaged)
		wantError(t, s.Verify(t.Context(), everything, nil), kv.ErrDamaged) // finds the damage behind the first
	}
	rest := everything
	for _, damage := range s.Damage() {
		wantError(t, s.checkScan(damage.Span), kv.ErrDamaged)
		check(t, s.checkScan(kv.Span{Start: rest.Start, End: kv.MaxKey(rest.Start, damage.Span.Start)}))
		rest.Start = kv.MaxKey(rest.Start, damage.Span.End)
	}
	check(t, s.checkScan(rest))
	check(t, s.Err())
	return failed
}

// checkScan scans a span in both directions, which must agree on whether it is damaged.
func (s *rotStore) checkScan(span kv.Span) error {
	err := s.checkWalk(span, false)
	if reverseErr := s.checkWalk(span, true); errors.Is(reverseErr, kv.ErrDamaged) != errors.Is(err, kv.ErrDamaged) {
		s.t.Fatalf("the scan of %x ends with %v, but in reverse with %v", span, err, reverseErr)
	}
	return err
}

func (s *rotStore) checkWalk(span kv.Span, reverse bool) error {
	iter, err := s.NewIterator(span)
	check(s.t, err)
	want := s.keysIn(span)
	if reverse {
		slices.Reverse(want)
	}
	check(s.t, kv.Walk(iter, span, reverse, func() bool {
		if len(want) == 0 || string(iter.Key()) != want[0] || string(iter.Value()) != s.model[want[0]] {
			s.t.Fatalf("the iterator returns a wrong entry at %x", iter.Key())
		}
		want = want[1:]
		return true
	}))
	if moves, keys := iter.(*iterator).moves, len(s.model); moves > int64(10*keys+10) {
		s.t.Fatalf("the iterator has moved %d times in a store of %d keys", moves, keys)
	}
	err = iter.Close()
	if err == nil && len(want) > 0 {
		s.t.Fatalf("the iterator omits %d keys", len(want))
	}
	return err
}

func (s *rotStore) repair(span kv.Span) {
	file, err := s.NewSnapshotFile(span)
	check(s.t, err)
	for _, k := range s.keysIn(span) {
		check(s.t, file.Add([]byte(k), []byte(s.model[k])))
	}
	check(s.t, file.Finish())
	check(s.t, s.Install(s.t.Context(), file))
	check(s.t, s.checkScan(span))
}

// repairAll repairs the known damage, and requires that no trace of it remains.
func (s *rotStore) repairAll() {
	t := s.t
	t.Helper()
	for _, damage := range s.Damage() {
		s.repair(damage.Span)
	}
	check(t, s.Verify(t.Context(), everything, nil))
	check(t, s.compactAll())
	if failed := s.checkReads(); failed > 0 || len(s.Damage()) > 0 {
		t.Fatalf("after the repair, %d reads fail and the damage is %v", failed, s.Damage())
	}
	s.waitUntilRemoved(s.target, s.path(salvage.HolesName), s.keptTarget())
}

func (s *rotStore) keptTarget() string { return s.path(salvage.KeptPrefix + filepath.Base(s.target)) }

func (s *rotStore) waitUntilRemoved(paths ...string) {
	for _, path := range paths {
		eventually(s.t, path+" is removed", func() bool {
			_, err := s.DB.config.FS.Stat(path)
			return errors.Is(err, os.ErrNotExist)
		})
	}
}

var rotKinds = []struct {
	name    string
	maxKeys int // in the damaged spans
	apply   func(*rotStore)
}{
	{"data", 7, func(s *rotStore) { s.flip(s.dataBlock(50)) }},
	{"scattered", 21, func(s *rotStore) { s.flip(s.dataBlock(0), s.dataBlock(30), s.dataBlock(100)) }},
	{"index", 150, func(s *rotStore) { s.flip(s.layout.Index[1]) }},
	{"first index", 150, func(s *rotStore) { s.flip(s.layout.Index[0]) }},
	{"top index", 400, func(s *rotStore) { s.flip(s.layout.TopIndex) }},
}

func forEachRot(t *testing.T, test func(t *testing.T, s *rotStore, maxKeys int)) {
	for _, kind := range rotKinds {
		for _, level := range []int{0, 6} {
			t.Run(fmt.Sprintf("%s/L%d", kind.name, level), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					s := newRotStore(t, realFiles(t), level)
					kind.apply(s)
					s.reopen()
					test(t, s, kind.maxKeys)
				})
			})
		}
	}
}

func TestDamage_IsNarrowAndRepairable(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, maxKeys int) {
		s.checkReads()
		keys := 0
		for _, damage := range s.Damage() {
			keys += len(s.keysIn(damage.Span))
			if damage.File != s.target {
				t.Errorf("the damage names %s, want %s", damage.File, s.target)
			}
		}
		if keys == 0 || keys > maxKeys {
			t.Errorf("the damage covers %d keys, want 1 to %d", keys, maxKeys)
		}
		s.repairAll()
	})
}

// The node repairs the span in the error, so a wide one would make it copy healthy keys.
func TestReverseSeek_ReportsOnlyTheDamagedKeys(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, maxKeys int) {
		failed := 0
		for _, k := range s.keysIn(everything) {
			err := kv.WithIterator(s, everything, func(iter kv.Iterator) error {
				below := kv.Span{Start: everything.Start, End: []byte(k)}
				return kv.Walk(iter, below, true, func() bool { return false })
			})
			damage, err := kv.SplitDamage(err)
			check(t, err)
			if damage == nil {
				continue
			}
			failed++
			if keys := len(s.keysIn(damage.Span)); keys > maxKeys {
				t.Fatalf("the error covers %d keys, want at most %d", keys, maxKeys)
			}
		}
		if failed == 0 {
			t.Error("no seek has found the damage")
		}
	})
}

func TestInstall_RepairsPartOfUnknownDamage(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		failedBefore := s.checkReads()
		keys := s.keysIn(s.Damage()[0].Span)
		s.reopen()
		s.repair(kv.KeySpan([]byte(keys[len(keys)/2])))
		s.reopen()
		if failed := s.checkReads(); failed > failedBefore || len(s.Damage()) < 2 {
			t.Errorf("%d reads fail, and %d did before; %d spans remain", failed, failedBefore, len(s.Damage()))
		}
		_, err := os.Stat(s.keptTarget())
		check(t, err)
		s.repairAll()
	})
}

func TestCompactions_ContinueWithUnrepairedDamage(t *testing.T) {
	forEachRot(t, func(t *testing.T, s *rotStore, _ int) {
		for range maxL0Sublevels + 4 {
			s.overwrite(99)
			time.Sleep(time.Second) // the interval of the writes
		}
		stats, failures := s.Stats(), s.pebble.Metrics().Compact.FailedCount
		if stats.L0Sublevels > 2*backlogSublevels || stats.WriteStalls > 0 || failures > 8 || len(s.Damage()) == 0 {
			t.Errorf("%d failed compactions, %d damaged spans, %+v", failures, len(s.Damage()), stats)
		}
		s.checkReads()
		s.repairAll()
	})
}
