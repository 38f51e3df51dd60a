package disk

import (
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// uring is an io_uring(7) with room for one write, whose end Go's poller waits for. A thread that
// waits in pwrite has its processor handed to another thread and back, for each batch of the log.
//
// Not io_setup(2): the connections of a killed process that has such a queue end 30 ms later.
type uring struct {
	file   *os.File
	poll   syscall.RawConn
	layout uringParams
	rings  []byte // shared with the kernel: the counters of both queues, and the completions
	entry  []byte // likewise: the one submission
}

// What follows is from linux/io_uring.h.
type (
	uringParams struct {
		sqEntries, cqEntries uint32
		_                    [3]uint32
		features             uint32
		_                    [4]uint32
		sqHead, sqTail       uint32
		_                    [4]uint32
		sqArray              uint32
		_                    [3]uint32
		cqHead, cqTail       uint32
		_                    [3]uint32
		cqes                 uint32
		_                    [4]uint32
	}
	submission struct {
		opcode       uint8
		_            [3]uint8
		fd           int32
		offset, addr uint64
		length       uint32
		_            [9]uint32
	}
	completion struct {
		_      uint64
		result int32
		_      uint32
	}
)

const (
	opWrite           = 23
	offsetSubmissions = 0x10000000
	featNativeWorkers = 1 << 9 // Linux 5.12, which has all that is used here
)

// errNotQueued means that the ring is of no use, and that no write is under way.
var errNotQueued = errors.New("io_uring takes no write")

// newUring returns nil where the kernel has none, or allows none.
func newUring() *uring {
	if mode, _ := unix.PrctlRetInt(unix.PR_GET_SECCOMP, 0, 0, 0, 0); mode > 0 {
		return nil // a filter may end the process for asking
	}
	u := new(uring)
	//#nosec G103 -- ABI
	r, _, errno := syscall.Syscall(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&u.layout)), 0)
	if errno != 0 {
		return nil
	}
	const access = unix.PROT_READ | unix.PROT_WRITE
	var errs [4]error
	fd := int(r) //#nosec G115 -- a descriptor
	u.rings, errs[0] = unix.Mmap(fd, 0, int(u.layout.sqArray+4*u.layout.sqEntries), access, unix.MAP_SHARED)
	u.entry, errs[1] = unix.Mmap(fd, offsetSubmissions, int(unsafe.Sizeof(submission{})), access, unix.MAP_SHARED)
	errs[2] = unix.SetNonblock(fd, true)
	u.file = os.NewFile(r, "io_uring")
	u.poll, errs[3] = u.file.SyscallConn()
	if errors.Join(errs[:]...) != nil || u.layout.features&featNativeWorkers == 0 {
		u.close()
		return nil
	}
	return u
}

func (u *uring) close() {
	_, _, _ = unix.Munmap(u.rings), unix.Munmap(u.entry), u.file.Close() // they hold no data
}

// shared returns a value in memory that is shared with the kernel.
func shared[T any](memory []byte, at uint32) *T {
	return (*T)(unsafe.Pointer(&memory[at])) //#nosec G103 -- the kernel has said where
}

// write is pwrite(2). B must be on the heap, and be kept until it returns.
func (u *uring) write(fd uintptr, b []byte, at int64) (int, error) {
	//#nosec G103 G115 -- a descriptor, and sizes of files
	*shared[submission](u.entry, 0) = submission{
		opcode: opWrite, fd: int32(fd), offset: uint64(at),
		addr: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))), length: uint32(len(b)),
	}
	shared[atomic.Uint32](u.rings, u.layout.sqTail).Add(1)
	head, tail := shared[atomic.Uint32](u.rings, u.layout.cqHead), shared[atomic.Uint32](u.rings, u.layout.cqTail)
	queued := false
	err := u.poll.Read(func(ring uintptr) bool {
		if !queued { // it does not block: see package quick
			n, _, _ := syscall.RawSyscall6(unix.SYS_IO_URING_ENTER, ring, 1, 0, 0, 0, 0)
			queued = n == 1
		}
		return !queued || head.Load() != tail.Load()
	})
	if !queued {
		return 0, errNotQueued
	}
	if err != nil {
		return 0, err
	}
	defer head.Add(1)
	slot := head.Load() % u.layout.cqEntries
	result := shared[completion](u.rings, u.layout.cqes+slot*uint32(unsafe.Sizeof(completion{}))).result
	if result < 0 {
		return 0, syscall.Errno(-result)
	}
	return int(result), nil
}
