package storage

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// scanBucket reads one bucket through an iterator over four. It returns the number of keys and the wasted steps.
func scanBucket(t *testing.T, db *DB, bucket int) (keys int, wasted int64) {
	t.Helper()
	opened, err := db.NewIterator(buckets(0, 4))
	check(t, err)
	iter := opened.(kv.SkippingIterator)
	span := buckets(bucket, bucket+1)
	iter.SetLimit(span.End)
	for ok := iter.SeekGE(span.Start); ok && span.Contains(iter.Key()); ok = iter.Next() {
		keys++
	}
	wasted = iter.WastedSteps()
	check(t, iter.Close())
	return keys, wasted
}

// deleteElsewhere continues a burst of deletes, whose end would cause a flush.
func deleteElsewhere(t *testing.T, db *DB) {
	t.Helper()
	batch := db.NewBatch()
	for n := range 100 {
		batch.Delete(key(6, n))
	}
	check(t, batch.Commit())
}

func TestIterator_StopsAtItsLimitInReverse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := open(t, Config{Dir: t.TempDir(), ReserveBytes: -1})
		batch := db.NewBatch()
		for n := range 10_000 {
			batch.Delete(key(0, n))
		}
		batch.Set(key(1, 0), nil)
		check(t, batch.Commit())
		check(t, set(db, key(1, 1), nil)) // It stays in the write buffer.
		check(t, kv.WithIterator(db, buckets(0, 4), func(iter kv.Iterator) error {
			var got [][]byte
			err := kv.Walk(iter, buckets(1, 2), true, func() bool {
				got = append(got, slices.Clone(iter.Key()))
				return true
			})
			wasted := iter.(kv.SkippingIterator).WastedSteps()
			if !slices.EqualFunc(got, [][]byte{key(1, 1), key(1, 0)}, slices.Equal) || wasted > 0 {
				t.Errorf("got the keys %x after %d wasted steps, want two keys and no waste", got, wasted)
			}
			return err
		}))
	})
}

func TestIterator_StopsPayingForDeletedKeys(t *testing.T) {
	const written, kept = 10_000, 100
	for name, isKept := range map[string]func(n int) bool{
		"head":      func(n int) bool { return n >= written-kept },
		"middle":    func(n int) bool { return n < kept/2 || n >= written-kept/2 },
		"scattered": func(n int) bool { return n%(written/kept) == 0 },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				db := open(t, Config{Dir: t.TempDir(), ReserveBytes: -1})
				// The deleted keys are too small a part of the store to be compacted for their space.
				check(t, db.Install(t.Context(), snapshot(t, db, 5, 64, noise(64<<10))))
				batch := db.NewBatch()
				batch.Set(key(0, 0), nil)
				for n := range written {
					batch.Set(key(1, n), nil)
					if !isKept(n) {
						batch.Delete(key(1, n))
					}
				}
				check(t, batch.Commit())
				if _, wasted := scanBucket(t, db, 0); wasted > 0 {
					t.Errorf("a scan has stepped over %d deleted keys after its limit", wasted)
				}
				if _, wasted := scanBucket(t, db, 1); wasted < written/2 {
					t.Fatalf("the first scan has wasted only %d steps, so the test shows nothing", wasted)
				}
				eventually(t, "a scan passes no deleted keys", func() bool {
					deleteElsewhere(t, db)
					keys, wasted := scanBucket(t, db, 1)
					if keys != kept {
						t.Fatalf("the scan has %d keys, want %d", keys, kept)
					}
					return wasted == 0
				})
			})
		})
	}
}
