package node_test

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// A store frees its reserve of disk space in Open. On a full disk, any earlier write would fail the start.
func TestStart_WritesNothingBeforeStoresOpen(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		if err := c.add().Stop(); err != nil {
			t.Fatal(err)
		}
		before := readFiles(t, c.DataDir(0))
		c.setUp = func(n *Node) {
			err := n.OnOpenStores(func() error {
				if !maps.EqualFunc(before, readFiles(t, c.DataDir(0)), bytes.Equal) {
					t.Error("the node wrote to its DataDir before it opened the store")
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		c.Restart(0)
	})
}

// readFiles returns the contents of the regular files in dir, by name.
func readFiles(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string][]byte)
	for _, entry := range entries {
		if !entry.Type().IsRegular() {
			continue
		}
		files[entry.Name()], err = os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}
