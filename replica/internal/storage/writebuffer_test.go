package storage

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// openSmall returns a store whose write buffer fills up after a few commits.
func openSmall(t *testing.T) *DB {
	t.Helper()
	return open(t, Config{Volatile: true, MemoryBytes: 2 * minMemoryBytes})
}

func TestWriteBuffer_MatchesAModel(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := openSmall(t)
		random := rand.New(rand.NewPCG(1, 2))
		model := map[string]string{}
		remove := func(span kv.Span) {
			maps.DeleteFunc(model, func(k, _ string) bool { return span.Contains([]byte(k)) })
		}
		for step := range 5000 {
			bucket := random.IntN(4)
			k, span := key(bucket, random.IntN(50)), buckets(bucket, bucket+1)
			var iter kv.Iterator
			before := maps.Clone(model)
			if step%300 < 10 {
				var err error
				iter, err = db.NewIterator(everything)
				check(t, err)
			}
			batch := db.NewBatch()
			switch choice := random.IntN(500); {
			case choice == 0:
				check(t, db.Drop(t.Context(), span))
				remove(span)
			case choice < 3:
				batch.DeleteRange(span)
				remove(span)
			case choice < 100:
				batch.Delete(k)
				delete(model, string(k))
			default:
				size := 200 * random.IntN(5)
				if choice < 103 {
					size = int(db.writeBufferBytes())
				}
				value := noise(size)
				batch.Set(k, value)
				model[string(k)] = string(value)
			}
			check(t, batch.Commit())
			if iter != nil && !maps.Equal(drain(t, iter), before) {
				t.Fatalf("step %d: the iterator differs from the model", step)
			}
			for _, k := range [][]byte{k, key(bucket, random.IntN(50))} {
				value, found, err := db.Get(k)
				if want, exists := model[string(k)]; string(value) != want || found != exists || err != nil {
					t.Fatalf("step %d: Get(%x) = %d bytes, %v, %v", step, k, len(value), found, err)
				}
				clear(value) // The caller owns it.
			}
		}
	})
}

func TestWriteBuffer_ShowsWholeBatchesDuringDrains(t *testing.T) {
	const keys, versions = 8, 5000
	db := openSmall(t)
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		for version := 1; version <= versions; version++ {
			batch := db.NewBatch()
			for n := range keys {
				batch.Set(key(n, 0), key(0, version))
			}
			if err := batch.Commit(); err != nil {
				t.Error(err)
			}
		}
	})
	for seen := []byte(nil); !bytes.Equal(seen, key(0, versions)) && !t.Failed(); {
		entries := contents(t, db)
		first := entries[string(key(0, 0))]
		for n := range keys {
			if value := entries[string(key(n, 0))]; value != first || value < string(seen) {
				t.Fatalf("an iterator has the versions %x and %x after a read of %x", first, value, seen)
			}
		}
		var err error
		seen, _, err = db.Get(key(0, 0))
		if string(seen) < first || err != nil {
			t.Fatalf("Get = %x, %v after a read of %x", seen, err, first)
		}
	}
}

// The server opens the iterator of a checksum while it holds the engine's mutex.
func TestWriteBuffer_ReadsDoNotWaitForADrain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := openSmall(t)
		<-db.buffer.drainLock
		check(t, set(db, key(0, 0), []byte("value")))
		if _, found, _ := db.lookup(key(0, 0)); found {
			t.Error("a small batch bypasses the buffer")
		}
		if _, found, _ := db.Get(key(0, 0)); !found || len(contents(t, db)) != 1 {
			t.Error("a read misses a buffered key")
		}
	})
}
