package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/skshohagmiah/clusterkit/internal/fuzz"
)

func verifiedPages(file []byte) error {
	return contained(func() error { return verifyPages(file) })
}

// forest returns a file whose trees have branches, pages that overflow, and buckets
// that are values.
func forest(t testing.TB) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "bolt.db")
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		many, err := tx.CreateBucket([]byte("many"))
		for i := range 500 {
			err = errors.Join(err, many.Put(fmt.Appendf(nil, "%04d", i), make([]byte, 100)))
		}
		err = errors.Join(err, many.Put([]byte("large"), make([]byte, 20_000)))
		few, e := tx.CreateBucket([]byte("few"))
		return errors.Join(err, e, few.Put([]byte("k"), []byte("v")))
	})
	whole, e := os.ReadFile(path)
	if err := errors.Join(err, db.Close(), e); err != nil {
		t.Fatal(err)
	}
	return whole
}

// TestWhatBboltWritesIsVerified: after any transactions, pages fit together.
func TestWhatBboltWritesIsVerified(t *testing.T) {
	t.Parallel()
	seeds := uint64(8)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 0))
		path := filepath.Join(t.TempDir(), "bolt.db")
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{
			NoSync: true, FreelistType: bbolt.FreelistMapType, NoFreelistSync: seed%4 == 0,
		})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 60 {
			if err := db.Update(func(tx *bbolt.Tx) error { return scribble(tx, rng) }); err != nil {
				t.Fatal(err)
			}
			file, err := os.ReadFile(path)
			if err := errors.Join(err, verifiedPages(file)); err != nil {
				t.Fatalf("seed %d, after transaction %d: %v", seed, i, err)
			}
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// scribble changes some keys of some bucket.
func scribble(tx *bbolt.Tx, rng *rand.Rand) error {
	name := func() []byte { return fmt.Appendf(nil, "bucket-%d", rng.IntN(4)) }
	if rng.IntN(6) == 0 {
		if err := tx.DeleteBucket(name()); err != nil && !errors.Is(err, bbolterrors.ErrBucketNotFound) {
			return err
		}
	}
	b, err := tx.CreateBucketIfNotExists(name())
	for range rng.IntN(120) {
		if err != nil {
			return err
		}
		key := fmt.Appendf(nil, "key-%0*d", 1+rng.IntN(30), rng.IntN(500))
		switch rng.IntN(5) {
		case 0:
			err = b.Delete(key)
		case 1:
			err = b.Put(key, make([]byte, rng.IntN(12_000)))
		default:
			err = b.Put(key, make([]byte, rng.IntN(60)))
		}
	}
	return err
}

// TestManyFreePages: a list of more pages than a header can count says so, and goes
// on for pages.
func TestManyFreePages(t *testing.T) {
	t.Parallel()
	whole := forest(t)
	page := uint64(os.Getpagesize())
	const free, list = 70_000, 200 // more than the list needs
	at := uint64(len(whole)) / page
	file := make([]byte, (at+list+free)*page)
	copy(file, whole)
	b := file[at*page:]
	binary.NativeEndian.PutUint64(b, at)
	copy(b[8:], []byte{0x10, 0, 0xff, 0xff})
	binary.NativeEndian.PutUint32(b[12:], list-1)
	binary.NativeEndian.PutUint64(b[16:], free)
	for i := range uint64(free) {
		binary.NativeEndian.PutUint64(b[24+8*i:], at+list+i)
	}
	for i := range uint64(2) {
		meta := file[i*page+16:]
		binary.NativeEndian.PutUint64(meta[32:], at)
		binary.NativeEndian.PutUint64(meta[40:], at+list+free)
		sum := fnv.New64a()
		_, _ = sum.Write(meta[:56])
		binary.NativeEndian.PutUint64(meta[56:], sum.Sum64())
	}
	if err := verifiedPages(file); err != nil {
		t.Error(err)
	}
	binary.NativeEndian.PutUint64(b[24:], at)
	wantError(t, verifiedPages(file), "named twice")
	binary.NativeEndian.PutUint64(b[24:], at+list+free)
	wantError(t, verifiedPages(file), "out of range")
	binary.NativeEndian.PutUint64(b[24:], at+list)
	binary.NativeEndian.PutUint64(b[16:], free+1)
	wantError(t, verifiedPages(file), "named twice") // page 0, behind the last one listed
}

// TestWhatAPageHoldsLiesInIt: a page of 64 bytes with one key of 4, whose value of
// 28 ends with it.
func TestWhatAPageHoldsLiesInIt(t *testing.T) {
	t.Parallel()
	leaf := func(keys uint16, pos, key, value uint32) []byte {
		b := make([]byte, 64, 128) // another page follows
		binary.NativeEndian.PutUint16(b[8:], leafPage)
		binary.NativeEndian.PutUint16(b[10:], keys)
		binary.NativeEndian.PutUint32(b[pageHeader+4:], pos)
		binary.NativeEndian.PutUint32(b[pageHeader+8:], key)
		binary.NativeEndian.PutUint32(b[pageHeader+12:], value)
		return b[:64:64]
	}
	for name, c := range map[string]struct {
		page []byte
		ok   bool
	}{
		"it ends with the page":    {leaf(1, 16, 4, 28), true},
		"it ends a byte behind it": {leaf(1, 16, 4, 29), false},
		"more keys than fit":       {leaf(4, 16, 4, 28), false},
	} {
		err := contained(func() error { return new(pages).elements(c.page, false) })
		if (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestPagesThatDoNotFitAreRefused, and files that are cut or do not say what was written last.
func TestPagesThatDoNotFitAreRefused(t *testing.T) {
	t.Parallel()
	whole := forest(t)
	if err := verifiedPages(whole); err != nil {
		t.Fatal(err)
	}
	wantError(t, verifiedPages(fuzz.BeyondItsPage(whole)), "slice bounds")
	for _, meta := range []int{0, os.Getpagesize()} {
		b := bytes.Clone(whole)
		b[meta+16+48] ^= 1
		wantError(t, verifiedPages(b), "checksum")
	}
	wantError(t, verifiedPages(whole[:len(whole)/2]), "should have")
}

// FuzzPages: whatever a file holds, it is looked at without harm.
func FuzzPages(f *testing.F) {
	whole := forest(f)
	f.Add(uint32(0), []byte{})
	f.Fuzz(func(t *testing.T, at uint32, junk []byte) {
		b := bytes.Clone(whole)
		copy(b[at%uint32(len(b)):], junk)
		fuzz.Memory(t, len(b), 4, func() { _ = verifiedPages(b) })
	})
}
