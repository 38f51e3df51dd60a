package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// dirBookmarkFile has the bookmark of a backend without one, in DataDir.
const dirBookmarkFile = "store.bookmark"

// dirBookmark is the Bookmarker of a backend whose data is in DataDir. It lets the witnesses tell an old copy of that
// directory. It says nothing about a file that someone has deleted from there, so a restart must still copy.
type dirBookmark struct {
	path string
	text atomic.Pointer[string]
}

// openDirBookmark returns the bookmark in a directory, or nil unless isNeeded. If the last build kept its bookmark in
// the other place, it deletes the record of that, which would look like a loss of data.
func openDirBookmark(dir string, isNeeded bool) (*dirBookmark, error) {
	b := &dirBookmark{path: filepath.Join(dir, dirBookmarkFile)}
	content, err := os.ReadFile(b.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if exists := err == nil; exists != isNeeded {
		if err := os.RemoveAll(filepath.Join(dir, recordFile)); err != nil {
			return nil, err
		}
	}
	if !isNeeded {
		return nil, os.RemoveAll(b.path)
	}
	b.text.Store(new(string(content)))
	return b, nil
}

// Bookmark implements Bookmarker.
func (b *dirBookmark) Bookmark(context.Context) (string, error) { return *b.text.Load(), nil }

// SwapBookmark implements Bookmarker. Its only caller makes one call at a time.
func (b *dirBookmark) SwapBookmark(ctx context.Context, old, next string) error {
	if ctx.Err() != nil || *b.text.Load() != old { // A node that has stopped no longer has the lock of DataDir.
		return ctx.Err()
	}
	if err := fsutil.WriteDurably(b.path, []byte(next)); err != nil {
		return err
	}
	b.text.Store(&next)
	return nil
}
