package fault

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// diskCalls are the system calls that wait for the disk. The table log opens its file with
	// O_DSYNC and never calls fsync, so the list includes pwrite64.
	diskCalls     = "fsync,fdatasync,pwrite64"
	straceTimeout = 5 * time.Second
)

// TableLog lists the files of a node's table log, relative to its data directory.
var TableLog = []string{"replica/wal/segment-0.wal", "replica/wal/segment-1.wal"}

// SlowDisk delays every positioned write and every sync. If files are given, relative to the data
// directory, it affects only those.
func SlowDisk(delay time.Duration, files ...string) Fault {
	return diskFault("slow-disk", fmt.Sprintf("delay_enter=%d", delay.Microseconds()), files)
}

// HungDisk is like SlowDisk, but the calls block until the fault is healed.
func HungDisk(files ...string) Fault {
	f := SlowDisk(10*time.Minute, files...)
	f.Name = "hung-disk"
	return f
}

// DiskError fails the calls that SlowDisk delays, with an error such as "EIO" or "ENOSPC".
func DiskError(errno string, files ...string) Fault {
	return diskFault("disk-error", "error="+errno, files)
}

func diskFault(name, effect string, files []string) Fault {
	return Syscalls(name, []string{diskCalls + ":" + effect}, files...)
}

// Syscalls tampers with system calls. Each rule has the syntax of strace's inject option, such as
// "fdatasync:error=EIO". If files are given, relative to the data directory, only calls on them are
// affected. Healing starts the node again if the fault made it exit.
func Syscalls(name string, rules []string, files ...string) Fault {
	return Fault{Name: name, Tool: "strace", Apply: func(ctx context.Context, t Target) (Heal, error) {
		detach, err := attachStrace(ctx, t.Node, rules, files)
		return func(ctx context.Context) error { return errors.Join(detach(), t.startIfStopped(ctx)) }, err
	}}
}

// attachStrace returns when strace traces every thread of the node, or the node has exited.
func attachStrace(ctx context.Context, n *cluster.Node, rules, files []string) (detach func() error, err error) {
	args := []string{"strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(n.PID())}
	var traced []string
	for _, rule := range rules {
		calls, _, _ := strings.Cut(rule, ":")
		traced = append(traced, calls)
		args = append(args, "-e", "inject="+rule)
	}
	args = append(args, "-e", "trace="+strings.Join(traced, ","))
	for _, file := range files {
		args = append(args, "-P", n.DataPath(file))
	}
	strace := &cluster.Process{Args: args, Log: filepath.Join(n.Dir, "strace.log")}
	if err := strace.Start(); err != nil {
		return nil, err
	}
	detach = func() error {
		if strace.Terminate(syscall.SIGINT, straceTimeout) == nil {
			return nil
		}
		return strace.Kill()
	}
	ctx, cancel := context.WithTimeout(ctx, straceTimeout)
	defer cancel()
	err = cluster.Poll(ctx, "strace to attach", func() error {
		statuses, _ := n.ThreadFiles("status") // empty if the fault has already ended the node
		if strings.Contains(strings.Join(statuses, ""), "TracerPid:\t0\n") {
			return fmt.Errorf("a thread is not traced: %s", strace.Output())
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(err, detach())
	}
	return detach, nil
}

// MountDisk mounts a new ext4 file system on the data directory of a node that has not started.
// It needs root and mkfs.ext4. The caller must unmount it before removing the directory.
func MountDisk(n *cluster.Node, mebibytes int) (unmount func() error, err error) {
	if err := os.MkdirAll(n.DataPath(), 0o700); err != nil {
		return nil, err
	}
	if err := runTool("mkfs.ext4", "-q", "-F", DiskImage(n), strconv.Itoa(mebibytes)+"M"); err != nil {
		return nil, err
	}
	if err := mountImage(n); err != nil {
		return nil, err
	}
	unmount = func() error { return detachFileSystem(n.DataPath()) }
	return unmount, os.Remove(n.DataPath("lost+found"))
}

// DiskImage returns the file that holds the file system of MountDisk.
func DiskImage(n *cluster.Node) string { return filepath.Join(n.Dir, "disk.img") }

func mountImage(n *cluster.Node) error {
	return runTool("mount", "-o", "loop", DiskImage(n), n.DataPath())
}

func runTool(name string, args ...string) error {
	output, err := exec.Command(name, args...).CombinedOutput() //#nosec G204 -- fixed programs
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, output)
	}
	return nil
}

// PowerFailure kills the node, and discards the writes that have not reached the disk that MountDisk
// gave it. Healing starts the node again.
var PowerFailure = Fault{Name: "power-failure", Tool: "mkfs.ext4", Apply: cutPower}

func cutPower(ctx context.Context, t Target) (Heal, error) {
	if err := requireOwnDisk(t.Node); err != nil {
		return nil, err
	}
	// The node must not see the errors of the stopped file system.
	if err := t.Pause(); err != nil {
		return nil, err
	}
	if err := errors.Join(stopFileSystem(t.DataPath()), t.Kill()); err != nil {
		return nil, err
	}
	// The kernel refuses to unmount a file system while any process has one of its files open.
	err := cluster.Poll(ctx, "the disk to be unused", func() error { return unmountFileSystem(t.DataPath()) })
	if err != nil {
		return nil, err
	}
	return t.startIfStopped, mountImage(t.Node)
}

// FullDisk fills the file system that MountDisk gave the node, in one step. Healing frees the space,
// and starts the node again if it has exited.
var FullDisk = Fault{Name: "full-disk", Apply: func(_ context.Context, t Target) (Heal, error) {
	if err := requireOwnDisk(t.Node); err != nil {
		return nil, err
	}
	filler, err := os.Create(t.DataPath("filler"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = filler.Close() }()
	// ext4 keeps the blocks that a failed call has allocated.
	err = allocate(filler, 0, 1<<40)
	if !errors.Is(err, syscall.ENOSPC) {
		return nil, errors.Join(errors.New("the file system did not fill up"), err)
	}
	return func(ctx context.Context) error { return errors.Join(os.Remove(filler.Name()), t.startIfStopped(ctx)) }, nil
}}

// FillingDisk is like FullDisk, but a writer keeps taking all space that becomes free, such as the reserve
// that the node releases.
var FillingDisk = Fault{Name: "filling-disk", Apply: func(_ context.Context, t Target) (Heal, error) {
	if err := requireOwnDisk(t.Node); err != nil {
		return nil, err
	}
	filler, err := os.Create(t.DataPath("filler"))
	if err != nil {
		return nil, err
	}
	if err := fill(filler); err != nil {
		return nil, errors.Join(err, filler.Close())
	}
	filling, stop := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	var fillErr error
	writer.Go(func() {
		for fillErr == nil && cluster.Sleep(filling, time.Millisecond) == nil {
			fillErr = fill(filler)
		}
	})
	return func(ctx context.Context) error {
		stop()
		writer.Wait()
		return errors.Join(fillErr, filler.Close(), os.Remove(filler.Name()), t.startIfStopped(ctx))
	}, nil
}}

// fill extends a file until its file system has no free block.
func fill(file *os.File) error {
	for size := int64(16 << 20); size >= 1<<10; {
		info, err := file.Stat()
		if err != nil {
			return err
		}
		err = allocate(file, info.Size(), size)
		if errors.Is(err, syscall.ENOSPC) {
			size /= 4
		} else if err != nil && !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
	return nil
}

// FlipBits flips count random bits in the largest file that matches the glob pattern.
func FlipBits(pattern string, count int, rng *rand.Rand) error {
	paths, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	var largest string
	var content []byte
	for _, path := range paths {
		candidate, err := os.ReadFile(path) //#nosec G304 -- the caller chooses the file
		if err == nil && len(candidate) > len(content) {
			largest, content = path, candidate
		}
	}
	if len(content) == 0 {
		return fmt.Errorf("no file with content matches %s", pattern)
	}
	for range count {
		content[rng.IntN(len(content))] ^= 1 << rng.IntN(8)
	}
	return os.WriteFile(largest, content, 0o600) //#nosec G703 -- the caller chooses the file
}
