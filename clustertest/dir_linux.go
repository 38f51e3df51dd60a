package clustertest

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

const (
	sharedMemoryDir = "/dev/shm"
	// minSharedMemoryBytes excludes containers, whose /dev/shm has 64 MiB by default.
	minSharedMemoryBytes = 2 << 30
)

// tempDir returns a directory that is removed when the test ends. It prefers memory, because starting a cluster
// takes many fsyncs, which Kill makes no use of.
func tempDir(t testing.TB) string {
	var stat unix.Statfs_t
	if os.Getenv("GOTMPDIR") != "" || unix.Statfs(sharedMemoryDir, &stat) != nil {
		return t.TempDir()
	}
	if stat.Bavail*uint64(stat.Frsize) < minSharedMemoryBytes { //#nosec G115 -- a block size is positive
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(sharedMemoryDir, "clustertest-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("clustertest: remove the data directories: %v", err)
		}
	})
	return dir
}
