package store

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestBlockBytes_IsNotTheSizeOfATransfer(t *testing.T) {
	t.Parallel()
	if got := blockBytes(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096}); got != 4096 {
		t.Errorf("got %d, want 4096", got)
	}
}
