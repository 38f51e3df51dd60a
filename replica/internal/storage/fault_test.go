package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

const testReserve = 4 * mib

// disk is a crashable file system of limited size that injects errors.
type disk struct {
	vfs.FS
	mem      *vfs.MemFS
	capacity int64
	foreign  atomic.Int64 // bytes that other programs use

	mu      sync.Mutex
	fault   func(errorfs.Op) error
	random  *rand.Rand // not nil while the disk records crashes
	crashes []*vfs.MemFS
}

func newDisk(capacity int64) *disk {
	d := &disk{mem: vfs.NewCrashableMem(), capacity: capacity}
	d.FS = errorfs.Wrap(d.mem, errorfs.InjectorFunc(d.inject))
	return d
}

func (d *disk) inject(op errorfs.Op) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.random != nil && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && d.random.IntN(4) == 0 {
		d.crashes = append(d.crashes, d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: d.random}))
	}
	if d.fault != nil {
		return d.fault(op)
	}
	if op.Kind == errorfs.OpFileWrite && d.capacity != unlimited && d.used() >= d.capacity {
		return syscall.ENOSPC
	}
	return nil
}

func (d *disk) setFault(fault func(errorfs.Op) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = fault
}

func (d *disk) recordCrashes(seed uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.random = rand.New(rand.NewPCG(seed, rand.Uint64()))
}

func (d *disk) takeCrashes() []*vfs.MemFS {
	d.mu.Lock()
	defer d.mu.Unlock()
	crashes := d.crashes
	d.random, d.crashes = nil, nil
	return crashes
}

func (d *disk) used() int64 {
	used := d.foreign.Load()
	names, _ := d.mem.List("db")
	for _, name := range names {
		if name == reserveName {
			used += testReserve
		} else if info, err := d.mem.Stat("db/" + name); err == nil {
			used += info.Size()
		}
	}
	return used
}

func (d *disk) hasReserve() bool {
	_, err := d.mem.Stat("db/" + reserveName)
	return err == nil
}

func (d *disk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: uint64(d.capacity), AvailBytes: uint64(max(0, d.capacity-d.used()))}, nil
}

func (d *disk) config() Config { return Config{Dir: "db", FS: d, ReserveBytes: testReserve} }

// failWrites returns a fault for writes to matching files, and counts how often it occurs.
func failWrites(match string, err error, count *atomic.Int64) func(errorfs.Op) error {
	return func(op errorfs.Op) error {
		if op.Kind != errorfs.OpFileWrite || !strings.Contains(op.Path, match) {
			return nil
		}
		count.Add(1)
		return err
	}
}

func TestFlush_BacksOffOnFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		db := open(t, disk.config())
		var attempts atomic.Int64
		disk.setFault(failWrites(".sst", syscall.ENOSPC, &attempts))
		check(t, set(db, key(1, 1), nil))
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			wantError(t, db.Flush(ctx), context.DeadlineExceeded)
			cancel()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantError(t, db.Drop(ctx, buckets(1, 2)), context.DeadlineExceeded)
		if attempts.Load() > 40 || !db.Full() || disk.hasReserve() {
			t.Fatalf("attempts = %d, Full = %v, reserve = %v", attempts.Load(), db.Full(), disk.hasReserve())
		}

		disk.setFault(nil)
		check(t, db.Flush(t.Context()))
		h := history{states: []map[string]string{{string(key(1, 1)): ""}}}
		h.verify(t, disk.mem.CrashClone(vfs.CrashCloneCfg{}), 0)
		eventually(t, "there is space", func() bool { return !db.Full() && disk.hasReserve() })
	})
}

func TestCommit_LeavesStallOnCloseOrFailure(t *testing.T) {
	for _, want := range []error{ErrClosed, syscall.EIO} {
		bubble.Test(t, func(t *testing.T) {
			disk := newDisk(32 * mib)
			db := open(t, disk.config())
			disk.setFault(failWrites(".sst", syscall.ENOSPC, new(atomic.Int64)))
			var writer sync.WaitGroup
			var err error
			writer.Go(func() {
				for n := 0; n < 1000 && err == nil; n++ {
					err = set(db, key(1, n), make([]byte, 10_000))
				}
			})
			synctest.Wait()
			if errors.Is(want, ErrClosed) {
				start := time.Now()
				check(t, db.Close())
				if time.Since(start) > busyInterval {
					t.Errorf("Close took %v", time.Since(start))
				}
			} else {
				disk.setFault(failWrites(".sst", want, new(atomic.Int64)))
			}
			writer.Wait()
			wantError(t, err, want)
		})
	}
}

// The test injects an error at each file operation in turn, from Open onward.
func TestDB_SurvivesErrorAtAnyOperation(t *testing.T) {
	for _, injected := range []error{syscall.EIO, syscall.ENOSPC} {
		for target, reached := 0, true; reached; target++ {
			bubble.Test(t, func(t *testing.T) {
				disk := newDisk(unlimited)
				count := 0
				disk.setFault(func(op errorfs.Op) error {
					if errors.Is(injected, syscall.ENOSPC) && op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
						return nil
					}
					count++
					if count == target+1 {
						t.Logf("injecting %v at operation %d: %+v", injected, target, op)
						return injected
					}
					return nil
				})
				h := history{states: []map[string]string{{}}}
				db, err := Open(Config{Dir: "db", FS: disk, ReserveBytes: -1})
				if err == nil {
					random := rand.New(rand.NewPCG(1, 1))
					for step := 0; step < 24 && err == nil; step++ {
						err = h.step(db, random)
					}
					if err != nil && !errors.Is(err, ErrFull) {
						<-db.Failed()
						wantError(t, set(db, key(1, 1), nil), db.Err())
					}
					time.Sleep(5 * time.Second) // lets the background work finish
					_ = db.Close()              // may report the injected error
				}
				disk.setFault(nil)
				reached = count > target
				h.verify(t, disk.mem.CrashClone(vfs.CrashCloneCfg{}), h.durable)
				h.verify(t, disk.mem, h.durable)
			})
			if t.Failed() {
				return
			}
		}
	}
}

func TestDrop_DelaysOnlyBatchesInItsSpan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		db := open(t, disk.config())
		check(t, set(db, key(1, 1), nil))
		disk.setFault(failWrites(".sst", syscall.ENOSPC, new(atomic.Int64)))
		var calls sync.WaitGroup
		var dropErr, setErr error
		calls.Go(func() { dropErr = db.Drop(t.Context(), buckets(1, 2)) })
		synctest.Wait()
		calls.Go(func() { setErr = set(db, key(1, 2), nil) })
		check(t, set(db, key(2, 1), nil))
		synctest.Wait()
		disk.setFault(nil)
		calls.Wait()
		check(t, errors.Join(dropErr, setErr))
		want := map[string]string{string(key(1, 2)): "", string(key(2, 1)): ""}
		if got := contents(t, db); !maps.Equal(got, want) {
			t.Errorf("the store holds %q, want %q", got, want)
		}
	})
}

// fill writes to 64 buckets until the store is Full, and returns the number of keys.
func fill(t *testing.T, db *DB, size int) int {
	t.Helper()
	n := 0
	for ; !db.Full(); n++ {
		if n*size > 64*mib {
			t.Fatal("the store did not become full")
		}
		check(t, set(db, key(n%64, n), noise(size)))
	}
	return n
}

func TestFull_EndsAfterDeletesOrDrops(t *testing.T) {
	const capacity = 32 * mib
	for _, volatile := range []bool{false, true} {
		for _, drop := range []bool{false, true} {
			for _, size := range []int{4000, 256 << 10} {
				t.Run(fmt.Sprintf("volatile=%v/drop=%v/size=%d", volatile, drop, size), func(t *testing.T) {
					bubble.Test(t, func(t *testing.T) {
						disk := newDisk(capacity)
						config := disk.config()
						config.Volatile, config.MemoryBytes = volatile, capacity
						db := open(t, config)
						count := fill(t, db, size)
						if count*size < capacity/4 || count*size > capacity*7/8 {
							t.Errorf("the store was full at %d of %d bytes", count*size, capacity)
						}
						check(t, db.Flush(t.Context()))
						for bucket := 0; drop && bucket < 64; bucket += 2 {
							check(t, db.Drop(t.Context(), buckets(bucket, bucket+1)))
						}
						batch := db.NewBatch()
						for n := 0; !drop && n < count; n += 2 {
							batch.Delete(key(n%64, n))
						}
						check(t, batch.Commit())
						eventually(t, "the space is free", func() bool {
							return !db.Full() && db.Stats().DiskBytes < int64(count*size)*2/3
						})
						if got := len(contents(t, db)); got != count/2 {
							t.Errorf("the store has %d keys, want %d", got, count/2)
						}
					})
				})
			}
		}
	}
}

func TestDB_FreesDeletedDataWhileIdle(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := open(t, newDisk(unlimited).config())
		deletes := db.NewBatch()
		for n := range 1000 {
			check(t, set(db, key(n%64, n), noise(8000)))
			deletes.Delete(key(n%64, n))
		}
		check(t, db.Flush(t.Context()))
		eventually(t, "the data is on disk", func() bool { return db.Stats().DiskBytes > 7*mib })
		check(t, deletes.Commit())
		eventually(t, "the space is free", func() bool { return db.Stats().DiskBytes < mib })
	})
}

func TestSnapshotFile_LeavesReserveAlone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(32 * mib)
		db := open(t, disk.config())
		file, err := db.NewSnapshotFile(everything)
		check(t, err)
		for n := 0; n < 1000 && err == nil; n++ {
			err = file.Add(key(1, n), noise(100_000))
		}
		wantError(t, err, ErrFull)
		if len(file.paths) < 2 || !disk.hasReserve() {
			t.Errorf("files = %d, reserve = %v", len(file.paths), disk.hasReserve())
		}
		file.Discard()
		eventually(t, "there is space", func() bool { return !db.Full() })
	})
}

func TestOpen_SucceedsOnFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(32 * mib)
		check(t, open(t, disk.config()).Close())
		disk.foreign.Store(disk.capacity - disk.used())
		db := open(t, disk.config())
		_, err := disk.Stat("db/" + reserveName)
		wantError(t, err, os.ErrNotExist)
		if !db.Full() {
			t.Error("the store is not full")
		}
		disk.foreign.Store(0)
		eventually(t, "the reserve is back", func() bool { return !db.Full() && disk.hasReserve() })
	})
}

// Another program may take the space of the reserve as soon as the store releases it.
func TestOpen_NeedsNoFreeSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(32 * mib)
		db := open(t, disk.config())
		check(t, set(db, key(1, 1), []byte("value")))
		check(t, db.Flush(t.Context()))
		check(t, db.Close())
		disk.foreign.Store(disk.capacity)
		for range 3 {
			db = open(t, disk.config())
			if value, _, err := db.Get(key(1, 1)); err != nil || string(value) != "value" {
				t.Fatalf("Get = %q, %v", value, err)
			}
			check(t, db.Close())
		}
	})
}

func TestOpen_AdvisesFreeingSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(32 * mib)
		disk.foreign.Store(disk.capacity)
		_, err := Open(disk.config())
		if err == nil || !strings.Contains(err.Error(), "free some space") {
			t.Errorf("creating a store on a full disk: error = %v, want the advice to free space", err)
		}
	})
}
