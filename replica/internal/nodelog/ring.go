package nodelog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
)

const (
	// block is what a disk writes in one piece, at most; batches and tails begin on
	// one.
	block = 512
	// front is where the ring begins: before it there are two tails, of which one may
	// be torn.
	front = 2 * block
	// header is the length of a batch's: checksum, length, position, and the log's ID.
	header = 4 + 4 + 8 + 8
	// format is that of the file.
	format = 2
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged means that the file is not what the log has written: the disk has lost or
// changed something that it had confirmed. The replicas of this node must be copied
// anew.
var ErrDamaged = errors.New("the node's log is damaged")

// ring is the file. Positions count the bytes of all rounds.
type ring struct {
	f    disk.File
	size uint64 // of a round, in bytes; a multiple of block
	id   uint64 // of the log, so that nobody else's batch is taken for one of it
	tail uint64 // where reading starts
	head uint64 // where the next batch begins
	turn int64  // which of the two tails is written next
}

func (r *ring) offset(position uint64) int64 {
	return front + int64(position%r.size) //#nosec G115 -- the size of a file is an int64
}

func blocks(n int) uint64 { return uint64(n+block-1) &^ (block - 1) } //#nosec G115 -- a length

// store writes a batch at the head. It may go on at the beginning of the file.
func (r *ring) store(b []byte) error {
	first := min(uint64(len(b)), r.size-r.head%r.size)
	err := r.f.Store(b[:first], r.offset(r.head))
	if rest := b[first:]; err == nil && len(rest) > 0 {
		err = r.f.Store(rest, front)
	}
	if err == nil {
		r.head += uint64(len(b))
	}
	return err
}

// readAt fills b with what is at a position, and after it.
func (r *ring) readAt(b []byte, position uint64) error {
	first := min(uint64(len(b)), r.size-position%r.size)
	_, err := r.f.ReadAt(b[:first], r.offset(position))
	if rest := b[first:]; err == nil && len(rest) > 0 {
		_, err = r.f.ReadAt(rest, front)
	}
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	return nil
}

// seal completes a batch, whose first bytes are left free for the header, and returns
// the bytes to be written at the head.
func (r *ring) seal(b []byte) []byte {
	le := binary.LittleEndian
	le.PutUint32(b[4:], uint32(len(b))) //#nosec G115 -- at most maxBatch
	le.PutUint64(b[8:], r.head)
	le.PutUint64(b[16:], r.id)
	le.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	return append(b, make([]byte, blocks(len(b))-uint64(len(b)))...)
}

// next returns the records of the batch at the head, and moves the head behind it; nil
// if there is none.
func (r *ring) next() ([]byte, error) {
	b, err := r.read(r.head)
	if b == nil || err != nil {
		return nil, err
	}
	r.head += blocks(len(b))
	return b[header:], nil
}

// read returns the batch that begins at a position; nil if there is none.
func (r *ring) read(at uint64) ([]byte, error) {
	var h [header]byte
	if err := r.readAt(h[:], at); err != nil || !r.begins(h[:], at) {
		return nil, err
	}
	b := make([]byte, binary.LittleEndian.Uint32(h[4:]))
	if err := r.readAt(b, at); err != nil || crc32.Checksum(b[4:], castagnoli) != binary.LittleEndian.Uint32(b) {
		return nil, err
	}
	return b, nil
}

// begins reports whether the header of a batch is that of one at a position.
func (r *ring) begins(h []byte, at uint64) bool {
	le := binary.LittleEndian
	n := uint64(le.Uint32(h[4:]))
	return le.Uint64(h[8:]) == at && le.Uint64(h[16:]) == r.id && n >= header && n <= r.size
}

// whole returns ErrDamaged if a batch follows the end: batches are written one after
// the other, so that a crash tears the last one alone. It reads everything, piece by piece.
func (r *ring) whole() error {
	piece := make([]byte, 1<<20)
	for at, end := r.head, r.tail+r.size; at < end; at += uint64(len(piece)) {
		piece = piece[:min(uint64(cap(piece)), end-at, r.size-at%r.size)]
		if _, err := r.f.ReadAt(piece, r.offset(at)); err != nil {
			return fmt.Errorf("read the log: %w", err)
		}
		for i := 0; i < len(piece); i += block {
			if !r.begins(piece[i:], at+uint64(i)) { //#nosec G115 -- an index
				continue
			}
			b, err := r.read(at + uint64(i)) //#nosec G115 -- likewise
			if err != nil {
				return err
			}
			if b != nil {
				return fmt.Errorf("%w: what it has from byte %d on is unreadable, and more follows at byte %d",
					ErrDamaged, r.offset(r.head), r.offset(at)+int64(i))
			}
		}
	}
	return nil
}

// setTail makes reading start at a position from now on. What is before may be
// overwritten when it returns.
func (r *ring) setTail(position uint64) error {
	le := binary.LittleEndian
	b := make([]byte, block)
	le.PutUint64(b[4:], position)
	le.PutUint64(b[12:], r.size)
	le.PutUint64(b[20:], r.id)
	le.PutUint64(b[28:], format)
	le.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	if err := r.f.Store(b, r.turn*block); err != nil {
		return err
	}
	r.tail, r.turn = position, 1-r.turn
	return nil
}

// load reads the newest tail. Found is false if the file has none.
func (r *ring) load() (found bool, err error) {
	le := binary.LittleEndian
	for turn := range int64(2) {
		b := make([]byte, block)
		if _, err := r.f.ReadAt(b, turn*block); err != nil && !errors.Is(err, io.EOF) {
			return false, fmt.Errorf("read the log: %w", err)
		}
		size := le.Uint64(b[12:])
		if crc32.Checksum(b[4:], castagnoli) != le.Uint32(b) || size == 0 || size%block != 0 {
			continue
		}
		if is := le.Uint64(b[28:]); is != format {
			return false, fmt.Errorf("%w: its format is %d, and this program writes %d", ErrDamaged, is, format)
		}
		if tail := le.Uint64(b[4:]); !found || tail > r.tail {
			r.tail, r.size, r.id, r.turn = tail, size, le.Uint64(b[20:]), 1-turn
		}
		found = true
	}
	r.head = r.tail
	return found, nil
}
