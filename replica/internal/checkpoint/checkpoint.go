// Package checkpoint keeps what a partition's log has come to in a file of its own, so
// that the node's log can forget it: a snapshot, and the entries since.
//
//	┌───────┬─────────────────────┬─────┬─────────┬─────────┬─ ─ ─
//	│ place │ snapshot, in pieces │ end │ entries │ entries │
//	└───────┴─────────────────────┴─────┴─────────┴─────────┴─ ─ ─
//
// A second end has two partitions share the file, until each has one of its own.
//
// A file is written beside the old one and replaces it when it is on disk: so its
// snapshot is whole, or damaged. Entries are added at its end, of which a crash may leave
// a part: whoever reads it knows from the node's log how far it must reach.
package checkpoint

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// ErrDamaged means that the file is not what was written: the disk has lost or changed
// something that it had confirmed.
var ErrDamaged = errors.New("the partition's file is damaged")

const (
	// head is the length of a frame's: its length, and a checksum of it and all frames
	// before.
	head = 8
	// maxFrame is far above the longest: see Append.
	maxFrame = 64 << 20
	// least is the size up to which it is not worth writing a snapshot anew.
	least = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// File is a partition's. Not safe for concurrent use.
type File struct {
	f        disk.File
	at       int64 // where the next frame begins
	sum      uint32
	snapshot int64 // the size of the file when its snapshot was written
	place    replog.Place
	closed   bool // nothing is added any more
	failed   bool // likewise, but it has no second end yet
}

// Place returns that of the last entry in the file.
func (f *File) Place() replog.Place { return f.place }

// Long reports whether nothing is to be added, since the entries weigh more than so many times
// the snapshot, or the file is shared, or Append has failed: a new one is due.
func (f *File) Long(times float64) bool {
	return f.closed || f.failed || float64(f.at-f.snapshot) > times*float64(max(f.snapshot, least))
}

// Share has the file be that of another partition as well, which it returns. Neither takes
// entries any more: see Long.
func (f *File) Share(d disk.Disk, name, as string) (*File, error) {
	if !f.closed {
		if err := errors.Join(f.frame(nil), f.f.Sync()); err != nil {
			return nil, err
		}
		f.closed = true
	}
	if err := errors.Join(d.Remove(as), d.Share(name, as)); err != nil {
		return nil, err
	}
	half := *f
	var err error
	half.f, err = d.Open(as)
	return &half, err
}

// Sync returns when all that the file has is on disk.
func (f *File) Sync() error { return f.f.Sync() }

// Close closes the file.
func (f *File) Close() error { return f.f.Close() }

// Write makes a file of a snapshot as of a place, or replaces the one that is there.
func Write(d disk.Disk, name string, at replog.Place, snapshot func(io.Writer) error) (*File, error) {
	err := d.Remove(name + ".new") // of a try that was cut short
	var to disk.File
	if err == nil {
		to, err = d.Open(name + ".new")
	}
	if err != nil {
		_ = snapshot(nowhere{err}) // it may hold something
		return nil, err
	}
	f := &File{f: to, place: at}
	w := bufio.NewWriterSize(f, 64<<10)
	err = f.frame(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, at.Epoch), at.Index))
	err = errors.Join(err, snapshot(w), w.Flush(), f.frame(nil))
	if err == nil {
		err = to.Sync()
	}
	if err == nil {
		err = d.Rename(name+".new", name)
	}
	if err != nil {
		return nil, errors.Join(err, to.Close(), d.Remove(name+".new"))
	}
	f.snapshot = f.at
	return f, nil
}

// nowhere takes nothing.
type nowhere struct{ why error }

func (n nowhere) Write([]byte) (int, error) { return 0, n.why }

// Write adds a piece of the snapshot.
func (f *File) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		n := min(len(rest), least)
		if err := f.frame(rest[:n]); err != nil {
			return 0, err
		}
		rest = rest[n:]
	}
	return len(b), nil
}

func (f *File) frame(body []byte) error {
	b := make([]byte, head, head+len(body))
	b = append(b, body...)
	binary.LittleEndian.PutUint32(b, uint32(len(body))) //#nosec G115 -- at most maxFrame
	sum := crc32.Update(crc32.Update(f.sum, castagnoli, b[:4]), castagnoli, body)
	binary.LittleEndian.PutUint32(b[4:], sum)
	if _, err := f.f.WriteAt(b, f.at); err != nil {
		return err
	}
	f.at, f.sum = f.at+int64(len(b)), sum
	return nil
}

// Append adds committed entries that follow what the file has, of far less than 64 MiB,
// and returns when they are on disk. After an error the file has what it had, and is Long.
func (f *File) Append(es []replog.Entry) error {
	if len(es) == 0 {
		return nil
	}
	at, sum := f.at, f.sum
	if err := errors.Join(f.frame(replog.AppendEntries(nil, es)), f.f.Sync()); err != nil {
		f.at, f.sum, f.failed = at, sum, true
		return err
	}
	f.place = es[len(es)-1].Place
	return nil
}

// Read opens the file of a partition, has its snapshot restored, and then calls entries
// with what follows, which the callee may keep. Errors: ErrDamaged with that of restore,
// and those of the disk.
func Read(
	d disk.Disk, name string, restore func(at replog.Place, from io.Reader) error, entries func([]replog.Entry),
) (*File, error) {
	from, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	f := &File{f: from}
	r := &reader{f: f, r: bufio.NewReaderSize(io.NewSectionReader(from, 0, math.MaxInt64), 256<<10)}
	err = r.snapshot(restore)
	for err == nil {
		var b []byte
		if b, err = r.next(); err != nil || b == nil {
			break
		}
		if len(b) == 0 {
			f.closed = true
			break
		}
		fs := fields.Reader{B: b}
		es := replog.ReadEntries(&fs)
		if fs.Bad || len(es) == 0 || es[0].Index != f.place.Index+1 {
			err = fmt.Errorf("%w: the entries at byte %d make no sense", ErrDamaged, f.at)
			break
		}
		entries(es)
		f.place = es[len(es)-1].Place
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read %s: %w", name, err), from.Close())
	}
	return f, nil
}

// reader reads frames, and is the snapshot while that lasts.
type reader struct {
	f    *File
	r    *bufio.Reader
	left []byte
	end  bool
}

// next returns the frame that follows; nil if there is none, or a part of one.
func (r *reader) next() ([]byte, error) {
	var h [head]byte
	if _, err := io.ReadFull(r.r, h[:]); err != nil {
		return nil, unlessEnd(err)
	}
	n := binary.LittleEndian.Uint32(h[:])
	if n > maxFrame {
		return nil, nil
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r.r, b); err != nil {
		return nil, unlessEnd(err)
	}
	sum := crc32.Update(crc32.Update(r.f.sum, castagnoli, h[:4]), castagnoli, b)
	if sum != binary.LittleEndian.Uint32(h[4:]) {
		return nil, nil
	}
	r.f.at, r.f.sum = r.f.at+head+int64(n), sum
	return b, nil
}

func unlessEnd(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

func (r *reader) snapshot(restore func(replog.Place, io.Reader) error) error {
	b, err := r.next()
	if err != nil {
		return err
	}
	if len(b) != 16 {
		return fmt.Errorf("%w: it has no beginning", ErrDamaged)
	}
	r.f.place = replog.Place{Epoch: binary.LittleEndian.Uint64(b), Index: binary.LittleEndian.Uint64(b[8:])}
	err = restore(r.f.place, r)
	if _, rest := io.Copy(io.Discard, r); rest != nil {
		err = errors.Join(rest, err)
	}
	r.f.snapshot = r.f.at
	return err
}

// Read reads the snapshot.
func (r *reader) Read(b []byte) (int, error) {
	for len(r.left) == 0 {
		if r.end {
			return 0, io.EOF
		}
		piece, err := r.next()
		if err != nil {
			return 0, err
		}
		if piece == nil {
			return 0, fmt.Errorf("%w: its snapshot is unreadable from byte %d on", ErrDamaged, r.f.at)
		}
		r.left, r.end = piece, len(piece) == 0
	}
	n := copy(b, r.left)
	r.left = r.left[n:]
	return n, nil
}
