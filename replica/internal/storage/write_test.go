package storage

import (
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// A clear deletes only the keys that it sees, wherever they are: in a file, a memtable, the write buffer or its batch.
func TestBatch_IteratorSeesAllEarlierChanges(t *testing.T) {
	db, model := open(t, Config{Volatile: true}), kv.Map{}
	rapid.Check(t, func(r *rapid.T) {
		keys := rapid.Map(rapid.IntRange(0, 15), func(n int) []byte { return key(n/4, n%4) })
		batch := db.NewBatch()
		for _, step := range rapid.SliceOf(rapid.IntRange(0, 9)).Draw(r, "steps") {
			k, value := keys.Draw(r, "key"), noise(4)
			span := kv.KeySpan(k).Enclose(kv.KeySpan(keys.Draw(r, "bound")))
			for _, w := range []kv.Writer{batch, model} {
				switch {
				case step < 4:
					w.Set(k, value)
				case step == 4:
					w.Delete(k)
				case step == 5:
					w.DeleteRange(span)
				}
			}
			if step > 5 {
				check(t, batch.Commit())
				batch = db.NewBatch()
			}
			if step == 9 {
				check(t, db.Flush(t.Context()))
			}
			read := func(store kv.ReadWriter) map[string]string {
				iterator, err := store.NewIterator(buckets(1, 3))
				check(t, err)
				return drain(t, iterator)
			}
			if got, want := read(batch), read(model); !maps.Equal(got, want) {
				r.Fatalf("got %q, want %q", got, want)
			}
		}
		check(t, batch.Commit())
	})
}
