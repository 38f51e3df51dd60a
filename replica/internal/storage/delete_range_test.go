package storage

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func TestDeleteRange_FreesSpaceWithoutFurtherWrites(t *testing.T) {
	const bucketCount, keys, deletedKeys, valueBytes = 16, 50, 5, 4 << 10
	for _, c := range []struct{ volatile, restart, inL0 bool }{
		{}, {volatile: true}, {restart: true}, {inL0: true}, {inL0: true, restart: true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				config := Config{Dir: t.TempDir(), Volatile: c.volatile, ReserveBytes: -1}
				db := open(t, config)
				deletes := db.NewBatch()
				for bucket := range bucketCount {
					for n := range keys {
						check(t, set(db, key(bucket, n), noise(valueBytes)))
					}
					deletes.DeleteRange(kv.Span{Start: key(bucket, 0), End: key(bucket, deletedKeys)})
				}
				check(t, db.Flush(t.Context()))
				if !c.inL0 {
					check(t, db.compactAll())
				}
				check(t, deletes.Commit())
				if c.restart {
					check(t, db.Flush(t.Context()))
					check(t, db.Close())
					db = open(t, config)
				}
				eventually(t, "the space is free", func() bool {
					return db.pebble.Metrics().DiskSpaceUsage() < bucketCount*(keys-deletedKeys+2)*valueBytes
				})
				eventually(t, "the reclaimer is idle", func() bool { return db.status.Load().cleared == 0 })
				if got, want := len(contents(t, db)), bucketCount*(keys-deletedKeys); got != want {
					t.Errorf("the store has %d keys, want %d", got, want)
				}
			})
		})
	}
}

func TestDeleteRange_WaitsForAFenceInsideTheRange(t *testing.T) {
	batch := open(t, Config{Volatile: true}).NewBatch()
	batch.DeleteRange(buckets(0, 3))
	inside, after := fence{span: buckets(1, 2)}, fence{span: buckets(3, 4)}
	if !inside.blocks(batch.batch) || after.blocks(batch.batch) {
		t.Error("want only the fence inside the range to block the batch")
	}
}

func TestDamage_InRangeDeletesRevealsNoDeletedKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newRotStore(t, realFiles(t), 0)
		check(t, s.compactAll())
		deleted := kv.Span{Start: rotKey(1, 10), End: rotKey(1, 12)}
		for _, k := range s.keysIn(deleted) {
			delete(s.model, k)
		}
		batch := s.NewBatch()
		batch.DeleteRange(deleted)
		check(t, batch.Commit())
		s.overwrite(25)
		s.selectTarget(0, 0)
		s.flip(s.layout.RangeDel)
		s.reopen()
		wantError(t, s.Verify(t.Context(), everything, nil), kv.ErrDamaged)
		for bucket := range rotBuckets {
			s.checkReads()
			if _, found, _ := s.Get(deleted.Start); found {
				t.Fatalf("a deleted key exists after %d repairs", bucket)
			}
			s.repair(buckets(bucket, bucket+1))
		}
		s.repairAll()
	})
}
