package disk

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"unsafe"
)

// Sync leaves the file's times out, which would be a second write to the disk.
func (f *file) Sync() error {
	for {
		err := syscall.Fdatasync(int(f.Fd()))
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

func syncFolder(f *os.File) error { return f.Sync() }

// direct is a file whose writes are on disk when they return, past the kernel's page cache.
type direct struct {
	file *os.File
	ring *uring // nil: a thread waits for each write
	from []byte // what is written: at an address that disks read from
}

// openDirect opens a file once more.
func openDirect(f *os.File) (storer, error) {
	const how = syscall.O_RDWR | syscall.O_DIRECT | syscall.O_DSYNC | syscall.O_CLOEXEC
	fd, err := syscall.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), how, 0)
	if err != nil {
		return nil, err
	}
	d := &direct{file: os.NewFile(uintptr(fd), f.Name())} //#nosec G115 -- a descriptor
	// A queued write can outlive a killed process, and must not land on what the next one has
	// written. It keeps the file open, and with that this lock.
	for err = syscall.EINTR; errors.Is(err, syscall.EINTR); {
		err = syscall.Flock(fd, syscall.LOCK_EX)
	}
	if err == nil {
		d.ring = newUring()
	}
	return d, nil
}

// aligned is what disks want the memory aligned to that they read from.
const aligned = 4096

// align returns the same bytes at such an address.
func (d *direct) align(b []byte) []byte {
	if len(b) > len(d.from) {
		all := make([]byte, 2*len(b)+aligned)
		skip := -int(uintptr(unsafe.Pointer(&all[0]))) & (aligned - 1) //#nosec G103 G115 -- where memory begins
		d.from = all[skip : len(all)-aligned+skip]
	}
	return d.from[:copy(d.from, b)]
}

func (d *direct) Store(b []byte, at int64) error {
	b = d.align(b)
	if d.ring != nil {
		switch n, err := d.ring.write(d.file.Fd(), b, at); err {
		case nil, syscall.EAGAIN, syscall.EINTR, syscall.ECANCELED: // none is the disk's verdict
			if n == len(b) {
				return nil
			}
		case errNotQueued, syscall.EOPNOTSUPP:
			d.ring.close()
			d.ring = nil
		default:
			return &os.PathError{Op: "write", Path: d.file.Name(), Err: err}
		}
	}
	_, err := d.file.WriteAt(b, at)
	return err
}

func (d *direct) Close() error {
	if d.ring != nil {
		d.ring.close()
		d.ring = nil
	}
	return d.file.Close()
}
