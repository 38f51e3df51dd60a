package salvage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	allKeys = "abcdefghijkl"
	// valueBytes gives each key a block of its own.
	valueBytes       = 5000
	backlogSublevels = 8
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// span returns the span between two letters, such as "ac" for [a, c).
func span(bounds string) kv.Span { return kv.Span{Start: []byte(bounds[:1]), End: []byte(bounds[1:])} }

// plainStore is the smallest host: pebble without background work, for one writer. Each of its values repeats one
// byte, which is the key itself until a test overwrites it.
type plainStore struct {
	t       *testing.T
	db      *pebble.DB
	mem     vfs.FS
	dir     *sstables.Dir
	tracker *Tracker
	exciser *Exciser
	// oldest is the sstable with the first version of all keys. offsets has the position of each value in it.
	oldest  sstables.Info
	offsets map[byte]int64
	// beforeIngest runs at the start of Ingest, unless it is nil.
	beforeIngest func()

	unreadable, full         atomic.Bool // unreadable makes each read of oldest return an I/O error
	sublevels, l0Compactions atomic.Int64
	files                    atomic.Int64
	failure                  atomic.Pointer[error]
	lock                     sync.Mutex
}

func newPlainStore(t *testing.T) *plainStore {
	s := &plainStore{t: t, mem: vfs.NewMem(), offsets: make(map[byte]int64)}
	fs := errorfs.Wrap(s.mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if s.unreadable.Load() && op.Kind == errorfs.OpFileReadAt && op.Path == s.oldest.Path {
			return &sstables.ReadError{Path: op.Path, Err: syscall.EIO}
		}
		return nil
	}))
	options := &pebble.Options{
		FS: fs, FormatMajorVersion: pebble.FormatTableFormatV6, DisableWAL: true, CacheSize: 1,
		DisableAutomaticCompactions: true, DisableTableStats: true,
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	}
	options.Levels[0].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
	options.EnsureDefaults()
	var err error
	s.db, err = pebble.Open("db", options)
	check(t, err)
	t.Cleanup(func() { check(t, s.db.Close()) })
	levels := func() ([][]pebble.SSTableInfo, error) { return s.db.SSTables() }
	s.dir = &sstables.Dir{Path: "db", Options: options, Levels: levels}
	check(t, s.restart())

	for _, key := range []byte(allKeys) {
		s.set(key, key)
	}
	check(t, s.db.Flush())
	infos, err := s.dir.List(sstables.All)
	check(t, err)
	s.oldest = infos[0]
	content := s.readFile(s.oldest.Path)
	for _, key := range []byte(allKeys) {
		s.offsets[key] = int64(bytes.Index(content, bytes.Repeat([]byte{key}, valueBytes)))
	}
	return s
}

// restart replaces the components, so that they know only what is on disk.
func (s *plainStore) restart() error {
	names, err := s.mem.List("db")
	check(s.t, err)
	s.tracker, err = NewTracker(s.dir, names, s, slog.New(slog.DiscardHandler))
	if err == nil {
		s.exciser = NewExciser(s.tracker, s, 1<<20)
	}
	return err
}

func (s *plainStore) set(key, value byte) {
	check(s.t, s.db.Set([]byte{key}, bytes.Repeat([]byte{value}, valueBytes), pebble.NoSync))
}

func (s *plainStore) readFile(path string) []byte {
	file, err := s.mem.Open(path)
	check(s.t, err)
	content, err := io.ReadAll(file)
	check(s.t, errors.Join(err, file.Close()))
	return content
}

func (s *plainStore) flipBit(path string, offset int64) {
	file, err := s.mem.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	check(s.t, err)
	_, err = file.WriteAt([]byte{s.readFile(path)[offset] ^ 1}, offset)
	check(s.t, errors.Join(err, file.Close()))
}

// damage gives the first version of a key a wrong checksum, and lets the tracker find that.
func (s *plainStore) damage(key byte) {
	s.flipBit(s.oldest.Path, s.offsets[key])
	check(s.t, s.tracker.inspect(s.oldest.Path))
}

// describe returns one character for each key: its value, "-" if it is absent, or "?" if it is damaged. The damaged
// spans follow, with the first byte of each bound.
func (s *plainStore) describe() string {
	var text strings.Builder
	for _, key := range []byte(allKeys) {
		value, found, err := plainSnapshot{s.db}.Get([]byte{key})
		switch {
		case found:
			text.WriteByte(value[0])
		case err != nil || s.tracker.Current().CheckKey([]byte{key}) != nil:
			text.WriteByte('?')
		default:
			text.WriteByte('-')
		}
	}
	damage := s.tracker.Current()
	for _, d := range damage.defects {
		fmt.Fprintf(&text, " defect %s%s", d.Span.Start, d.Span.End[:1])
	}
	for _, h := range damage.holes {
		fmt.Fprintf(&text, " hole %s%s", h.Start, h.End[:1])
	}
	return text.String()
}

func (s *plainStore) want(description string) {
	s.t.Helper()
	if got := s.describe(); got != description {
		s.t.Fatalf("the store has %q, want %q", got, description)
	}
}

func (s *plainStore) StopError() error {
	if cause := s.failure.Load(); cause != nil {
		return *cause
	}
	return nil
}

func (s *plainStore) Fail(cause error) error {
	s.failure.CompareAndSwap(nil, &cause)
	return s.StopError()
}

func (s *plainStore) WriteError(cause error) error { return s.Fail(cause) }

func (s *plainStore) Lock(context.Context) (func(), error) {
	s.lock.Lock()
	return s.lock.Unlock, nil
}

func (s *plainStore) PauseCompactions(context.Context) (func(), error) { return func() {}, nil }

func (s *plainStore) Fence(_ context.Context, _ kv.Span, run func() error) error {
	if err := s.db.Flush(); err != nil {
		return err
	}
	return run()
}

func (s *plainStore) Ingest(span kv.Span, paths []string) error {
	if s.beforeIngest != nil {
		s.beforeIngest()
	}
	if err := s.StopError(); err != nil {
		return err
	}
	_, err := s.db.IngestAndExcise(context.Background(), paths, nil, nil, pebble.KeyRange(span))
	return err
}

func (s *plainStore) NewIterator(span kv.Span) (Iterator, *Damage, error) {
	iter, err := s.db.NewIter(&pebble.IterOptions{LowerBound: span.Start, UpperBound: span.End})
	return plainIterator{iter}, s.tracker.Current(), err
}

func (s *plainStore) NewSnapshot() Snapshot { return plainSnapshot{s.db.NewSnapshot()} }

func (s *plainStore) NewFile(kv.Span) File {
	path := fmt.Sprintf("input-%d", s.files.Add(1))
	file, err := s.mem.Create(path, vfs.WriteCategoryUnspecified)
	check(s.t, err)
	options := s.dir.Options.MakeWriterOptions(0, s.db.TableFormat())
	return plainFile{sstable.NewWriter(objstorageprovider.NewFileWritable(file), options), path}
}

func (s *plainStore) Backlog() (int, bool) { return int(s.sublevels.Load()), s.full.Load() }

func (s *plainStore) CompactL0() error {
	s.l0Compactions.Add(1)
	s.sublevels.Store(0)
	return nil
}

func (s *plainStore) Rewrite(kv.Span, func(sstables.Info) bool) error { return errors.ErrUnsupported }

type plainIterator struct{ *pebble.Iterator }

func (it plainIterator) Scan(span kv.Span, visit Visitor) error {
	if span.IsEmpty() {
		return nil
	}
	it.SetBounds(span.Start, span.End)
	for valid := it.First(); valid; valid = it.Next() {
		if err := visit(it.Key(), it.Value()); err != nil {
			return err
		}
	}
	return it.Error()
}

type plainSnapshot struct{ pebble.Reader }

func (s plainSnapshot) Get(key []byte) ([]byte, bool, error) {
	value, closer, err := s.Reader.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	return bytes.Clone(value), true, closer.Close()
}

type plainFile struct {
	writer *sstable.Writer
	path   string
}

func (f plainFile) Add(key, value []byte) error { return f.writer.Set(key, value) }
func (f plainFile) Finish() ([]string, error)   { return []string{f.path}, f.writer.Close() }
func (f plainFile) Discard()                    {}
