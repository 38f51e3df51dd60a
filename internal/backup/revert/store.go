package revert

import (
	"bufio"
	"context"
	"encoding/binary"
	"iter"
	"os"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

// space is the first byte of a key in the temporary store.
type space byte

// The spaces, with the further parts of their keys.
const (
	// spaceInput has each line's change, by hash tag, descending revision, row and Offset.
	spaceInput space = iota + 1
	// spaceLeft has the changes that stay, by revision and row.
	spaceLeft
	// spaceHistory has an item for each change that a log has shown, by row and revision.
	spaceHistory

	// The others are for large.go.

	// spaceByRow has the changes by hash tag, row and revision.
	spaceByRow
	// spaceByGroup has the changes by hash tag, group, descending revision and row.
	spaceByGroup
	// spaceRows has a rowRecord for each row.
	spaceRows
	// spaceParents has, for each row, the key of its parent in the forest of the groups.
	spaceParents
	// spaceQueue has the revisions to visit again, by their numbers in the queue.
	spaceQueue
)

func (s space) key() key { return key{byte(s)} }

// key is a key of the store, or the first parts of one. The methods return a copy with one more part.
type key []byte

func (k key) number(n uint64) key { return binary.BigEndian.AppendUint64(slices.Clip(k), n) }

func (k key) descending(n uint64) key { return k.number(^n) }

// text begins with the length, so that no text is a prefix of another.
func (k key) text(s string) key {
	return append(binary.AppendUvarint(slices.Clip(k), uint64(len(s))), s...)
}

func (k key) row(id rowID) key { return k.text(id.table).text(id.key) }

// store has the temporary files of a revert. It is not safe for concurrent use.
type store struct {
	sorted *archive.Scratch
	// lines has each line in CBOR. They are too large to sort, and most are needed only once.
	lines     *os.File
	unwritten *bufio.Writer
	size      int64
}

// openStore returns an empty store. The caller must call close after success.
func openStore() (_ *store, err error) {
	s := &store{}
	if s.sorted, err = archive.OpenScratch(); err != nil {
		return nil, err
	}
	if s.lines, err = os.CreateTemp("", "clusterkit-revert-"); err != nil {
		s.sorted.Close()
		return nil, archive.ExplainTemporaryFile(err)
	}
	_ = os.Remove(s.lines.Name()) // Not even a kill can leave the values behind. Windows needs the attempt in close.
	s.unwritten = bufio.NewWriterSize(s.lines, bufferBytes)
	return s, nil
}

func (s *store) close() {
	s.sorted.Close()
	_ = s.lines.Close() // Nothing reads it again.
	_ = os.Remove(s.lines.Name())
}

// addLine stores the line of a change, and notes its place there.
func (s *store) addLine(c *change, l *line) error {
	encoded, _ := cbor.Marshal(l) // The type always has a CBOR form.
	c.Offset, c.Size = s.size, len(encoded)
	s.size += int64(c.Size)
	_, err := s.unwritten.Write(encoded)
	return archive.ExplainTemporaryFile(err)
}

func (s *store) lineOf(c *change) (l line, err error) {
	encoded := make([]byte, c.Size)
	if err = s.unwritten.Flush(); err == nil {
		_, err = s.lines.ReadAt(encoded, c.Offset)
	}
	if err == nil {
		err = cbor.Unmarshal(encoded, &l)
	}
	return l, archive.ExplainTemporaryFile(err)
}

func (s *store) set[V any](k key, value *V) error {
	encoded, _ := cbor.Marshal(value) // All stored types have a CBOR form.
	return s.sorted.Set(k, encoded)
}

// get returns the zero value for a missing key.
func (s *store) get[V any](k key) (value V, _ error) {
	encoded, err := s.sorted.Get(k)
	if encoded == nil {
		return value, err
	}
	return value, archive.ExplainTemporaryFile(cbor.Unmarshal(encoded, &value))
}

// changes yields the changes with a prefix in order, beginning at the suffix from, and stops after an error. It merges
// the lines that repeat a change.
func (s *store) changes(ctx context.Context, prefix, from key) iter.Seq2[*change, error] {
	return func(yield func(*change, error) bool) {
		var last *change
		for item, err := range s.sorted.Ascend(prefix, from) {
			c := new(change)
			if err == nil {
				err = ctx.Err()
			}
			if err == nil {
				err = archive.ExplainTemporaryFile(cbor.Unmarshal(item.Value, c))
			}
			if err == nil && last != nil && last.Revision == c.Revision && last.row() == c.row() {
				if err = last.merge(c); err == nil {
					continue
				}
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if last != nil && !yield(last, nil) {
				return
			}
			last = c
		}
		if last != nil {
			yield(last, nil)
		}
	}
}

// writes yields the changes with a prefix, as slices that have one hash tag, group and revision. Such a slice has whole
// transactions, and is no larger than an entry of a log.
func (s *store) writes(ctx context.Context, prefix key) iter.Seq2[[]*change, error] {
	return func(yield func([]*change, error) bool) {
		var write []*change
		for c, err := range s.changes(ctx, prefix, nil) {
			if err != nil {
				yield(nil, err)
				return
			}
			if len(write) > 0 && (write[0].Revision != c.Revision || !write[0].sharesGroup(c)) {
				if !yield(write, nil) {
					return
				}
				write = nil
			}
			write = append(write, c)
		}
		if len(write) > 0 {
			yield(write, nil)
		}
	}
}
