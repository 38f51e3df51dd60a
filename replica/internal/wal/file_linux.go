package wal

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

const (
	lockTimeout  = 10 * time.Second
	lockInterval = 5 * time.Millisecond
)

// osFile writes with direct I/O if that works, and otherwise through the page cache.
type osFile struct {
	*os.File
	dir    *osDirectory
	direct *os.File // opened with O_DIRECT and O_DSYNC; nil if the file system refuses that
}

// preallocate allocates the first size bytes of a file without writing them.
func preallocate(f *os.File, size int64) error {
	return syscall.Fallocate(int(f.Fd()), 0, 0, size) //#nosec G115 -- a descriptor
}

// prepare selects the write path, and waits until no other process has the log open for direct writes.
func (f *osFile) prepare() error {
	direct, err := os.OpenFile(f.Name(), os.O_RDWR|syscall.O_DIRECT|syscall.O_DSYNC, 0)
	if errors.Is(err, syscall.EINVAL) {
		return nil
	}
	if err != nil {
		return err
	}
	f.direct = direct
	for range lockTimeout / lockInterval {
		err := syscall.Flock(int(direct.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) //#nosec G115 -- a descriptor
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return nil // Any other error means that the file system has no locks.
		}
		time.Sleep(lockInterval)
	}
	return fmt.Errorf("%s is in use; stop the other node that uses this directory", f.Name())
}

func (f *osFile) writeDurably(sectors []byte, offset int64) error {
	if f.direct != nil {
		_, err := f.direct.WriteAt(sectors, offset)
		if err == nil {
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

func (f *osFile) closeDirect() error {
	if f.direct == nil {
		return nil
	}
	// Closing alone may release the lock late, because a child process shares the file between its fork and its exec.
	// A node that restarts in virtual time would exceed lockTimeout in that moment.
	_ = syscall.Flock(int(f.direct.Fd()), syscall.LOCK_UN) //#nosec G115 -- a descriptor
	err := f.direct.Close()
	f.direct = nil
	return err
}

func (f *osFile) Close() error {
	return errors.Join(f.closeDirect(), f.File.Close())
}
