package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	// defaultMemoryBytes is the default of Config.MemoryBytes.
	defaultMemoryBytes = 1024 * mib
	// heapCost is the resident memory for each live byte on the Go heap, with the default GOGC of 100.
	heapCost = 2
	// valueCopies is how many buffers of requests, batches and blocks may each hold a whole value. The number comes
	// from a measurement of replicating nodes with 16 writers.
	valueCopies = 24
)

// sstableBudget returns the part of MemoryBytes that is left for sstables. Without cgo, the block cache and the
// memtables are on the Go heap.
//
// With the default of 1 GiB, the cache takes 32 MiB, the memtables and the write buffer 33.5 MiB, and other buffers
// 16 MiB. The garbage collector doubles those, which leaves 861 MiB, less twice the heap of the caller.
func (db *DB) sstableBudget() int64 {
	// The write buffer has two sets, and the batch of a drain.
	memtables := (maxMemtables+1)*db.memtableSize + 3*db.writeBufferBytes()
	buffers := min(db.config.MemoryBytes/16, 16*mib) // of requests, flushes and compactions
	budget := db.config.MemoryBytes - heapCost*(db.config.CacheBytes+memtables+buffers+db.config.CallerHeapBytes)
	return budget - min(budget/4, heapCost*valueCopies*db.memory.largestValue.Load())
}

// recordValueSize keeps memoryFS.largestValue current.
func (db *DB) recordValueSize(value []byte) {
	if db.memory == nil {
		return
	}
	size, largest := int64(len(value)), &db.memory.largestValue
	for known := largest.Load(); size > known; known = largest.Load() {
		largest.CompareAndSwap(known, size)
	}
}

// backlogThreatensBudget reports whether writes must wait for a running compaction. A compaction of L0 holds a second
// copy of L0 and of the next level, so a large backlog needs more than the headroom.
func (db *DB) backlogThreatensBudget(status *status, metrics *pebble.Metrics) bool {
	hasBacklog := metrics.Compact.NumInProgress > 0 && metrics.Levels[0].TablesSize > 4*db.memtableSize
	return hasBacklog && status.FreeBytes < db.headroom(status.DiskBytes)+status.unmerged
}

// memoryFS is the file system of a Volatile store. It keeps the contents of sstables in chunks, which it counts and
// frees explicitly. The embedded file system holds all other files, and an empty file for each sstable.
// SSTables are written sequentially and never renamed.
type memoryFS struct {
	vfs.FS
	// resident is the memory of all sstables, including the removed ones that are still open.
	resident atomic.Int64
	// allocated has those sstables as keys.
	allocated sync.Map
	// largestValue is the size of the largest value that the store has received.
	largestValue atomic.Int64

	mu     sync.Mutex
	byName map[string]*memorySSTable
}

func newMemoryFS() *memoryFS {
	return &memoryFS{FS: vfs.NewMem(), byName: make(map[string]*memorySSTable)}
}

func (fs *memoryFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	file, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, sstables.Suffix) {
		return file, err
	}
	if err := fs.unlink(name); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	content := &memorySSTable{fs: fs}
	fs.allocated.Store(content, nil)
	fs.byName[name] = content.retain()
	return &memoryFile{File: file, content: content.retain()}, nil
}

func (fs *memoryFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	file, err := fs.FS.Open(name, options...)
	if content := fs.byName[name]; err == nil && content != nil {
		return &memoryFile{File: file, content: content.retain()}, nil
	}
	return file, err
}

func (fs *memoryFS) Stat(name string) (vfs.FileInfo, error) {
	file, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Stat()
}

func (fs *memoryFS) Link(from, to string) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	err := fs.FS.Link(from, to)
	if content := fs.byName[from]; err == nil && content != nil {
		fs.byName[to] = content.retain()
	}
	return err
}

func (fs *memoryFS) Remove(name string) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if err := fs.FS.Remove(name); err != nil {
		return err
	}
	return fs.unlink(name)
}

// freeSSTables empties all sstables, even open ones. An interrupted flush or compaction may leave its output open.
func (fs *memoryFS) freeSSTables() error {
	var err error
	for key := range fs.allocated.Range {
		content := key.(*memorySSTable)
		content.mu.Lock()
		err = errors.Join(err, content.free())
		content.mu.Unlock()
	}
	return err
}

// unlink requires mu.
func (fs *memoryFS) unlink(name string) error {
	content := fs.byName[name]
	if content == nil {
		return nil
	}
	delete(fs.byName, name)
	return content.release()
}

// memorySSTable is the contents of an sstable. Chunks are only accessed under mu, so no access follows their release.
type memorySSTable struct {
	fs *memoryFS

	mu         sync.RWMutex
	references int // names and open files
	chunks     [][]byte
	size       int64
}

func (t *memorySSTable) retain() *memorySSTable {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.references++
	return t
}

func (t *memorySSTable) release() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.references--
	if t.references > 0 {
		return nil
	}
	return t.free()
}

// free requires mu.
func (t *memorySSTable) free() error {
	t.fs.allocated.Delete(t)
	var err error
	for _, chunk := range t.chunks {
		err = errors.Join(err, freeChunk(chunk))
	}
	t.chunks = nil
	t.setSize(0)
	return err
}

// setSize requires mu.
func (t *memorySSTable) setSize(size int64) {
	pages := func(size int64) int64 { return (size + pageBytes - 1) / pageBytes }
	t.fs.resident.Add((pages(size) - pages(t.size)) * pageBytes * chunkCost)
	t.size = size
}

// memoryFile is an open sstable.
type memoryFile struct {
	vfs.File
	content *memorySSTable
	offset  int64 // of the next Read
	closed  atomic.Bool
}

func (f *memoryFile) Write(p []byte) (int, error) {
	t := f.content
	t.mu.Lock()
	defer t.mu.Unlock()
	written := 0
	for written < len(p) {
		if t.size%chunkBytes == 0 {
			chunk, err := allocateChunk()
			if err != nil {
				return written, fmt.Errorf("%w: allocate memory: %w", syscall.ENOSPC, err)
			}
			t.chunks = append(t.chunks, chunk)
		}
		n := copy(t.chunks[t.size/chunkBytes][t.size%chunkBytes:], p[written:])
		written += n
		t.setSize(t.size + int64(n))
	}
	return written, nil
}

func (f *memoryFile) WriteAt([]byte, int64) (int, error) { return 0, errors.ErrUnsupported }

func (f *memoryFile) ReadAt(p []byte, offset int64) (int, error) {
	t := f.content
	t.mu.RLock()
	defer t.mu.RUnlock()
	read := 0
	for read < len(p) {
		if offset >= t.size {
			return read, io.EOF
		}
		rest := t.chunks[offset/chunkBytes][offset%chunkBytes:]
		n := copy(p[read:], rest[:min(int64(len(rest)), t.size-offset)])
		read += n
		offset += int64(n)
	}
	return read, nil
}

func (f *memoryFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	f.offset += int64(n)
	return n, err
}

func (f *memoryFile) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	f.content.mu.RLock()
	defer f.content.mu.RUnlock()
	return memoryFileInfo{FileInfo: info, size: f.content.size}, err
}

func (f *memoryFile) Close() error {
	if f.closed.Swap(true) {
		return os.ErrClosed
	}
	return errors.Join(f.File.Close(), f.content.release())
}

type memoryFileInfo struct {
	vfs.FileInfo
	size int64
}

func (i memoryFileInfo) Size() int64 { return i.size }
