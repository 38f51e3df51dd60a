package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

var everything = kv.Span{End: []byte{0xff, 0xff, 0xff}}

func key(bucket, n int) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint16(nil, uint16(bucket)), uint32(n))
}

func buckets(from, to int) kv.Span { return kv.Span{Start: key(from, 0)[:2], End: key(to, 0)[:2]} }

func noise(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(rand.Int()), byte(rand.Int()), byte(rand.Int())}).Read(value)
	return value
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func open(t testing.TB, config Config) *DB {
	t.Helper()
	db, err := Open(config)
	check(t, err)
	t.Cleanup(func() {
		if err := db.Close(); err != nil && !errors.Is(err, ErrClosed) {
			t.Error(err)
		}
	})
	return db
}

func set(db *DB, key, value []byte) error {
	batch := db.NewBatch()
	batch.Set(key, value)
	return batch.Commit()
}

func drain(t *testing.T, iter kv.Iterator) map[string]string {
	t.Helper()
	entries := map[string]string{}
	for ok := iter.SeekGE(nil); ok; ok = iter.Next() {
		entries[string(iter.Key())] = string(iter.Value())
	}
	check(t, iter.Close())
	return entries
}

func contents(t *testing.T, db *DB) map[string]string {
	t.Helper()
	iter, err := db.NewIterator(everything)
	check(t, err)
	return drain(t, iter)
}

func snapshot(t *testing.T, db *DB, bucket, count int, value []byte) *SnapshotFile {
	t.Helper()
	file, err := db.NewSnapshotFile(buckets(bucket, bucket+1))
	check(t, err)
	for n := range count {
		check(t, file.Add(key(bucket, n), value))
	}
	check(t, file.Finish())
	return file
}

// eventually polls a condition for a minute of the bubble's time.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func TestDB_WorksInParallelBubbles(t *testing.T) {
	for i := range 8 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				db := open(t, Config{Dir: t.TempDir(), Volatile: i%2 == 0, ReserveBytes: -1})
				for n := range 30 {
					check(t, set(db, key(n%3, n), []byte("old")))
					check(t, db.Flush(t.Context()))
				}
				before, err := db.NewIterator(everything)
				check(t, err)
				check(t, db.Install(t.Context(), snapshot(t, db, 1, 2, []byte("new"))))
				check(t, db.Drop(t.Context(), kv.Span{End: key(1, 0)}))
				batch := db.NewBatch()
				batch.Delete(key(2, 2))
				check(t, batch.Commit())
				wantError(t, batch.Commit(), errCommitted)

				if got := len(drain(t, before)); got != 30 {
					t.Errorf("the earlier iterator has %d keys, want 30", got)
				}
				if got := len(contents(t, db)); got != 11 {
					t.Errorf("the store has %d keys, want 11", got)
				}
				value, found, err := db.Get(key(1, 1))
				if string(value) != "new" || !found || err != nil {
					t.Errorf("Get = %q, %v, %v", value, found, err)
				}
				if db.Full() {
					t.Error("the store is full")
				}
				empty, err := db.NewIterator(kv.Span{})
				check(t, err)
				if got := len(drain(t, empty)); got != 0 {
					t.Errorf("an empty span has %d keys", got)
				}
			})
		})
	}
}

func TestOpen_KeepsFilesPrivateAndRemovesLeftovers(t *testing.T) {
	config := Config{Dir: filepath.Join(t.TempDir(), "a", "b"), ReserveBytes: mib}
	db := open(t, config)
	check(t, db.Install(t.Context(), snapshot(t, db, 1, 1, nil)))
	leftover := snapshot(t, db, 2, 1, nil).paths[0]
	if _, err := Open(config); err == nil {
		t.Fatal("a second Open succeeded")
	}
	_, err := os.Stat(leftover)
	check(t, err)
	check(t, db.Close())

	check(t, open(t, config).Close())
	_, err = os.Stat(leftover)
	wantError(t, err, os.ErrNotExist)
	paths, err := filepath.Glob(filepath.Join(config.Dir, "*"))
	check(t, err)
	for _, path := range append(paths, config.Dir, filepath.Join(config.Dir, reserveName)) {
		info, err := os.Stat(path)
		check(t, err)
		if runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
	}
}

func TestSnapshotFile_RejectsBadInput(t *testing.T) {
	db := open(t, Config{Volatile: true})
	for _, bad := range [][]byte{key(0, 9), key(2, 0), key(1, 5), key(1, 4)} {
		file, err := db.NewSnapshotFile(buckets(1, 2))
		check(t, err)
		check(t, file.Add(key(1, 5), nil))
		wantError(t, db.Install(t.Context(), file), errUnfinished)
		if file.Add(bad, nil) == nil || file.Finish() == nil || db.Install(t.Context(), file) == nil {
			t.Errorf("key %x was accepted", bad)
		}
		file.Discard()
	}
	check(t, db.Err())
}

func TestClose_InterruptsConcurrentCalls(t *testing.T) {
	for range 20 {
		db := open(t, Config{Volatile: true})
		ctx := context.Background()
		iter, err := db.NewIterator(everything)
		check(t, err)
		file, err := db.NewSnapshotFile(everything)
		check(t, err)
		n := 0
		calls := []func() error{
			func() error { return set(db, key(1, 1), nil) },
			func() error { return db.Flush(ctx) },
			func() error { return db.Drop(ctx, buckets(1, 2)) },
			func() error { _, _, err := db.Get(key(1, 1)); return err },
			func() error { n++; return file.Add(key(1, n), nil) },
			func() error { iter.SeekGE(nil); return iter.(*iterator).err },
		}
		var started, finished sync.WaitGroup
		started.Add(len(calls))
		for _, call := range calls {
			finished.Go(func() {
				err := call()
				started.Done()
				for err == nil {
					runtime.Gosched()
					err = call()
				}
				if !errors.Is(err, ErrClosed) {
					t.Errorf("got error %v, want ErrClosed", err)
				}
			})
		}
		started.Wait()
		check(t, db.Close())
		finished.Wait()
		wantError(t, iter.Close(), ErrClosed)
		file.Discard()
		check(t, db.Err())
	}
}

// history runs random operations and records the contents after each one.
type history struct {
	states  []map[string]string
	durable int // the index of the oldest state that a crash may leave
}

// step runs one operation. It records the new state even on an error, when the outcome is unknown.
func (h *history) step(db *DB, random *rand.Rand) error {
	state := maps.Clone(h.states[len(h.states)-1])
	h.states = append(h.states, state)
	bucket, value := random.IntN(4), fmt.Sprint(len(h.states))
	inBucket := func(key, _ string) bool { return buckets(bucket, bucket+1).Contains([]byte(key)) }
	ctx := context.Background()
	var err error
	switch random.IntN(8) {
	case 0:
		err = db.Flush(ctx)
	case 1:
		maps.DeleteFunc(state, inBucket)
		err = db.Drop(ctx, buckets(bucket, bucket+1))
	case 2:
		maps.DeleteFunc(state, inBucket)
		file, err := db.NewSnapshotFile(buckets(bucket, bucket+1))
		if err != nil {
			return err
		}
		defer file.Discard()
		for n := range random.IntN(4) {
			state[string(key(bucket, n))] = value
			if file.Add(key(bucket, n), []byte(value)) == nil {
				file.err = file.closeWriter() // one file per key
			}
		}
		if err := errors.Join(file.Finish(), db.Install(ctx, file)); err != nil {
			return err
		}
	default:
		batch := db.NewBatch()
		for range 3 {
			added, removed := key(random.IntN(4), random.IntN(8)), key(random.IntN(4), random.IntN(8))
			batch.Set(added, []byte(value))
			batch.Delete(removed)
			state[string(added)] = value
			delete(state, string(removed))
		}
		return batch.Commit()
	}
	if err == nil {
		h.durable = len(h.states) - 1
	}
	return err
}

// verify checks that fs holds a state that is no older than the given one.
func (h *history) verify(t *testing.T, fs vfs.FS, oldest int) {
	t.Helper()
	db := open(t, Config{Dir: "db", FS: fs, ReserveBytes: -1})
	got := contents(t, db)
	check(t, db.Close())
	for _, state := range h.states[oldest:] {
		if maps.Equal(got, state) {
			return
		}
	}
	t.Fatalf("recovered %q, want one of %q", got, h.states[oldest:])
}

func TestDB_RecoversPrefixAfterCrash(t *testing.T) {
	for seed := range uint64(4) {
		bubble.Test(t, func(t *testing.T) {
			disk := newDisk(unlimited)
			db := open(t, Config{Dir: "db", FS: disk, ReserveBytes: -1})
			random := rand.New(rand.NewPCG(seed, 0))
			h := history{states: []map[string]string{{}}}
			for range 50 {
				oldest := h.durable
				disk.recordCrashes(seed)
				check(t, h.step(db, random))
				for _, crashed := range disk.takeCrashes() {
					h.verify(t, crashed, oldest)
				}
				h.verify(t, disk.mem.CrashClone(vfs.CrashCloneCfg{}), h.durable)
				if random.IntN(10) == 0 {
					check(t, db.compactAll())
				}
				if got, want := contents(t, db), h.states[len(h.states)-1]; !maps.Equal(got, want) {
					t.Fatalf("the store holds %q, want %q", got, want)
				}
			}
		})
	}
}

func BenchmarkCommit(b *testing.B) {
	for _, size := range []int{100, 256 << 10} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			db := open(b, Config{Dir: b.TempDir()})
			values := noise(4 * mib)
			b.SetBytes(int64(size))
			batch := db.NewBatch()
			for n := 0; b.Loop(); n++ {
				batch.Set(key(n*7919%1024, n), values[rand.IntN(len(values)-size):][:size])
				if size > 100 || n%16 == 0 {
					check(b, batch.Commit())
					batch = db.NewBatch()
				}
			}
			total := db.pebble.Metrics().Total()
			written := total.TableBytesFlushed + total.TableBytesCompacted
			b.ReportMetric(float64(written)/float64(b.N*(size+6)), "write-amp")
		})
	}
}

func BenchmarkGet(b *testing.B) {
	db := open(b, Config{Dir: b.TempDir()})
	for n := range 500_000 {
		check(b, set(db, key(n%1024, n), make([]byte, 100)))
	}
	check(b, db.Flush(b.Context()))
	for b.Loop() {
		n := rand.IntN(5000)
		if _, found, err := db.Get(key(n%1024, n)); !found {
			b.Fatal("the key is missing", err)
		}
	}
}
