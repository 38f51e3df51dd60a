package disk

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// block is what a disk writes in one piece, at most.
const block = 512

// Errors of a Lossy disk.
var (
	ErrPower = errors.New("the power is gone")
	ErrFull  = errors.New("no space is left on the disk")
)

// Lossy is a Disk in memory, for tests. When its power goes, each block that was not
// synced has what was written last or what was synced. Names are changed durably.
type Lossy struct {
	// Takes is how long a sync takes, in which the power may go.
	Takes time.Duration

	mu    sync.Mutex
	files map[string]*lossyFile
	off   bool
	syncs int   // how many more there are before the power goes; 0: it does not
	room  int64 // 0: without bound
}

// NewLossy returns an empty disk.
func NewLossy() *Lossy { return &Lossy{files: make(map[string]*lossyFile)} }

type lossyFile struct {
	d           *Lossy
	size        int64
	now, synced map[int64]*[block]byte // by number; those that are not there have zeros alone
	dirty       map[int64]bool         // by number
}

// put writes into blocks. None is ever changed, so that several states may have it.
func put(blocks map[int64]*[block]byte, b []byte, at int64) {
	for len(b) > 0 {
		k, from := at/block, at%block
		n := min(int64(len(b)), block-from)
		if old := blocks[k]; old != nil || !bytes.Equal(b[:n], zeros[:n]) {
			changed := new([block]byte)
			if old != nil {
				*changed = *old
			}
			copy(changed[from:], b[:n])
			blocks[k] = changed
		}
		b, at = b[n:], at+n
	}
}

var zeros [block]byte

// CutAfter has the power go at one of the next syncs; 0: it does not.
func (d *Lossy) CutAfter(syncs int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncs = syncs
}

// Limit has the disk full at so many bytes: files that are larger do not grow. 0: never.
func (d *Lossy) Limit(room int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.room = room
}

// Used returns how many bytes the files have.
func (d *Lossy) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.used()
}

// Free is of Disk.
func (d *Lossy) Free() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return cmp.Or(d.room, math.MaxInt64) - d.used()
}

func (d *Lossy) used() (n int64) {
	seen := make(map[*lossyFile]bool) // a second name takes no room
	for _, f := range d.files {
		if !seen[f] {
			n, seen[f] = n+f.size, true
		}
	}
	return n
}

// Flip changes a bit of a file.
func (d *Lossy) Flip(name string, at int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.files[name]
	for _, blocks := range []map[int64]*[block]byte{f.now, f.synced} {
		b := byte(1)
		if old := blocks[at/block]; old != nil {
			b ^= old[at%block]
		}
		put(blocks, []byte{b}, at)
	}
}

// Restart cuts the power, if it is on, and returns the disk as the next process finds it.
func (d *Lossy) Restart(order *rand.Rand) *Lossy {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = true
	next := NewLossy()
	next.room, next.Takes = d.room, d.Takes
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		f := d.files[name]
		found := maps.Clone(f.synced)
		keep := order.IntN(4) // sometimes all, or nothing
		for _, k := range slices.Sorted(maps.Keys(f.dirty)) {
			if keep == 0 || keep > 1 && order.IntN(2) == 0 {
				found[k] = f.now[k]
			}
		}
		next.files[name] = &lossyFile{next, f.size, found, maps.Clone(found), make(map[int64]bool)}
	}
	return next
}

// change calls f while the power is on.
func (d *Lossy) change(f func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return ErrPower
	}
	return f()
}

// Open is of Disk.
func (d *Lossy) Open(name string) (f File, err error) {
	err = d.change(func() error {
		if d.files[name] == nil {
			d.files[name] = &lossyFile{
				d, 0, make(map[int64]*[block]byte), make(map[int64]*[block]byte), make(map[int64]bool),
			}
		}
		f = d.files[name]
		return nil
	})
	return f, err
}

// Rename is of Disk.
func (d *Lossy) Rename(from, to string) error {
	return d.change(func() error {
		d.files[to] = d.files[from]
		delete(d.files, from)
		return nil
	})
}

// Share is of Disk.
func (d *Lossy) Share(name, as string) error {
	return d.change(func() error { d.files[as] = d.files[name]; return nil })
}

// Remove is of Disk.
func (d *Lossy) Remove(name string) error {
	return d.change(func() error { delete(d.files, name); return nil })
}

// Names is of Disk.
func (d *Lossy) Names() (names []string, err error) {
	err = d.change(func() error { names = slices.Sorted(maps.Keys(d.files)); return nil })
	return names, err
}

func (f *lossyFile) ReadAt(b []byte, at int64) (n int, err error) {
	err = f.d.change(func() error {
		for n < len(b) && at < f.size {
			from, has := at%block, &zeros
			if b := f.now[at/block]; b != nil {
				has = b
			}
			copied := copy(b[n:], has[from:min(block, from+f.size-at)])
			n, at = n+copied, at+int64(copied)
		}
		if n < len(b) {
			return io.EOF
		}
		return nil
	})
	return n, err
}

func (f *lossyFile) WriteAt(b []byte, at int64) (n int, err error) {
	err = f.d.change(func() error {
		end := at + int64(len(b))
		if more := end - f.size; more > 0 {
			if f.d.room > 0 && f.d.used()+more > f.d.room {
				return ErrFull
			}
			f.size = end
		}
		put(f.now, b, at)
		n = len(b)
		for k := at / block; k*block < end; k++ {
			if f.now[k] != f.synced[k] {
				f.dirty[k] = true
			}
		}
		return nil
	})
	return n, err
}

func (f *lossyFile) Sync() error {
	time.Sleep(f.d.Takes)
	return f.d.change(func() error {
		if f.d.syncs > 0 {
			if f.d.syncs--; f.d.syncs == 0 {
				f.d.off = true
				return ErrPower
			}
		}
		for k := range f.dirty {
			f.synced[k] = f.now[k]
		}
		clear(f.dirty)
		return nil
	})
}

func (f *lossyFile) Store(b []byte, at int64) error {
	if _, err := f.WriteAt(b, at); err != nil {
		return err
	}
	return f.Sync()
}

func (f *lossyFile) Note(b []byte, at int64) {
	_ = f.d.change(func() error { put(f.now, b, at); put(f.synced, b, at); return nil })
}

func (f *lossyFile) Close() error { return nil }
