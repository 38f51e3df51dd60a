package storage

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// forceQuarantine repairs a span without keys in the middle of the store.
func (s *rotStore) forceQuarantine() { s.repair(kv.KeySpan(kv.Successor(rotKey(2, 0)))) }

func TestQuarantine_KeepsReadableValues(t *testing.T) {
	for name, damage := range map[string]func(*rotStore){
		"after a bad block of a newer sstable": func(s *rotStore) {
			s.flip(s.layout.TopIndex)
			s.selectTarget(0, 0)
			s.flip(s.dataBlock(10))
		},
		"in older sstables": func(s *rotStore) {
			s.overwrite(rotKeysPerBucket)
			s.selectTarget(0, 2)
			s.flip(s.dataBlock(0))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newRotStore(t, realFiles(t), 6)
				damage(s)
				s.reopen()
				before := s.checkReads()
				s.forceQuarantine()
				if after := s.checkReads(); after > before {
					t.Errorf("%d reads fail, and %d did before", after, before)
				}
				s.repairAll()
			})
		})
	}
}

func TestQuarantine_KeepsValuesWithoutFileDescriptors(t *testing.T) {
	for target, reached := int64(1), true; reached; target++ {
		bubble.Test(t, func(t *testing.T) {
			disk := newDisk(unlimited)
			s := newRotStore(t, disk.config(), 6)
			s.flip(s.layout.TopIndex)
			s.selectTarget(0, 0)
			s.checkReads()
			var opens atomic.Int64
			disk.setFault(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpOpen && op.Path == s.target && opens.Add(1) >= target {
					return syscall.EMFILE
				}
				return nil
			})
			if err := s.Drop(t.Context(), kv.KeySpan(kv.Successor(rotKey(2, 0)))); err != nil {
				wantError(t, err, syscall.EMFILE)
			}
			disk.setFault(nil)
			reached = opens.Load() >= target
			if failed := s.checkReads(); failed > 0 {
				t.Errorf("open %d: %d reads fail", target, failed)
			}
		})
	}
}

func TestQuarantine_HandlesUnknownDamageInItsSpan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		s.flip(s.layout.Index[0])
		s.selectTarget(6, 0)
		s.flip(s.dataBlock(80))
		s.reopen()
		s.forceQuarantine()
		s.checkReads()
		s.repairAll()
	})
}

func TestInstall_SurvivesBlockThatGoesBadDuringItsFlush(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		check(t, set(s.DB, rotKey(0, 0), []byte(s.model[string(rotKey(0, 0))])))
		flushing := false
		disk.setFault(func(op errorfs.Op) error {
			flushing = flushing || op.Kind == errorfs.OpCreate
			isData := op.Path == s.target && op.Offset < int64(s.dataBlock(100).Offset)
			if flushing && op.Kind == errorfs.OpFileReadAt && isData {
				return syscall.EIO
			}
			return nil
		})
		s.forceQuarantine()
		s.checkReads()
		s.repairAll()
	})
}

func TestGet_ReportsNoAbsenceAfterFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		synctest.Wait()
		disk.setFault(func(errorfs.Op) error {
			_ = s.fail(os.ErrInvalid)
			return nil
		})
		_, _, err := s.Get(kv.Successor(rotKey(2, 0)))
		wantError(t, err, os.ErrInvalid)
	})
}

func TestQuarantine_KeepsConcurrentWritesAndDeletes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		s.flip(s.layout.TopIndex)
		s.reopen()
		var writer sync.WaitGroup
		writer.Go(func() {
			for n := range rotKeysPerBucket {
				batch := s.NewBatch()
				batch.Set(rotKey(0, n), []byte("new"))
				batch.Delete(rotKey(1, n))
				if err := batch.Commit(); err != nil {
					t.Error(err)
				}
				if _, found, err := s.Get(rotKey(3, n)); !found && !errors.Is(err, kv.ErrDamaged) {
					t.Errorf("key %d is missing with the error %v", n, err)
				}
			}
		})
		s.forceQuarantine()
		writer.Wait()
		for n := range rotKeysPerBucket {
			value, _, err := s.Get(rotKey(0, n))
			if _, found, _ := s.Get(rotKey(1, n)); found || string(value) != "new" {
				t.Fatalf("batch %d: the value is %.10q (%v); the deleted key exists: %v", n, value, err, found)
			}
		}
	})
}
