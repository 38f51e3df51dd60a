package storage

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// lingeringDisk removes no sstable until mayRemove is closed.
type lingeringDisk struct {
	*disk
	mayRemove chan struct{}
	// onMeasure, if set, runs before the disk measures its free space.
	onMeasure atomic.Pointer[func()]
}

func (d *lingeringDisk) Remove(name string) error {
	if strings.HasSuffix(name, sstables.Suffix) {
		<-d.mayRemove
	}
	return d.disk.Remove(name)
}

func (d *lingeringDisk) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	if f := d.onMeasure.Load(); f != nil {
		(*f)()
	}
	return d.disk.GetDiskUsage(dir)
}

// A store with 100 kB to spare compacts 400 kB. The headroom exists for that second copy.
func TestFull_IgnoresTheSecondCopyOfACompaction(t *testing.T) {
	// Each case says before which reading of the free space the compaction runs.
	for name, reading := range map[string]int64{"first reading": 1, "second reading": 2} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				disk := &lingeringDisk{disk: newDisk(32 * mib), mayRemove: make(chan struct{})}
				defer close(disk.mayRemove)
				config := disk.config()
				config.FS = disk
				db := open(t, config)
				for file := range 2 {
					for bucket := range 50 {
						check(t, set(db, key(bucket, file), noise(4000)))
					}
					check(t, db.Flush(t.Context()))
				}
				synctest.Wait()
				db.refreshStatus()
				disk.foreign.Store(db.SpareBytes() - 100_000)
				usedBefore := disk.used()

				var readings atomic.Int64
				compact := func() {
					if readings.Add(1) == reading {
						check(t, db.compactSpan(everything))
					}
				}
				disk.onMeasure.Store(&compact)
				for i := range 3 {
					if db.refreshStatus(); db.Full() {
						t.Fatalf("the store is full in status %d", i+1)
					}
				}
				if grown := disk.used() - usedBefore; grown < 400_000 {
					t.Errorf("the compaction has taken %d bytes, want a copy of all data", grown)
				}
			})
		})
	}
}
