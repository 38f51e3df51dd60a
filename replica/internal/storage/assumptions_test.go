package storage

// Each TestPebbleAssumption checks one thing that this package relies on, and that pebble does not promise.
// Its comment says what would happen to a node if the assumption broke.

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// assumption is a statement about pebble, and the test that checks it.
type assumption struct {
	t         *testing.T
	statement string
}

// require ends the test unless the condition holds. The other arguments describe what was seen instead.
func (a assumption) require(holds bool, format string, args ...any) {
	a.t.Helper()
	if !holds {
		a.t.Fatalf("this version of pebble breaks the assumption that %s: %s",
			a.statement, fmt.Sprintf(format, args...))
	}
}

func (a assumption) requireNoError(err error) {
	a.t.Helper()
	a.require(err == nil, "%v", err)
}

// requireReturns runs a call that would never return if the assumption were wrong. It needs real time, because a
// wait for a mutex stops the clock of a bubble.
func (a assumption) requireReturns(call func()) {
	a.t.Helper()
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		call()
	}()
	select {
	case <-returned:
	case <-time.After(time.Minute):
		a.require(false, "the call blocks")
	}
}

// recordOperations returns a function that returns the operations on the disk since this call.
func recordOperations(disk *disk) func() []errorfs.Op {
	var operations []errorfs.Op
	disk.setFault(func(op errorfs.Op) error {
		operations = append(operations, op)
		return nil
	})
	return func() []errorfs.Op {
		disk.setFault(nil)
		return operations
	}
}

// recordLifetime returns the operations of a store that is created, flushes, compacts, ingests, and opens again.
func recordLifetime(t *testing.T, disk *disk) []errorfs.Op {
	operations := recordOperations(disk)
	s := newRotStore(t, disk.config(), 0)
	s.repair(buckets(1, 2))
	s.reopen()
	s.overwrite(25)
	check(t, s.Close())
	return operations()
}

// writeOverlapping flushes sstables that all have the keys a and z.
func writeOverlapping(t *testing.T, db *pebble.DB, count int) {
	t.Helper()
	for range count {
		check(t, db.Set([]byte("a"), noise(10), pebble.NoSync))
		check(t, db.Set([]byte("z"), noise(10), pebble.NoSync))
		check(t, db.Flush())
	}
}

func compactPlain(t *testing.T, db *pebble.DB) error {
	return db.Compact(t.Context(), []byte("a"), []byte("z"), false)
}

// failReads returns a fault for the reads of all sstables.
func failReads(err error) func(errorfs.Op) error {
	return func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, sstables.Suffix) {
			return err
		}
		return nil
	}
}

// manualOptions returns options with which pebble reads sstables only when the test asks for it.
func manualOptions(fs vfs.FS) *pebble.Options {
	options := plainOptions(fs)
	options.DisableAutomaticCompactions = true
	options.DisableTableStats = true
	options.EventListener = &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}
	return options
}

// If this broke, Start would refuse an intact DataDir, or miss that a file is lost.
func TestPebbleAssumption_FileNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "its files have the names that the store knows"}
		patterns := []string{
			"[0-9]*" + sstables.Suffix, manifestPrefix + "[0-9]*",
			manifestMarkerPrefix + "*." + manifestPrefix + "[0-9]*",
			formatMarkerPrefix + "*", "*.dbtmp", "[0-9]*.log", snapshotPrefix + "*", reserveName,
		}
		disk := newDisk(unlimited)
		unused := slices.Clone(patterns)
		for _, op := range recordLifetime(t, disk) {
			matches := func(pattern string) bool {
				matched, _ := path.Match("db/"+pattern, op.Path) // The patterns are valid.
				return matched
			}
			if op.Kind == errorfs.OpCreate {
				a.require(slices.ContainsFunc(patterns, matches), "it creates %s", op.Path)
				unused = slices.DeleteFunc(unused, matches)
			}
		}
		a.require(len(unused) == 0, "it creates no file like %v", unused)
		a.requireNoError(CheckFiles(disk.config(), true))
	})
}

// If this broke, flushes of a volatile node would fail, and buffered writes could be reordered.
func TestPebbleAssumption_SSTablesAreOnlyAppendedTo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "it writes an sstable from start to end, and neither renames nor reuses it"}
		forbidden := []errorfs.OpKind{errorfs.OpFileWriteAt, errorfs.OpRename, errorfs.OpReuseForWrite}
		for _, op := range recordLifetime(t, newDisk(unlimited)) {
			a.require(!strings.HasSuffix(op.Path, sstables.Suffix) || !slices.Contains(forbidden, op.Kind), "%+v", op)
		}
	})
}

// If this broke, after a power failure, Start could report an intact manifest as damaged.
func TestPebbleAssumption_ManifestIsSyncedBeforeItsMarker(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "it only appends to a manifest, and syncs it before it creates the marker that names it"}
		synced, markers := make(map[uint64]bool), 0
		for _, op := range recordLifetime(t, newDisk(unlimited)) {
			name := path.Base(op.Path)
			switch {
			case strings.HasPrefix(name, manifestMarkerPrefix) && op.Kind == errorfs.OpCreate:
				a.require(synced[manifestNumber(name)], "it creates %s first", name)
				markers++
			case !strings.HasPrefix(name, manifestPrefix):
			case op.Kind == errorfs.OpFileSync:
				synced[manifestNumber(name)] = true
			default:
				a.require(op.Kind != errorfs.OpFileWriteAt && op.Kind != errorfs.OpRename, "%+v", op)
			}
		}
		a.require(markers >= 2, "it has created %d markers in two runs", markers)
	})
}

// If this broke, a node with a full disk could not start.
func TestPebbleAssumption_OpenNeedsNeitherLogsNorOptions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "Open needs no logs and only an empty OPTIONS file, and writes nothing else"}
		disk := newDisk(unlimited)
		for _, op := range recordLifetime(t, disk) {
			a.require(op.Kind != errorfs.OpFileWrite || !strings.HasSuffix(op.Path, ".log"), "it writes to %s", op.Path)
		}
		operations := recordOperations(disk)
		db, err := Open(Config{Dir: "db", FS: disk, ReserveBytes: -1})
		a.requireNoError(err)
		defer db.Close()
		for _, op := range operations() {
			a.require(op.Kind != errorfs.OpFileWrite, "it writes to %s", op.Path)
		}
	})
}

// observedFS reports the category of each new file, and the offsets of the reads through each sequential handle.
type observedFS struct {
	vfs.FS
	mu         sync.Mutex
	categories []vfs.DiskWriteCategory
	sequential []*meteredVFSFile
}

type meteredVFSFile struct {
	vfs.File
	offsets []int64
}

func (f *meteredVFSFile) ReadAt(p []byte, offset int64) (int, error) {
	f.offsets = append(f.offsets, offset)
	return f.File.ReadAt(p, offset)
}

func (fs *observedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if strings.HasSuffix(name, sstables.Suffix) {
		fs.categories = append(fs.categories, category)
	}
	return fs.FS.Create(name, category)
}

func (fs *observedFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	file, err := fs.FS.Open(name, options...)
	if err != nil || !slices.Contains(options, vfs.SequentialReadsOption) {
		return file, err
	}
	metered := &meteredVFSFile{File: file}
	fs.sequential = append(fs.sequential, metered)
	return metered, nil
}

// If this broke, flushes would retry without a pause while the disk is full.
func TestPebbleAssumption_FlushesHaveTheirOwnCategory(t *testing.T) {
	a := assumption{t, fmt.Sprintf("flushes, and only they, create files in the category %q", flushCategory)}
	fs := &observedFS{FS: vfs.NewMem()}
	db := openPlain(t, manualOptions(fs))
	writeOverlapping(t, db, 2)
	check(t, compactPlain(t, db))
	got := fs.categories
	a.require(len(got) == 3 && got[0] == flushCategory && got[1] == flushCategory && got[2] != flushCategory,
		"two flushes and a compaction have used %q", got)
}

// If this broke, scans would share a buffer, and report damage that is not there.
func TestPebbleAssumption_SequentialHandlesAreNotShared(t *testing.T) {
	a := assumption{t, "each iterator opens its own handle for sequential reads"}
	fs := &observedFS{FS: vfs.NewMem()}
	options := manualOptions(fs)
	options.CacheSize = 1 // Both iterators have to read.
	db := openPlain(t, options)
	batch := db.NewBatch()
	for n := range 400 {
		check(t, batch.Set(key(0, n), noise(4000), nil))
	}
	check(t, errors.Join(batch.Commit(pebble.NoSync), db.Flush()))
	first, err := db.NewIter(nil)
	check(t, err)
	second, err := db.NewIter(nil)
	check(t, err)
	for valid := first.First() && second.First(); valid; {
		valid = first.Next() && second.Next()
	}
	check(t, errors.Join(first.Close(), second.Close()))
	a.require(len(fs.sequential) >= 2, "two scans have opened %d", len(fs.sequential))
	for _, file := range fs.sequential {
		distinct := slices.Compact(slices.Sorted(slices.Values(file.offsets)))
		a.require(len(distinct) == len(file.offsets), "both scans have read through one handle")
	}
}

// If this broke, intact blocks would be reported as damaged, from the first read on.
func TestPebbleAssumption_ReadsOneBlockAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "each read of an sstable asks for the footer, or for one block that ends with its CRC-32C"}
		db := open(t, newDisk(unlimited).config())
		for range 2 {
			for n := range 200 {
				check(t, set(db, key(n%2, n), noise(n*n)))
			}
			check(t, db.Flush(t.Context()))
		}
		_, _, err := db.Get(key(0, 100))
		a.requireNoError(err)
		iter, err := db.NewIterator(everything)
		check(t, err)
		for valid := iter.SeekGE(nil); valid; {
			valid = iter.Next()
		}
		a.requireNoError(iter.Close())
		a.requireNoError(db.Install(t.Context(), snapshot(t, db, 1, 10, nil)))
		a.requireNoError(db.compactAll())
		a.requireNoError(db.Verify(t.Context(), everything, nil))
	})
}

// If this broke, the intact keys between two bad blocks of an sstable would count as damaged.
func TestPebbleAssumption_IndexBlocksAreColumnar(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "package colblk decodes the index blocks, so that the store can skip a bad block"}
		s := newRotStore(t, newDisk(unlimited).config(), 0)
		s.flip(s.dataBlock(20), s.dataBlock(80))
		spans := s.damagedSpans()
		a.require(len(spans) == 2, "two bad blocks are %d spans", len(spans))
	})
}

// If this broke, an unreadable sstable would stop the node, instead of being repaired.
func TestPebbleAssumption_ErrorsOfTheFileSystemKeepTheirType(t *testing.T) {
	a := assumption{t, "errors.Is and errors.As find the error of the file system in the error of a read"}
	disk := newDisk(unlimited)
	db := openPlain(t, manualOptions(disk))
	writeOverlapping(t, db, 2)
	for _, cause := range []error{syscall.EIO, sstables.ErrBadBlock} {
		injected := &sstables.ReadError{Path: "path", Err: cause}
		disk.setFault(failReads(injected))
		_, _, getErr := db.Get([]byte("a"))
		iter, err := db.NewIter(nil)
		check(t, err)
		iter.First()
		for _, err := range []error{getErr, iter.Close(), compactPlain(t, db)} {
			found, _ := errors.AsType[*sstables.ReadError](err)
			a.require(found == injected && errors.Is(err, cause), "%v has become %v", cause, err)
		}
	}
}

// fatalLogger counts the fatal messages.
type fatalLogger struct {
	quietLogger
	count *atomic.Int64
}

func (l fatalLogger) Fatalf(string, ...any) { l.count.Add(1) }

// If this broke, a full disk or a bad block would stop the node.
func TestPebbleAssumption_FailedSSTablesAreNotFatal(t *testing.T) {
	a := assumption{t, "it repeats a flush whose sstable cannot be written, and survives a compaction that fails"}
	disk := newDisk(unlimited)
	options, fatal := manualOptions(disk), new(atomic.Int64)
	options.Logger = fatalLogger{count: fatal}
	db := openPlain(t, options)
	failures := 0
	disk.setFault(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, sstables.Suffix) && failures < 3 {
			failures++
			return syscall.ENOSPC
		}
		return nil
	})
	writeOverlapping(t, db, 2)
	for _, fault := range []func(errorfs.Op) error{
		failReads(sstables.ErrBadBlock), failWrites(sstables.Suffix, syscall.ENOSPC, new(atomic.Int64)),
	} {
		disk.setFault(fault)
		a.require(compactPlain(t, db) != nil, "the compaction reports no error")
	}
	disk.setFault(nil)
	a.require(fatal.Load() == 0, "it has called Fatalf")
	a.require(has(t, db, "a"), "a key is lost")
}

// If this broke, a quarantine would give up values that are newer than the damage. They would be reported as damaged.
func TestPebbleAssumption_LookupStopsAtTheNewestVersion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "Get reads no older sstable once it has found its key"}
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 6)
		s.reopen()
		synctest.Wait()
		operations := recordOperations(disk)
		_, _, err := readValue(s.pebble, rotKey(0, 1))
		check(t, err)
		for _, op := range operations() {
			a.require(op.Path != s.target, "it reads %s", op.Path)
		}
	})
}

// If this broke, the error of Start would name the manifest, or no file.
func TestPebbleAssumption_ProbeNamesALostSSTable(t *testing.T) {
	for name, lose := range fileLosses {
		bubble.Test(t, func(t *testing.T) {
			a := assumption{t, "a read-only store names a lost sstable, and changes no file"}
			disk := newDisk(unlimited)
			s := newRotStore(t, disk.config(), 0)
			check(t, errors.Join(s.Close(), lose(disk, s.target)))
			operations := recordOperations(disk)
			_, err := Open(s.config)
			damage, ok := errors.AsType[*kv.DamageError](err)
			a.require(ok && damage.File == s.target, "%s was %s, and the error is %v", s.target, name, err)
			for _, op := range operations() {
				isOurs := path.Base(op.Path) == reserveName || strings.HasSuffix(op.Path, ".log")
				changes := op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpRemove || op.Kind == errorfs.OpRename
				a.require(isOurs || !changes, "%+v", op)
			}
		})
	}
}

// checkExcise makes the reads that precede an excise of the span, and returns their offsets by file.
func (s *rotStore) checkExcise(span kv.Span) map[string][]int64 {
	infos, err := s.sstables.Overlapping(span)
	check(s.t, err)
	offsets := make(map[string][]int64)
	for _, info := range infos {
		check(s.t, s.sstables.Read(info, func(reader *sstables.Reader) error {
			err := reader.CheckExcise(span)
			offsets[info.Path] = append(offsets[info.Path], reader.Offsets()...)
			return err
		}))
	}
	return offsets
}

// If this broke, a bad block elsewhere could make it drop keys outside the range; see
// scripts/dependencies/pebble-excise-read-error.sh.
func TestPebbleAssumption_ExciseReadsOnlyCheckedBlocks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "an excise reads only the blocks that the store has checked before it"}
		disk := newDisk(unlimited)
		s := newRotStore(t, disk.config(), 0)
		reads := 0
		for n := 0; n < rotKeysPerBucket; n += 7 {
			s.reopen() // empties the block cache
			check(t, s.scheduler.pause(t.Context()))
			synctest.Wait()
			bucket := n % rotBuckets
			span := kv.Span{Start: rotKey(bucket, n), End: rotKey(bucket, n+1+n%5)}
			checked := s.checkExcise(span)
			operations := recordOperations(disk)
			_, err := s.pebble.IngestAndExcise(t.Context(), nil, nil, nil, pebble.KeyRange(span))
			check(t, err)
			for _, op := range operations() {
				if op.Kind == errorfs.OpFileReadAt {
					a.require(slices.Contains(checked[op.Path], op.Offset), "it reads %s at %d", op.Path, op.Offset)
					reads++
				}
			}
		}
		if reads == 0 {
			t.Error("no excise has read anything")
		}
	})
}

// If this broke, a read error during an excise would block the store, instead of stopping it.
func TestPebbleAssumption_SSTablesCanBeListedDuringAnExcise(t *testing.T) {
	a := assumption{t, "DB.SSTables does not wait for a running excise"}
	var db *pebble.DB
	var excising, listed atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) (err error) {
		if op.Kind == errorfs.OpFileReadAt && excising.Load() {
			_, err = db.SSTables()
			listed.Store(true)
		}
		return err
	}))
	db, err := pebble.Open("db", manualOptions(fs))
	check(t, err)
	writeOverlapping(t, db, 1)
	excising.Store(true)
	a.requireReturns(func() { err = db.Excise(t.Context(), spanA) })
	check(t, errors.Join(err, db.Close()))
	if !listed.Load() {
		t.Error("the excise has read nothing")
	}
}

// If this broke, a power failure could undo an installed snapshot. The store also flushes first, so both guards would
// have to fail.
func TestPebbleAssumption_IngestIsDurableOnReturn(t *testing.T) {
	a := assumption{t, "with DisableIngestAsFlushable, an ingest that overlaps a memtable is durable when it returns"}
	mem := vfs.NewCrashableMem()
	options := plainOptions(mem)
	options.Experimental.DisableIngestAsFlushable = func() bool { return true }
	var flushedAsIngest atomic.Bool
	options.EventListener.FlushEnd = func(info pebble.FlushInfo) { flushedAsIngest.CompareAndSwap(false, info.Ingest) }
	db := openPlain(t, options)
	check(t, db.Set([]byte("a1"), nil, pebble.NoSync))
	file, err := mem.Create("input", vfs.WriteCategoryUnspecified)
	check(t, err)
	writable := objstorageprovider.NewFileWritable(file)
	writer := sstable.NewWriter(writable, options.MakeWriterOptions(0, db.TableFormat()))
	check(t, errors.Join(writer.Set([]byte("a2"), nil), writer.Close()))
	_, err = db.IngestAndExcise(t.Context(), []string{"input"}, nil, nil, spanA)
	check(t, err)
	crashed := openPlain(t, plainOptions(mem.CrashClone(vfs.CrashCloneCfg{})))
	a.require(has(t, crashed, "a2") && !has(t, crashed, "a1"), "a crash has undone it")
	a.require(!flushedAsIngest.Load(), "it has left the ingest to a flush")
}

// If this broke, a quarantine could fail to keep a copy of an sstable, and compactions would not pause on a full disk.
func TestPebbleAssumption_EveryCompactionAsksTheScheduler(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "no compaction runs without a grant of the scheduler, and a refused one runs when granted"}
		s := newRotStore(t, newDisk(unlimited).config(), 6)
		check(t, s.scheduler.pause(t.Context()))
		before := s.pebble.Metrics().Compact.Count
		for range 8 {
			s.overwrite(25)
		}
		batch := s.NewBatch()
		batch.DeleteRange(everything) // Pebble could now delete all sstables without reading them.
		check(t, errors.Join(batch.Commit(), s.Flush(t.Context())))
		time.Sleep(time.Minute)
		count := s.pebble.Metrics().Compact.Count
		a.require(count == before, "%d compactions have run during a pause", count-before)
		s.scheduler.unpause()
		synctest.Wait()
		a.require(s.pebble.Metrics().Compact.Count > before, "no compaction has run after the pause")
		a.require(!s.scheduler.busy.Load(), "it has not returned the grant")
	})
}

// If this broke, each compaction that meets a bad block would block writes for 1 s.
func TestPebbleAssumption_CompactionEndsBeforeItsErrorIsReported(t *testing.T) {
	a := assumption{t, "CompactionEnd gets the error of a compaction first, and BackgroundError then gets the same"}
	disk := newDisk(unlimited)
	options := manualOptions(disk)
	var ended error
	matched := make(chan bool, 1)
	options.EventListener.CompactionEnd = func(info pebble.CompactionInfo) { ended = info.Err }
	options.EventListener.BackgroundError = func(err error) { matched <- errors.Is(err, ended) }
	db := openPlain(t, options)
	writeOverlapping(t, db, 2)
	disk.setFault(failReads(sstables.ErrBadBlock))
	wantError(t, compactPlain(t, db), sstables.ErrBadBlock)
	var isSame bool
	a.requireReturns(func() { isSame = <-matched })
	a.require(isSame, "BackgroundError got an unknown error")
}

// If this broke, writes would be blocked while an sstable cannot be opened.
func TestPebbleAssumption_StatisticsJobMayWait(t *testing.T) {
	a := assumption{t, "the job that collects statistics reports its errors without holding the mutex of the store"}
	disk := newDisk(unlimited)
	db, err := pebble.Open("db", manualOptions(disk))
	check(t, err)
	writeOverlapping(t, db, 1)
	check(t, db.Close())

	options := manualOptions(disk)
	options.DisableTableStats = false
	reported, released := make(chan struct{}), make(chan struct{})
	options.EventListener.BackgroundError = func(error) {
		disk.setFault(nil)
		close(reported)
		<-released
	}
	defer close(released)
	disk.setFault(failReads(syscall.EIO))
	db = openPlain(t, options)
	a.requireReturns(func() {
		<-reported
		err = errors.Join(db.Set([]byte("a"), nil, pebble.NoSync), db.Flush())
	})
	check(t, err)
}

// If this broke, writes could stall after a repair.
func TestPebbleAssumption_FailedCompactionsAreRetried(t *testing.T) {
	for _, manual := range []bool{true, false} {
		bubble.Test(t, func(t *testing.T) {
			a := assumption{t, "it repeats a failed compaction on request, and by itself within 6 minutes"}
			disk := newDisk(unlimited)
			s := newRotStore(t, disk.config(), 6)
			s.reopen()
			s.flip(s.dataBlock(50))
			wantError(t, s.pebble.Compact(t.Context(), nil, everything.End, false), sstables.ErrBadBlock)
			s.flip(s.dataBlock(50))
			if manual {
				a.requireNoError(s.compactL0())
			} else {
				time.Sleep(salvage.ProblemSpanLifetime + salvage.RecheckInterval) // The healer has stopped helping.
				for range backlogSublevels {
					s.overwrite(25)
				}
			}
			synctest.Wait()
			remaining, err := s.sstables.List(func(t sstables.Info) bool { return t.Path == s.target })
			check(t, err)
			a.require(len(remaining) == 0, "%s is still in use (manual: %t)", s.target, manual)
		})
	}
}

// If this broke, the space of a dropped partition would be freed late, and a bad Bloom filter would stay.
func TestPebbleAssumption_RangeKeyDeletionForcesARewrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := assumption{t, "a compaction rewrites an sstable under a deletion of range keys, and keeps its keys"}
		s := newRotStore(t, newDisk(unlimited).config(), 6)
		check(t, s.compactAll())
		s.selectTarget(6, 0)
		isTarget := func(t sstables.Info) bool { return t.Path == s.target }
		check(t, s.markSSTables(isTarget))
		check(t, s.compactSpan(everything))
		remaining, err := s.sstables.List(isTarget)
		check(t, err)
		a.require(len(remaining) == 0, "%s is still in use", s.target)
		a.require(maps.Equal(contents(t, s.DB), s.model), "the keys have changed")
	})
}

// If this broke, the cache would exceed CacheBytes by two memtables, at most 32 MiB.
func TestPebbleAssumption_MemtablesAreChargedToTheCache(t *testing.T) {
	const memtableSize = 256 << 10
	a := assumption{t, "memtables take their size from the block cache"}
	hits := func(cacheSize int64) int64 {
		options := manualOptions(vfs.NewMem())
		options.MemTableSize, options.CacheSize = memtableSize, cacheSize
		db := openPlain(t, options)
		writeOverlapping(t, db, 1)
		has(t, db, "a")
		has(t, db, "a")
		return db.Metrics().BlockCache.Hits
	}
	small, large := hits(memtableSize), hits(64*memtableSize)
	a.require(small == 0 && large > 0, "%d hits in a cache of one memtable, and %d in a large one", small, large)
}
