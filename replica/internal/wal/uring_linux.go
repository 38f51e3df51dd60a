package wal

import (
	"errors"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// uring is an io_uring(7) with room for one write. Go's network poller waits for the completion. In contrast, a
// blocking pwrite makes the scheduler hand its CPU to another thread and back for every batch.
//
// Linux AIO is no alternative, because it delays closing the connections of a killed process.
type uring struct {
	file   *os.File
	poll   syscall.RawConn
	layout uringParams
	rings  []byte // shared with the kernel: the counters of both queues, and the completions
	entry  []byte // shared with the kernel: the only submission entry
	// abandoned means that write has returned without the completion, so the write may still be in flight.
	abandoned bool
}

// These types and constants mirror linux/io_uring.h.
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
	featNativeWorkers = 1 << 9 // implies Linux 5.12, which has every feature used here
)

// errNotSubmitted means that the ring is unusable and that no write is in flight.
var errNotSubmitted = errors.New("io_uring did not accept the write")

// newUring returns nil if the kernel lacks or forbids io_uring.
func newUring() *uring {
	if mode, _ := unix.PrctlRetInt(unix.PR_GET_SECCOMP, 0, 0, 0, 0); mode > 0 {
		return nil // A seccomp filter may kill the process for calling io_uring_setup.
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
	// No write is in flight, so these errors cannot lose data.
	_ = unix.Munmap(u.rings)
	_ = unix.Munmap(u.entry)
	_ = u.file.Close()
}

// shared returns a value in memory that is shared with the kernel.
func shared[T any](memory []byte, offset uint32) *T {
	return (*T)(unsafe.Pointer(&memory[offset])) //#nosec G103 -- the kernel supplies the offset
}

// write works like pwrite(2). The memory of b must be on the heap, because a stack can move.
func (u *uring) write(fd uintptr, b []byte, offset int64) (int, error) {
	//#nosec G103 G115 -- a descriptor, an offset and a length
	*shared[submission](u.entry, 0) = submission{
		opcode: opWrite, fd: int32(fd), offset: uint64(offset),
		addr: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))), length: uint32(len(b)),
	}
	shared[atomic.Uint32](u.rings, u.layout.sqTail).Add(1)
	head := shared[atomic.Uint32](u.rings, u.layout.cqHead)
	tail := shared[atomic.Uint32](u.rings, u.layout.cqTail)
	submitted := false
	err := u.poll.Read(func(ring uintptr) bool {
		if !submitted { // Submitting does not block, so a raw system call is safe.
			n, _, _ := syscall.RawSyscall6(unix.SYS_IO_URING_ENTER, ring, 1, 0, 0, 0, 0)
			submitted = n == 1
		}
		return !submitted || head.Load() != tail.Load()
	})
	runtime.KeepAlive(b)
	if !submitted {
		return 0, errNotSubmitted
	}
	if err != nil {
		u.abandoned = true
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
