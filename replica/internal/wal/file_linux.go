package wal

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/switches"
)

const (
	lockTimeout  = 10 * time.Second
	lockInterval = 5 * time.Millisecond
)

// osFile writes through the fastest path that works: direct I/O through io_uring, direct I/O through pwrite,
// or the page cache.
type osFile struct {
	*os.File
	dir    *osDirectory
	direct *os.File // opened with O_DIRECT and O_DSYNC; nil if the file system refuses that
	ring   *uring   // nil if io_uring is unavailable or switched off
}

// preallocate allocates the first size bytes of a file without writing them.
func preallocate(f *os.File, size int64) error {
	return syscall.Fallocate(int(f.Fd()), 0, 0, size) //#nosec G115 -- a descriptor
}

// prepare selects the write path and waits until no write of an earlier process is in flight.
func (f *osFile) prepare() error {
	direct, err := os.OpenFile(f.Name(), os.O_RDWR|syscall.O_DIRECT|syscall.O_DSYNC, 0)
	if errors.Is(err, syscall.EINVAL) {
		return nil
	}
	if err != nil {
		return err
	}
	f.direct = direct
	if switches.IOUring.On() {
		f.ring = newUring()
	}
	// A write in an io_uring can outlive a killed process. It keeps the file open, and so it holds this lock.
	// The lock is needed even without a ring, because the previous process may have used one.
	for range lockTimeout / lockInterval {
		err := syscall.Flock(int(direct.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) //#nosec G115 -- a descriptor
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			if err != nil {
				f.closeRing() // io_uring is unsafe on a file system without locks.
			}
			return nil
		}
		time.Sleep(lockInterval)
	}
	return fmt.Errorf("%s is in use; stop the other node that uses this directory", f.Name())
}

func (f *osFile) writeDurably(sectors []byte, offset int64) error {
	if f.ring != nil {
		n, err := f.ring.write(f.direct.Fd(), sectors, offset)
		switch {
		case err == nil && n == len(sectors):
			f.dir.logWritePath("io_uring")
			return nil
		case errors.Is(err, errNotSubmitted), errors.Is(err, syscall.EOPNOTSUPP), errors.Is(err, syscall.EINVAL):
			f.closeRing()
		case err == nil, errors.Is(err, syscall.EAGAIN), errors.Is(err, syscall.EINTR),
			errors.Is(err, syscall.ECANCELED):
			// The write was short or interrupted, but the disk did not fail. Repeat it with pwrite.
		default:
			return &os.PathError{Op: "write", Path: f.Name(), Err: err}
		}
	}
	if f.direct != nil {
		_, err := f.direct.WriteAt(sectors, offset)
		if err == nil && f.ring == nil {
			f.dir.logWritePath("direct")
		}
		if !errors.Is(err, syscall.EINVAL) {
			return err
		}
		_ = f.closeDirect() // The disk has larger sectors.
	}
	if _, err := f.WriteAt(sectors, offset); err != nil {
		return err
	}
	f.dir.logWritePath("buffered")
	for {
		err := syscall.Fdatasync(int(f.Fd())) //#nosec G115 -- a descriptor
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

func (f *osFile) closeRing() {
	if f.ring != nil {
		f.ring.close()
		f.ring = nil
	}
}

func (f *osFile) closeDirect() error {
	mayBeWriting := f.ring != nil && f.ring.abandoned
	f.closeRing()
	if f.direct == nil {
		return nil
	}
	// Closing alone may release the lock late, because an io_uring keeps the file for a moment after a write has
	// completed. A node that restarts in virtual time would exceed lockTimeout in that moment.
	if !mayBeWriting {
		_ = syscall.Flock(int(f.direct.Fd()), syscall.LOCK_UN) //#nosec G115 -- a descriptor
	}
	err := f.direct.Close()
	f.direct = nil
	return err
}

func (f *osFile) Close() error {
	return errors.Join(f.closeDirect(), f.File.Close())
}
