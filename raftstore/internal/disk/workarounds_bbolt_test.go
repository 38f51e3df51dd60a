package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

func verifyPagesSafely(file []byte) error {
	return catchPanic(func() error { return verifyPages(file) })
}

// sampleBoltFile returns the content of a bbolt file that has branch pages, overflow pages and an inline
// bucket.
func sampleBoltFile(t testing.TB) []byte {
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
	original, e := os.ReadFile(path)
	if err := errors.Join(err, db.Close(), e); err != nil {
		t.Fatal(err)
	}
	return original
}

// verifyPages accepts the file after every one of a series of random transactions.
func TestVerifyPages_AcceptsValidFiles(t *testing.T) {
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
			if err := db.Update(func(tx *bbolt.Tx) error { return writeRandomKeys(tx, rng) }); err != nil {
				t.Fatal(err)
			}
			file, err := os.ReadFile(path)
			if err := errors.Join(err, verifyPagesSafely(file)); err != nil {
				t.Fatalf("seed %d, after transaction %d: %v", seed, i, err)
			}
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// writeRandomKeys puts and deletes random keys in a random bucket.
func writeRandomKeys(tx *bbolt.Tx, rng *rand.Rand) error {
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

// A free list that is too long for the header's count field stores its count in its first item, and spans
// overflow pages.
func TestVerifyPages_AcceptsLongFreeList(t *testing.T) {
	t.Parallel()
	original := sampleBoltFile(t)
	page := uint64(os.Getpagesize())
	const freePages, listPages = 70_000, 200 // the number of free pages, and of pages reserved for the list
	listID := uint64(len(original)) / page
	file := make([]byte, (listID+listPages+freePages)*page)
	copy(file, original)
	b := file[listID*page:]
	binary.NativeEndian.PutUint64(b, listID)
	copy(b[pageFlagsOffset:], []byte{freeListPage, 0, 0xff, 0xff}) // the flags, then overflowCount
	binary.NativeEndian.PutUint32(b[pageOverflowOffset:], listPages-1)
	binary.NativeEndian.PutUint64(b[pageHeaderSize:], freePages)
	for i := range uint64(freePages) {
		binary.NativeEndian.PutUint64(b[pageHeaderSize+8+8*i:], listID+listPages+i)
	}
	for i := range uint64(2) {
		meta := file[i*page+pageHeaderSize:]
		binary.NativeEndian.PutUint64(meta[metaFreeListOffset:], listID)
		binary.NativeEndian.PutUint64(meta[metaPageCountOffset:], listID+listPages+freePages)
		sum := fnv.New64a()
		_, _ = sum.Write(meta[:metaChecksumOffset])
		binary.NativeEndian.PutUint64(meta[metaChecksumOffset:], sum.Sum64())
	}
	if err := verifyPagesSafely(file); err != nil {
		t.Error(err)
	}
	walker := pageWalker{file: file, pageSize: page, seen: make([]bool, listID+listPages+freePages)}
	if err := walker.markFreeList(listID); err != nil {
		t.Fatal(err)
	}
	if i := slices.Index(walker.seen[listID:], false); i >= 0 {
		t.Errorf("page %d is not marked", listID+uint64(i))
	}
	// The last page is unused, but verifyPages requires it too.
	wantError(t, verifyPagesSafely(file[:uint64(len(file))-page]), "should have")
}

// TestPages_ElementEndsWithinPage checks one valid leaf against two page sizes.
func TestPages_ElementEndsWithinPage(t *testing.T) {
	t.Parallel()
	const keySize, valueSize = 4, 28
	const size = pageHeaderSize + elementSize + keySize + valueSize
	leaf := make([]byte, size)
	binary.NativeEndian.PutUint16(leaf[pageFlagsOffset:], leafPage)
	binary.NativeEndian.PutUint16(leaf[pageCountOffset:], 1)
	binary.NativeEndian.PutUint32(leaf[pageHeaderSize+4:], elementSize)
	binary.NativeEndian.PutUint32(leaf[pageHeaderSize+8:], keySize)
	binary.NativeEndian.PutUint32(leaf[pageHeaderSize+12:], valueSize)
	for limit, accepted := range map[int]bool{size: true, size - 1: false} {
		err := catchPanic(func() error { return new(pageWalker).verifyElements(leaf[:limit:limit], false) })
		if (err == nil) != accepted {
			t.Errorf("page size %d: got %v, want accepted = %v", limit, err, accepted)
		}
	}
}

func TestPages_MarksEachPageOnce(t *testing.T) {
	t.Parallel()
	walk := pageWalker{seen: make([]bool, 8)}
	if err := walk.mark(2, 3); err != nil {
		t.Fatal(err)
	}
	wantError(t, walk.mark(4, 1), "page 4 is referenced twice")
	wantError(t, catchPanic(func() error { return walk.mark(7, 2) }), "out of range")
}

// TestVerifyPages_RejectsNestedBucket uses a valid bbolt file that no node writes.
func TestVerifyPages_RejectsNestedBucket(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), LogFile)
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		outer, err := tx.CreateBucket([]byte("logs"))
		if err == nil {
			_, err = outer.CreateBucket([]byte("inner"))
		}
		return err
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	wantError(t, verifyLogFile(path), "nested bucket")
}

func TestVerifyPages_RequiresBothMetaChecksums(t *testing.T) {
	t.Parallel()
	original := sampleBoltFile(t)
	if err := verifyPagesSafely(original); err != nil {
		t.Fatal(err)
	}
	for _, meta := range []int{0, os.Getpagesize()} {
		b := bytes.Clone(original)
		b[meta+pageHeaderSize+metaChecksumOffset] ^= 1
		wantError(t, verifyPagesSafely(b), "checksum")
	}
}

// FuzzPages bounds the memory that verifyPages uses. The input never reaches bbolt. Do not commit a corpus for it.
func FuzzPages(f *testing.F) {
	original := sampleBoltFile(f)
	f.Add(uint32(0), []byte{})
	f.Fuzz(func(t *testing.T, at uint32, junk []byte) {
		b := bytes.Clone(original)
		copy(b[at%uint32(len(b)):], junk)
		fuzz.CheckAllocations(t, len(b), 4, func() { _ = verifyPagesSafely(b) })
	})
}
