package statedir

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"
	"testing/fstest"
)

// readTwice reads all pages of an archive, and each of them twice.
func readTwice(archive *Archive, pageBytes int) (all []byte, err error) {
	pages := archive.Pages()
	for isLast := false; !isLast; {
		var page []byte
		for range 2 {
			if page, isLast, err = pages.Read(uint64(len(all)), pageBytes); err != nil {
				return nil, err
			}
		}
		all = append(all, page...)
	}
	return all, nil
}

func TestPages_ReturnTheArchiveUnlessAFileHasChanged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{"a": {}, "b/c": {Data: []byte("first")}, "d": {Data: []byte("second")}, "e": {}})
	files, scanErr := Scan(dir)
	archive := NewArchive(dir, Header{State: State{Partitions: 1}, Files: files})
	want, readErr := io.ReadAll(archive.Reader())
	if err := errors.Join(err, scanErr, readErr); err != nil {
		t.Fatal(err)
	}
	for size := 1; size <= len(want)+1; size++ {
		if got, err := readTwice(archive, size); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("pages of %d bytes: got %q, %v; want %q", size, got, err, want)
		}
	}
	if _, _, err := archive.Pages().Read(1, 1); err == nil {
		t.Error("a byte was skipped")
	}
	if err := os.WriteFile(dir+"/d", []byte("secomd"), 0o600); err != nil {
		t.Fatal(err)
	}
	for size := 1; size <= len(want)+1; size++ {
		if _, err := readTwice(archive, size); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("pages of %d bytes: got %v, want ErrCorrupt", size, err)
		}
	}
}
