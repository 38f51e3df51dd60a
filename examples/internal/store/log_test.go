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

// lostDisk names the way in which a process of its own finds the disk lost.
const lostDisk = "STORE_TEST_LOST_DISK"

// lostDisks use a log, or a store, once nothing can be written to its disk any more.
var lostDisks = map[string]func(log, dir vfs.File, l *logs, s *Store) error{
	"a write": func(log, _ vfs.File, _ *logs, _ *Store) error {
		_, err := log.Write([]byte("x"))
		return err
	},
	"a sync of data":      func(log, _ vfs.File, _ *logs, _ *Store) error { return log.SyncData() },
	"a sync":              func(log, _ vfs.File, _ *logs, _ *Store) error { return log.Sync() },
	"a sync of its place": func(_, dir vfs.File, _ *logs, _ *Store) error { return dir.Sync() },
	"a new log": func(_, _ vfs.File, l *logs, _ *Store) error {
		_, err := l.Create("2.log", vfs.WriteCategoryUnspecified)
		return err
	},
	"an old log for a new one": func(_, _ vfs.File, l *logs, _ *Store) error {
		_, err := l.ReuseForWrite("1.log", "2.log", vfs.WriteCategoryUnspecified)
		return err
	},
	"a store that waits for its disk": func(_, _ vfs.File, _ *logs, s *Store) error { return s.Sync() },
}

func TestALostDiskEndsTheProcess(t *testing.T) {
	if way := os.Getenv(lostDisk); way != "" {
		if err := loseDisk(lostDisks[way]); err != nil {
			fmt.Println("the process goes on, with the error", err)
		}
		os.Exit(0)
	}
	t.Parallel()
	for way := range lostDisks {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestALostDiskEndsTheProcess$")
			cmd.Env = append(os.Environ(), lostDisk+"="+way)
			var told bytes.Buffer
			cmd.Stdout, cmd.Stderr = &told, &told
			err := cmd.Run()
			if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(told.String(),
				"the disk failed, this process ends") || strings.Contains(told.String(), "goroutine") {
				t.Errorf("it ended by %v and told:\n%s", err, told.String())
			}
		})
	}
}

func loseDisk(use func(log, dir vfs.File, l *logs, s *Store) error) error {
	var lost atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if lost.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return errorfs.ErrInjected
		}
		return nil
	}))
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	o := settings(logger)
	o.FS = fs
	db, err := open("data", o, logger)
	if err != nil {
		return err
	}
	l := o.FS.(*logs)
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
