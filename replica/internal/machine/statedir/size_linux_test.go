package statedir

import (
	"os"
	"path/filepath"
	"testing"
)

// With its default options, an empty badger database has a sparse file of 2 GiB. By its length, 16 partitions would
// count as 32 GiB for the disk watermarks, and each would retain 2 GiB of log.
func TestSize_LeavesOutTheHolesOfSparseFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "000001.vlog")
	if err := os.WriteFile(path, []byte("header"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 2<<30); err != nil {
		t.Fatal(err)
	}
	if got := Size(dir); got > 4<<20 {
		t.Errorf("got %d bytes, want at most one block", got)
	}
}
