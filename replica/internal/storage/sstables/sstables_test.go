package sstables

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// value is large enough to give its key a block of its own.
func value(key byte) []byte { return bytes.Repeat([]byte{key}, 5000) }

// newDir returns a store with one sstable, which has the keys a to h.
func newDir(t *testing.T) (*Dir, Info) {
	options := &pebble.Options{
		FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatTableFormatV6, DisableTableStats: true,
	}
	options.Levels[0].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
	options.EnsureDefaults()
	db, err := pebble.Open("db", options)
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	for _, key := range []byte("abcdefgh") {
		check(t, db.Set([]byte{key}, value(key), pebble.NoSync))
	}
	check(t, db.Flush())
	dir := &Dir{Path: "db", Options: options, Levels: func() ([][]pebble.SSTableInfo, error) { return db.SSTables() }}
	infos, err := dir.List(All)
	check(t, err)
	return dir, infos[0]
}

// damage changes a bit in the value of each key.
func damage(t *testing.T, dir *Dir, info Info, keys string) {
	file, err := dir.Options.FS.OpenReadWrite(info.Path, vfs.WriteCategoryUnspecified)
	check(t, err)
	content, err := io.ReadAll(file)
	check(t, err)
	for _, key := range []byte(keys) {
		_, err := file.WriteAt([]byte{key ^ 1}, int64(bytes.Index(content, value(key))))
		check(t, err)
	}
	check(t, file.Close())
}

func TestInspect_NarrowsDamageToTheNeighborsOfBadBlocks(t *testing.T) {
	for keys, want := range map[string]string{
		"":   `[]`,
		"d":  `[{"c" "e"}]`,
		"de": `[{"c" "f"}]`,
		"bg": `[{"a" "c"} {"f" "h"}]`,
		"a":  `[{"a" "b"}]`,
		"h":  `[{"g" "h\x00"}]`,
	} {
		dir, info := newDir(t)
		damage(t, dir, info, keys)
		defects, err := dir.Inspect(info)
		check(t, err)
		spans := []kv.Span{}
		for _, d := range defects {
			spans = append(spans, d.Span)
		}
		if got := fmt.Sprintf("%q", spans); got != want {
			t.Errorf("bad blocks %q: got the defects %s, want %s", keys, got, want)
		}
	}
}

func TestInspect_TakesAMissingFileForOneDefect(t *testing.T) {
	dir, info := newDir(t)
	check(t, dir.Options.FS.Remove(info.Path))
	defects, err := dir.Inspect(info)
	check(t, err)
	if len(defects) != 1 || !defects[0].Span.Covers(info.Span) || !defects[0].IsIn(info) {
		t.Errorf("got the defects %+v", defects)
	}
}

func TestCheckExcise_ReadsOnlyAtTheBounds(t *testing.T) {
	dir, info := newDir(t)
	damage(t, dir, info, "d")
	for bounds, wantError := range map[string]bool{"bg": false, "bd": true, "eg": true, "fg": false} {
		span := kv.Span{Start: []byte(bounds[:1]), End: []byte(bounds[1:])}
		err := dir.Read(info, func(reader *Reader) error { return reader.CheckExcise(span) })
		if (err != nil) != wantError {
			t.Errorf("excise of %q: got the error %v", span, err)
		}
	}
}

// checkedFS reads as the store does.
type checkedFS struct{ vfs.FS }

type checkedFile struct {
	vfs.File
	path string
}

func (fs checkedFS) Open(path string, _ ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(path)
	return checkedFile{file, path}, err
}

func (f checkedFile) ReadAt(p []byte, offset int64) (int, error) {
	return ReadBlock(f.File, f.path, p, offset)
}

func TestReadBlock_RejectsOnlyTheBadBlock(t *testing.T) {
	dir, info := newDir(t)
	damage(t, dir, info, "d")
	checked := &Dir{Options: dir.Options.Clone()}
	checked.Options.FS = checkedFS{dir.Options.FS}
	defects, err := checked.Inspect(info)
	check(t, err)
	if len(defects) != 1 || !errors.Is(defects[0].Err, ErrBadBlock) || DamagedPath(defects[0].Err) != info.Path {
		t.Errorf("got the defects %+v", defects)
	}
}

func TestRetry_BlamesTheFileOnlyForItsOwnErrors(t *testing.T) {
	for _, test := range []struct {
		results     []error
		wantDamaged bool
	}{
		{[]error{nil}, false},
		{[]error{syscall.EIO, syscall.EIO, nil}, false},
		{slices.Repeat([]error{syscall.EIO}, ReadAttempts), true},
		{[]error{io.EOF}, true},
		{slices.Repeat([]error{syscall.EMFILE}, ReadAttempts), false},
	} {
		calls := 0
		_, err := Retry("7.sst", func() (int, error) {
			calls++
			return 0, test.results[calls-1]
		})
		if isDamaged := DamagedPath(err) == "7.sst"; calls != len(test.results) || isDamaged != test.wantDamaged {
			t.Errorf("reads return %v: %d calls, error %v, damaged: %t", test.results, calls, err, isDamaged)
		}
	}
}
