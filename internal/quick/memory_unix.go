//go:build unix

package quick

import (
	"os"
	"runtime"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// Memory is a file's, which the kernel keeps when the process dies.
type Memory struct{ b []byte }

// Map returns the memory of a file as long as it is now; nil where the system has none.
func Map(f *os.File) *Memory {
	is, err := f.Stat()
	if err != nil {
		return nil
	}
	//#nosec G115 -- a descriptor
	b, err := unix.Mmap(int(f.Fd()), 0, int(is.Size()), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil
	}
	m := &Memory{b}
	runtime.AddCleanup(m, func(b []byte) { _ = unix.Munmap(b) }, b) // nobody can write any more
	return m
}

// Write writes without a call of the system. It is false if that cannot be: there is no
// memory, or no room on the disk for what was a hole, or is shared with a snapshot of it.
func (m *Memory) Write(b []byte, at int64) (ok bool) {
	if m == nil || at+int64(len(b)) > int64(len(m.b)) {
		return false
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { ok = recover() == nil }()
	copy(m.b[at:], b)
	runtime.KeepAlive(m)
	return true
}
