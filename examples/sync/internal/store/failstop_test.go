package store

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// diskFailureEnv names the entry of diskOperations that a child process runs.
const diskFailureEnv = "STORE_TEST_LOST_DISK"

// diskOperations run after the disk has started to fail all writes.
var diskOperations = map[string]func(log, dir vfs.File, l *failStopFS, s *Store) error{
	"write": func(log, _ vfs.File, _ *failStopFS, _ *Store) error {
		_, err := log.Write([]byte("x"))
		return err
	},
	"sync data":      func(log, _ vfs.File, _ *failStopFS, _ *Store) error { return log.SyncData() },
	"sync":           func(log, _ vfs.File, _ *failStopFS, _ *Store) error { return log.Sync() },
	"sync directory": func(_, dir vfs.File, _ *failStopFS, _ *Store) error { return dir.Sync() },
	"create log": func(_, _ vfs.File, l *failStopFS, _ *Store) error {
		_, err := l.Create("2.log", vfs.WriteCategoryUnspecified)
		return err
	},
	"recycle log": func(_, _ vfs.File, l *failStopFS, _ *Store) error {
		_, err := l.ReuseForWrite("1.log", "2.log", vfs.WriteCategoryUnspecified)
		return err
	},
	"sync store": func(_, _ vfs.File, _ *failStopFS, s *Store) error { return s.Sync() },
}

func TestFailStopFS_ExitsOnDiskFailure(t *testing.T) {
	if name := os.Getenv(diskFailureEnv); name != "" {
		if err := runOnFailedDisk(diskOperations[name]); err != nil {
			fmt.Println("the process survived; the operation returned", err)
		}
		os.Exit(0)
	}
	t.Parallel()
	for name := range diskOperations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFailStopFS_ExitsOnDiskFailure$")
			cmd.Env = append(os.Environ(), diskFailureEnv+"="+name)
			var output bytes.Buffer
			cmd.Stdout, cmd.Stderr = &output, &output
			err := cmd.Run()
			text := output.String()
			if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(text, "disk failure, exiting") ||
				strings.Contains(text, "goroutine") {
				t.Errorf("got %v, want exit code 1 with a disk failure message and no stack trace:\n%s", err, text)
			}
		})
	}
}

func runOnFailedDisk(use func(log, dir vfs.File, l *failStopFS, s *Store) error) error {
	var lost atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if lost.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return errorfs.ErrInjected
		}
		return nil
	}))
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	o := pebbleOptions(logger)
	o.FS = fs
	db, err := openPebble("data", o, logger)
	if err != nil {
		return err
	}
	l := o.FS.(*failStopFS)
	log, err := l.Create("1.log", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	dir, err := l.OpenDir("")
	if err != nil {
		return err
	}
	lost.Store(true)
	return use(log, dir, l, &Store{db: db})
}
