package disk

import (
	"bytes"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
)

func statFile(t *testing.T, path string) (stat syscall.Stat_t) {
	t.Helper()
	if err := syscall.Stat(path, &stat); err != nil {
		t.Fatal(err)
	}
	return stat
}

func TestLogFile_KeepsHeadroomAllocated(t *testing.T) {
	t.Parallel()
	log := openTestLog(t, newTestIdentity(t), nil)
	defer func() { _ = log.Close() }()
	for i := range uint64(40) {
		stat := statFile(t, log.Path())
		if allocated := stat.Blocks * 512; allocated < stat.Size+logHeadroom {
			t.Fatalf("a file of %d bytes has %d allocated, want %d more", stat.Size, allocated, logHeadroom)
		}
		if err := log.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: bytes.Repeat([]byte{1}, 4<<10)}); err != nil {
			t.Fatal(err)
		}
	}
}

// A start that creates no file and truncates none to zero needs no free block.
func TestReadIdentity_ReusesItsFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start := func() {
		if _, err := loadAndClose(t, dir, "a"); err != nil {
			t.Fatal(err)
		}
	}
	start()
	start()
	path := filepath.Join(dir, IdentityFile)
	for range 3 {
		spare, err := os.Open(path + spareSuffix) // An open file keeps its inode number from being reused.
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = spare.Close() })
		want := statFile(t, spare.Name()).Ino
		start()
		if got := statFile(t, path).Ino; got != want {
			t.Fatalf("the identity has inode %d, want that of the spare file, %d", got, want)
		}
	}
}
