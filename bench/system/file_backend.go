package system

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/skshohagmiah/clusterkit/store"
)

// fileBackend is a store.Backend in the directory of that name. It has a directory for each partition, with a file for
// each key. It never syncs, so it survives the crash of a process, but no power failure.
type fileBackend string

var _ store.Bookmarker = fileBackend("")

func (b fileBackend) path(partition int, key string) string {
	return filepath.Join(string(b), strconv.Itoa(partition), key)
}

func (b fileBackend) Apply(_ context.Context, changes []store.Change) (err error) {
	for _, change := range changes {
		err = errors.Join(err, replaceFile(string(b), b.path(change.Partition, change.Key), string(change.Data)))
	}
	return err
}

func (b fileBackend) Save(_ context.Context, partition int, to io.Writer) error {
	files, err := os.ReadDir(b.path(partition, ""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	values := make(map[string]string)
	for _, file := range files {
		if values[file.Name()], err = readOptionalFile(b.path(partition, file.Name())); err != nil {
			return err
		}
	}
	return json.NewEncoder(to).Encode(values)
}

func (b fileBackend) Load(ctx context.Context, partition int, from io.Reader) error {
	values, err := decodeAll[map[string]string](from)
	if err != nil {
		return err
	}
	err = b.Drop(ctx, partition)
	for key, value := range values {
		err = errors.Join(err, replaceFile(string(b), b.path(partition, key), value))
	}
	return err
}

func (b fileBackend) Drop(_ context.Context, partition int) error {
	return os.RemoveAll(b.path(partition, ""))
}

func (b fileBackend) Bookmark(context.Context) (string, error) {
	return readOptionalFile(filepath.Join(string(b), "bookmark"))
}

// SwapBookmark needs no transaction, because only the store changes the directory.
func (b fileBackend) SwapBookmark(ctx context.Context, old, next string) error {
	if stored, err := b.Bookmark(ctx); err != nil || stored != old {
		return err
	}
	return replaceFile(string(b), filepath.Join(string(b), "bookmark"), next)
}

// readOptionalFile returns "" if the file is absent.
func readOptionalFile(path string) (string, error) {
	content, err := os.ReadFile(path) //#nosec G304 -- the harness chooses the keys
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(content), err
}

// replaceFile writes a file atomically, through a temporary one in tempDir. It creates the file's directory.
func replaceFile(tempDir, path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.CreateTemp(tempDir, "temp-")
	if err != nil {
		return err
	}
	_, err = file.WriteString(content)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}
