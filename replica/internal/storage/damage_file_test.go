package storage

import (
	"errors"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

func TestVerify_BypassesCacheAndReadsOnlyItsSpan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		s.checkReads()
		s.flip(s.dataBlock(90))
		var part, whole int
		check(t, s.Verify(t.Context(), buckets(0, 1), func(bytes int) error { part += bytes; return nil }))
		err := s.Verify(t.Context(), everything, func(bytes int) error { whole += bytes; return nil })
		wantError(t, err, kv.ErrDamaged)
		if part < 2*600*rotKeysPerBucket || part > whole/2 {
			t.Errorf("Verify has read %d bytes for one bucket and %d for four", part, whole)
		}
		wantError(t, s.Verify(t.Context(), everything, func(int) error { return os.ErrInvalid }), os.ErrInvalid)
		s.repairAll()
	})
}

func TestDamage_InFilterHealsLocally(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		s.flip(s.layout.Filter[0].Handle)
		s.reopen()
		check(t, s.Verify(t.Context(), everything, nil))
		if failed := s.checkReads(); failed > 0 {
			t.Errorf("%d reads fail", failed)
		}
		time.Sleep(salvage.RecheckInterval)
		s.waitUntilRemoved(s.target)
		s.repairAll()
	})
}

var fileLosses = map[string]func(fs vfs.FS, path string) error{
	"removed": vfs.FS.Remove,
	"emptied": func(fs vfs.FS, path string) error {
		file, err := fs.Create(path, "")
		if err != nil {
			return err
		}
		return file.Close()
	},
}

func TestDamage_OfWholeFileIsRepairedPiecewise(t *testing.T) {
	repairBuckets := func(t *testing.T, s *rotStore) {
		wantError(t, s.Verify(t.Context(), everything, nil), kv.ErrDamaged)
		for bucket := range rotBuckets {
			s.checkReads()
			s.repair(buckets(bucket, bucket+1))
		}
		s.repairAll()
	}
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		check(t, os.Truncate(s.target, int64(s.dataBlock(50).Offset)))
		s.checkReads()
		repairBuckets(t, s)
	})
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		check(t, disk.Remove(s.target))
		repairBuckets(t, s)
	})
}

func TestOpen_NamesLostFile(t *testing.T) {
	for name, lose := range fileLosses {
		for _, loseHoles := range []bool{false, true} {
			bubble.Test(t, func(t *testing.T) {
				s := newRotStore(t, realFiles(t), 0)
				path := s.target
				if loseHoles {
					s.flip(s.layout.TopIndex)
					s.repair(buckets(1, 2))
					path = s.path(salvage.HolesName)
				}
				check(t, errors.Join(s.Close(), lose(vfs.Default, path)))
				_, err := Open(s.config)
				var damage *kv.DamageError
				if !errors.As(err, &damage) || damage.File != path {
					t.Errorf("%s was %s: got error %v", path, name, err)
				}
			})
		}
	}
}

func TestDamage_FromReadErrorEndsWithIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		var attempts atomic.Int64
		disk.setFault(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpFileReadAt || op.Path != s.target {
				return nil
			}
			attempts.Add(1)
			return syscall.EIO
		})
		for range maxL0Sublevels + 4 {
			s.overwrite(99)
		}
		time.Sleep(10 * time.Minute) // the length of the outage
		if count := attempts.Load(); count > 500 || len(s.Damage()) == 0 || s.checkReads() == 0 {
			t.Errorf("%d failed reads of the file, %d damaged spans", count, len(s.Damage()))
		}
		disk.setFault(nil)
		time.Sleep(salvage.RecheckInterval)
		eventually(t, "the damage ends", func() bool { return len(s.Damage()) == 0 })
		s.repairAll()
	})
}

func TestDrop_LosesNothingIfBlockGoesBadDuringExcise(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		// The first read of a block is the store's check, and the second is pebble's.
		checked := make(map[int64]bool)
		disk.setFault(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpFileReadAt || op.Path != s.target || op.Offset >= int64(s.dataBlock(100).Offset) {
				return nil
			}
			if checked[op.Offset] {
				return syscall.EIO
			}
			checked[op.Offset] = true
			return nil
		})
		wantError(t, s.Drop(t.Context(), buckets(1, 2)), syscall.EIO)
		disk.setFault(nil)
		s.reopen()
		if failed := s.checkReads(); failed > 0 {
			t.Errorf("%d reads fail", failed)
		}
	})
}

// Pebble's job that collects statistics never backs off by itself.
func TestOpen_DoesNotSpinOnAnUnreadableSSTable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const spinning = 1000 // reads; the fault then ends, so that the clock of the bubble can advance
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		var attempts atomic.Int64
		disk.setFault(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && op.Path == s.target && attempts.Add(1) < spinning {
				return syscall.EIO
			}
			return nil
		})
		s.reopen()
		time.Sleep(10 * idleInterval)
		if count := attempts.Load(); count == 0 || count > 20*sstables.ReadAttempts {
			t.Errorf("%d reads of the file in 10 s, want about %d per second", count, sstables.ReadAttempts)
		}
	})
}

func TestOpen_NamesReplacedSSTable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		replaced := s.target
		s.selectTarget(0, 1)
		check(t, errors.Join(s.Close(), vfs.Copy(vfs.Default, s.target, replaced)))
		_, err := Open(s.config)
		if damage, ok := errors.AsType[*kv.DamageError](err); !ok || damage.File != replaced {
			t.Errorf("%s was replaced: got error %v", replaced, err)
		}
	})
}

func TestDamage_SurvivesRandomRepairsAndCrashes(t *testing.T) {
	for seed := range uint64(2) {
		bubble.Test(t, func(t *testing.T) {
			seed += 2 * uint64(rand.Uint32())
			t.Logf("seed %d", seed)
			random, disk := rand.New(rand.NewPCG(seed, 0)), newDisk(unlimited)
			s := newRotStore(t, disk.config(), 6*int(seed%2))
			repairRandomSpan := func() {
				bucket, start := random.IntN(rotBuckets), random.IntN(rotKeysPerBucket)
				s.repair(kv.Span{Start: rotKey(bucket, start), End: rotKey(bucket, start+1+random.IntN(20))})
			}
			for range 3 {
				repairRandomSpan() // makes the sstables virtual
			}
			for range 15 {
				s.flip(s.dataBlock(random.IntN(101)))
			}
			s.reopen()
			disk.recordCrashes(seed)
			for range 6 {
				repairRandomSpan()
			}
			crashes := disk.takeCrashes()
			s.checkReads()
			s.repairAll()
			for i := 0; i < len(crashes); i += 5 {
				s.config.FS = crashes[i]
				s.reopen()
				s.checkReads()
			}
		})
	}
}
