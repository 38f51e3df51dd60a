package statedir

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/iotest"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var testState = State{Index: 900, Partitions: 16}

func newTestArchive(t *testing.T) *Archive {
	dir := t.TempDir()
	check(t, os.CopyFS(dir, fstest.MapFS{
		"a":               {Data: []byte("first")},
		"empty":           {},
		"index/segment/1": {Data: bytes.Repeat([]byte("posting"), 20)},
		"unused":          {Mode: os.ModeDir},
	}))
	return NewArchive(dir, Header{State: testState, Files: must(Scan(dir))})
}

func extractAll(r io.Reader, dir string) (Header, error) {
	header, err := ReadHeader(r)
	if err != nil {
		return header, err
	}
	return header, Extract(r, header.Files, dir)
}

func TestArchive_CarriesADirectory(t *testing.T) {
	t.Parallel()
	archive := newTestArchive(t)
	encoded := must(io.ReadAll(archive.Reader()))
	check(t, iotest.TestReader(archive.Reader(), encoded)) // It reads from every offset.

	dir := t.TempDir()
	header := must(extractAll(iotest.OneByteReader(bytes.NewReader(encoded)), dir))
	if files := must(Scan(dir)); header.State != testState || !slices.Equal(files, archive.Files) || len(files) != 6 {
		t.Errorf("got %+v with %+v, want %+v", header.State, files, archive.Header)
	}
	if got := Size(dir); got != 145 {
		t.Errorf("the files have %d bytes, want 145", got)
	}
}

func TestExtract_RefusesEveryChangedOrMissingByte(t *testing.T) {
	t.Parallel()
	encoded := must(io.ReadAll(newTestArchive(t).Reader()))
	parent := t.TempDir()
	for i := range encoded {
		changed := bytes.Clone(encoded)
		changed[i] ^= 1
		for _, archive := range [][]byte{changed, encoded[:i]} {
			if _, err := extractAll(bytes.NewReader(archive), must(os.MkdirTemp(parent, ""))); err == nil {
				t.Fatalf("the archive was accepted without byte %d", i)
			}
		}
	}
}

func TestReadHeader_RefusesAPathOutsideTheDirectory(t *testing.T) {
	t.Parallel()
	encoded := EncodeHeader(Header{State: testState, Files: []File{{Path: "../sibling"}}})
	if _, err := ReadHeader(bytes.NewReader(encoded)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

func TestScan_RefusesASymbolicLink(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("creating a symbolic link needs a privilege on Windows")
	}
	dir := t.TempDir()
	check(t, os.Symlink("elsewhere", filepath.Join(dir, "link")))
	if _, err := Scan(dir); err == nil || !strings.Contains(err.Error(), "regular files") {
		t.Errorf("got %v", err)
	}
}

// commit makes a directory with one file the current state.
func commit(t *testing.T, d *Dir, index uint64) {
	t.Helper()
	temp := must(NewTemp(d.Path()))
	check(t, os.WriteFile(filepath.Join(temp, "data"), []byte("state"), 0o600))
	check(t, d.Commit(temp, Header{State: State{Index: index, Partitions: 16}}, 5))
}

func entryCount(path string) int { return len(must(os.ReadDir(path))) }

func TestOpen_KeepsOnlyTheCommittedState(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "machines", "ledger", "3")
	d := must(Open(path))
	commit(t, d, 700)
	commit(t, d, 800)
	if entryCount(path) != 2 {
		t.Error("Commit has kept the previous state")
	}
	// One process has died during a transfer, and one between the two steps of Commit.
	must(NewTemp(d.Path()))
	check(t, os.Mkdir(filepath.Join(path, statePrefix+"uncommitted"), 0o700))

	d = must(Open(path))
	if d.Manifest().Index != 800 || d.Manifest().Created != 5 || entryCount(path) != 2 || Size(d.StatePath()) != 5 {
		t.Errorf("got %+v and %d entries", d.Manifest(), entryCount(path))
	}
	check(t, errors.Join(Remove(path), Remove(path)))
	if entryCount(filepath.Dir(path)) != 0 {
		t.Error("Remove has left something")
	}
}

func TestOpen_DeletesNoStateWithoutAUsableManifest(t *testing.T) {
	t.Parallel()
	for manifest, want := range map[string]error{
		"":              nil, // The file is missing.
		`{"format":1,`:  ErrCorrupt,
		`{"format":99}`: version.ErrIncompatible,
	} {
		path := t.TempDir()
		d := must(Open(path))
		commit(t, d, 700)
		check(t, os.Remove(filepath.Join(path, manifestName)))
		if manifest != "" {
			check(t, os.WriteFile(filepath.Join(path, manifestName), []byte(manifest), 0o600))
		}
		reopened, err := Open(path)
		if !errors.Is(err, want) || (reopened != nil && reopened.Manifest() != nil) || Size(d.StatePath()) != 5 {
			t.Errorf("manifest %q: got %v and %d bytes, want %v and 5", manifest, err, Size(d.StatePath()), want)
		}
	}
}
