package wal

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAppend_FallsBackToSlowerWritePaths(t *testing.T) {
	dir := t.TempDir()
	var output strings.Builder
	log, err := Open(dir, 1<<20, slog.New(slog.NewTextHandler(&output, nil)), ignore)
	check(t, err)
	f := log.current.file.(*osFile)
	var want []string
	expectPath := func(path string) {
		output.Reset()
		for range 2 {
			check(t, log.Append([]byte(path)))
			want = append(want, path)
		}
		if got := output.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "write_path="+path) {
			t.Errorf("logged %q, want one message with write_path=%s", got, path)
		}
	}
	if f.direct != nil {
		flags, err := unix.FcntlInt(f.direct.Fd(), unix.F_GETFL, 0)
		if err != nil || flags&unix.O_DSYNC == 0 {
			t.Errorf("the file has the flags %#x, %v; want O_DSYNC", flags, err)
		}
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			t.Errorf("a second lock returned %v, want EWOULDBLOCK", err)
		}
		expectPath("direct")
		check(t, f.closeDirect())
	}
	expectPath("buffered")
	check(t, log.Close())

	var got []string
	log, err = Open(dir, 1<<20, nil, collect(&got))
	check(t, err)
	check(t, log.Close())
	if !slices.Equal(got, want) {
		t.Errorf("replayed %q, want %q", got, want)
	}
}

func TestAppend_ReportsKernelError(t *testing.T) {
	log, err := Open(t.TempDir(), testSize, nil, ignore)
	check(t, err)
	f := log.current.file.(*osFile)
	if f.direct != nil {
		check(t, f.direct.Close())
	}
	f.direct, err = os.Open(f.Name()) // read-only
	check(t, err)
	if err := log.Append(nil); !errors.Is(err, syscall.EBADF) || !strings.Contains(err.Error(), f.Name()) {
		t.Errorf("got %v, want EBADF for %s", err, f.Name())
	}
	check(t, log.Close())
}

func TestAppend_SurvivesKill(t *testing.T) {
	const dirVariable, size, killAfter = "WAL_TEST_WRITER_DIR", 4 << 20, 50
	if dir := os.Getenv(dirVariable); dir != "" {
		log, err := Open(dir, size, nil, ignore)
		check(t, err)
		for i := 0; log.Remaining() > 0; i++ {
			check(t, log.Append([]byte(strconv.Itoa(i))))
			_, err := os.Stdout.Write([]byte{0})
			check(t, err)
		}
		return
	}
	dir := t.TempDir()
	writer := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestAppend_SurvivesKill$")
	writer.Env = append(os.Environ(), dirVariable+"="+dir)
	acknowledgements, err := writer.StdoutPipe()
	check(t, err)
	check(t, writer.Start())
	_, err = io.ReadFull(acknowledgements, make([]byte, killAfter))
	check(t, err)
	check(t, writer.Process.Kill())
	late, err := io.ReadAll(acknowledgements)
	check(t, err)
	_ = writer.Wait()

	var got []string
	log, err := Open(dir, size, nil, collect(&got))
	check(t, err)
	for i := range killAfter + strings.Count(string(late), "\x00") {
		if i >= len(got) || got[i] != strconv.Itoa(i) {
			t.Fatalf("the acknowledged batch %d is lost", i)
		}
	}
	check(t, log.Rotate(nil))
	check(t, log.Close())
}

// A child process refers to the file between its fork and its exec. A second descriptor has the same effect.
func TestClose_ReleasesTheLockWhileTheFileIsStillReferenced(t *testing.T) {
	log, err := Open(t.TempDir(), testSize, nil, ignore)
	check(t, err)
	f := log.current.file.(*osFile)
	if f.direct == nil {
		check(t, log.Close())
		t.Skip("the file system has no direct I/O, so the log takes no lock")
	}
	reference, err := syscall.Dup(int(f.direct.Fd()))
	check(t, err)
	defer syscall.Close(reference)
	check(t, log.Close())

	reopened, err := os.Open(f.Name())
	check(t, err)
	defer reopened.Close()
	if err := syscall.Flock(int(reopened.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		t.Errorf("locking the closed log returned %v", err)
	}
}
