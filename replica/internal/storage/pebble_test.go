package storage

// These tests confirm the behaviour of pebble that this package works around.

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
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

// holdFlushes returns a file system that creates no sstable until release is closed.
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
