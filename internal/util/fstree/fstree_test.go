package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestSync_AcceptsOnlyAnExistingTree(t *testing.T) {
	t.Parallel()
	root := filepath.Join(t.TempDir(), "root")
	if err := Sync(root); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing tree: got %v, want fs.ErrNotExist", err)
	}
	dir := filepath.Join(root, "a", "b")
	if err := MkdirAllDurably(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "file"), []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Sync(root); err != nil {
		t.Error(err)
	}
}
