package disk

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func newDirect(t *testing.T) (*os.File, *direct) {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	d, err := openDirect(f)
	if err != nil {
		t.Skip("this file system has no direct writes:", err)
	}
	t.Cleanup(func() { _ = d.Close() })
	return f, d.(*direct)
}

// TestDirect: blocks arrive by the ring, and without it once it takes none.
func TestDirect(t *testing.T) {
	t.Parallel()
	f, d := newDirect(t)
	had := d.ring != nil
	var want []byte
	for i := range 10 {
		if i == 7 && had {
			if d.ring == nil {
				t.Fatal("the ring was given up")
			}
			_ = d.ring.file.Close()
		}
		b := bytes.Repeat([]byte{byte(i + 1)}, aligned<<i)
		if err := d.Store(b, int64(len(want))); err != nil {
			t.Fatal(err)
		}
		want = append(want, b...)
	}
	if got, err := os.ReadFile(f.Name()); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file has %d bytes that are not the %d written: %v", len(got), len(want), err)
	}
}

// TestDirectError: a write that the kernel refuses is an error with the name of the file.
func TestDirectError(t *testing.T) {
	t.Parallel()
	f, d := newDirect(t)
	readOnly, err := os.Open(f.Name())
	if err := errors.Join(err, d.file.Close()); err != nil {
		t.Fatal(err)
	}
	d.file = readOnly
	err = d.Store(make([]byte, aligned), 0)
	if path, ok := errors.AsType[*os.PathError](err); !ok || path.Path != f.Name() || !errors.Is(err, syscall.EBADF) {
		t.Errorf("got %v, want EBADF of %s", err, f.Name())
	}
}

// TestDirectExcludes: the next process cannot write while this one's writes may still arrive.
func TestDirectExcludes(t *testing.T) {
	t.Parallel()
	f, _ := newDirect(t)
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
		t.Errorf("a second lock: %v, want EWOULDBLOCK", err)
	}
}
