package storage

// These tests call the guards directly, on a file that pebble does not use.

import (
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

const stubPath = "db/stub"

// openStubFile opens a store, and creates stubPath through the guarded file system of that store.
func openStubFile(t *testing.T, disk *disk) (*DB, vfs.File) {
	t.Helper()
	db := open(t, disk.config())
	file, err := db.options.FS.Create(stubPath, vfs.WriteCategoryUnspecified)
	check(t, err)
	return db, file
}

func writeByte(file vfs.File) error {
	_, err := file.Write([]byte{1})
	return err
}

func wantStubSize(t *testing.T, disk *disk, want int64) {
	t.Helper()
	info, err := disk.mem.Stat(stubPath)
	check(t, err)
	if info.Size() != want {
		t.Errorf("the file has %d bytes, want %d", info.Size(), want)
	}
}

func TestGuardFS_WaitsForSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := newDisk(unlimited)
		db, file := openStubFile(t, disk)
		var attempts atomic.Int64
		disk.setFault(failWrites(stubPath, syscall.ENOSPC, &attempts))
		written := make(chan error, 1)
		go func() { written <- writeByte(file) }()
		time.Sleep(11 * time.Second)
		if len(written) > 0 || attempts.Load() > 40 || !db.Full() || disk.hasReserve() {
			t.Fatalf("returned = %v, attempts = %d, Full = %v, reserve = %v",
				len(written) > 0, attempts.Load(), db.Full(), disk.hasReserve())
		}

		disk.setFault(nil)
		check(t, <-written)
		check(t, db.Err())
		wantStubSize(t, disk, 1)
	})
}

func TestGuardFS_StopsWaitingOnCloseOrFailure(t *testing.T) {
	for _, want := range []error{ErrClosed, syscall.EIO} {
		bubble.Test(t, func(t *testing.T) {
			disk := newDisk(unlimited)
			db, file := openStubFile(t, disk)
			disk.setFault(failWrites(stubPath, syscall.ENOSPC, new(atomic.Int64)))
			written := make(chan error, 1)
			go func() { written <- writeByte(file) }()
			synctest.Wait()
			if errors.Is(want, ErrClosed) {
				check(t, db.Close())
			} else {
				disk.setFault(failWrites(stubPath, want, new(atomic.Int64)))
			}
			select {
			case err := <-written:
				check(t, err)
			case <-time.After(busyInterval):
				t.Fatal("the write still waits")
			}
			wantError(t, set(db, key(1, 1), nil), want)
		})
	}
}

func TestGuardFS_ErrorFailsStoreAndFreezesDirectory(t *testing.T) {
	for name, operation := range map[string]func(vfs.FS, vfs.File) error{
		"write":  func(_ vfs.FS, file vfs.File) error { return writeByte(file) },
		"sync":   func(_ vfs.FS, file vfs.File) error { return file.SyncData() },
		"rename": func(fs vfs.FS, _ vfs.File) error { return fs.Rename(stubPath, "db/other") },
		"create": func(fs vfs.FS, _ vfs.File) error {
			_, err := fs.Create(stubPath, vfs.WriteCategoryUnspecified)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				disk := newDisk(unlimited)
				db, file := openStubFile(t, disk)
				check(t, writeByte(file))
				disk.setFault(func(op errorfs.Op) error {
					if op.Path == stubPath {
						return os.ErrInvalid
					}
					return nil
				})
				check(t, operation(db.options.FS, file))
				wantError(t, db.Err(), os.ErrInvalid)

				disk.setFault(nil)
				check(t, operation(db.options.FS, file))
				check(t, db.options.FS.Remove(stubPath))
				wantStubSize(t, disk, 1)
			})
		})
	}
}

func TestLogger_FatalMessageFailsStore(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := open(t, newDisk(unlimited).config())
		logger, ok := db.options.Logger.(pebbleLogger)
		if !ok {
			t.Fatalf("the logger is a %T, want a pebbleLogger", db.options.Logger)
		}
		logger.Fatalf("stub message")
		if db.Err() == nil {
			t.Error("the store has not failed")
		}
	})
}
