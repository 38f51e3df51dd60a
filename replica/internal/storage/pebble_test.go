package storage

// These tests confirm the behaviour of pebble that this package works around.

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var spanA = pebble.KeyRange{Start: []byte("a"), End: []byte("b")}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any)  {}
func (quietLogger) Errorf(string, ...any) {}

func plainOptions(fs vfs.FS) *pebble.Options {
	options := &pebble.Options{
		FS:                 fs,
		DisableWAL:         true,
		FormatMajorVersion: pebble.FormatTableFormatV6,
		Logger:             quietLogger{pebble.DefaultLogger},
	}
	options.EnsureDefaults()
	return options
}

func openPlain(t *testing.T, options *pebble.Options) *pebble.DB {
	t.Helper()
	db, err := pebble.Open("db", options)
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	return db
}

func has(t *testing.T, reader pebble.Reader, key string) bool {
	t.Helper()
	_, closer, err := reader.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return false
	}
	check(t, err)
	check(t, closer.Close())
	return true
}

// holdFlushes returns a file system that creates no table until release is closed.
func holdFlushes(fs vfs.FS, release <-chan struct{}) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			<-release
		}
		return nil
	}))
}

func TestPebble_IngestReturnsBeforeItIsDurable(t *testing.T) {
	mem, release := vfs.NewCrashableMem(), make(chan struct{})
	defer close(release)
	options := plainOptions(holdFlushes(mem, release))
	db := openPlain(t, options)
	check(t, db.Set([]byte("a1"), nil, pebble.NoSync))
	file, err := mem.Create("input", vfs.WriteCategoryUnspecified)
	check(t, err)
	writable := objstorageprovider.NewFileWritable(file)
	writer := sstable.NewWriter(writable, options.MakeWriterOptions(0, db.TableFormat()))
	check(t, errors.Join(writer.Set([]byte("a2"), nil), writer.Close()))
	_, err = db.IngestAndExcise(t.Context(), []string{"input"}, nil, nil, spanA)
	check(t, err)
	if !has(t, db, "a2") || has(t, openPlain(t, plainOptions(mem.CrashClone(vfs.CrashCloneCfg{}))), "a2") {
		t.Error("the ingest is invisible or durable")
	}
}

func TestPebble_ExciseNeedsNewerFormatThanDefault(t *testing.T) {
	options := plainOptions(vfs.NewMem())
	options.FormatMajorVersion = pebble.FormatDefault
	if openPlain(t, options).Excise(t.Context(), spanA) == nil {
		t.Error("Excise succeeded")
	}
}

func TestPebble_ExciseChangesSnapshots(t *testing.T) {
	db := openPlain(t, plainOptions(vfs.NewMem()))
	check(t, errors.Join(db.Set([]byte("a1"), nil, pebble.NoSync), db.Flush()))
	snapshot := db.NewSnapshot()
	check(t, db.Excise(t.Context(), spanA))
	if has(t, snapshot, "a1") {
		t.Error("the snapshot kept the key")
	}
	check(t, snapshot.Close())
}

func TestPebble_RetriesFlushWithoutBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var attempts atomic.Int64
		db := openPlain(t, plainOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpCreate || !strings.HasSuffix(op.Path, ".sst") || attempts.Load() == 100 {
				return nil
			}
			attempts.Add(1)
			return syscall.ENOSPC
		}))))
		check(t, db.Set([]byte("a"), nil, pebble.NoSync))
		_, err := db.AsyncFlush()
		check(t, err)
		synctest.Wait() // no time passes
		if attempts.Load() != 100 {
			t.Errorf("pebble made %d attempts, want 100", attempts.Load())
		}
	})
}

func TestPebble_BlocksStalledWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		db := openPlain(t, plainOptions(holdFlushes(vfs.NewMem(), release)))
		var writer sync.WaitGroup
		var finished atomic.Bool
		writer.Go(func() {
			for n := range 20 {
				if err := db.Set(key(1, n), make([]byte, mib), pebble.NoSync); err != nil {
					t.Error(err)
				}
			}
			finished.Store(true)
		})
		synctest.Wait()
		if finished.Load() {
			t.Error("the writes did not block")
		}
		close(release)
		writer.Wait()
	})
}

func TestPebble_OpenWritesFiles(t *testing.T) {
	disk := newDisk(unlimited)
	db, err := pebble.Open("db", plainOptions(disk))
	check(t, err)
	check(t, db.Close())
	var writes atomic.Int64
	disk.setFault(failWrites("", nil, &writes))
	openPlain(t, plainOptions(disk))
	if writes.Load() == 0 {
		t.Error("Open wrote nothing")
	}
}

func TestPebble_DefaultLoggerExits(t *testing.T) {
	const variable = "STORAGE_TEST_FATAL"
	if os.Getenv(variable) != "" {
		pebble.DefaultLogger.Fatalf("fatal message")
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"=1")
	output, err := child.CombinedOutput()
	if err == nil || !strings.Contains(string(output), "fatal message") {
		t.Errorf("the process did not exit with the message: %v, %s", err, output)
	}
}
