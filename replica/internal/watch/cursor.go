package watch

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

const (
	cursorVersion = 1
	// compressedCursorPrefix starts the text of a cursor whose bytes are compressed with DEFLATE (RFC 1951).
	// It is not a character of base64.
	compressedCursorPrefix = "."
	// maxInflatedCursorBytes limits what a compressed cursor may expand to.
	maxInflatedCursorBytes = 16 * topology.MaxPartitions
)

// Cursor is an immutable place in the events of a prefix watch. The zero value is the place before the listing.
type Cursor struct {
	// A cursor is a complete base and a short list of updates, so that an event does not copy all offsets.
	base    *cursorBase
	updates *cursorUpdate
}

type cursorBase struct {
	clusterID, table, prefix string
	// offsets has an element for each result of router.ShardsOf.
	offsets []Offset
}

type cursorUpdate struct {
	index  int
	offset Offset
	// previous is the next older update, and length counts this one and all older ones.
	previous *cursorUpdate
	length   int
}

// Offset separates the changes of one partition that a watch has delivered from those that it has not.
type Offset struct {
	// The changes up to Position are delivered.
	Position replog.Position
	// So are those up to revision and name, in the order of compareChanges.
	revision uint64
	name     string
}

// compareChanges orders the changes of a partition. Changes to different keys may have the same revision.
func compareChanges(a, b protocol.Record) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Name, b.Name))
}

func (o *Offset) covers(change protocol.Record) bool {
	return compareChanges(change, protocol.Record{Revision: o.revision, Name: o.name}) <= 0
}

// NewCursor returns the cursor of a watch that has one offset for each of its partitions. It keeps the slice.
func NewCursor(clusterID string, keys protocol.Range, offsets []Offset) Cursor {
	return Cursor{base: &cursorBase{clusterID: clusterID, table: keys.Table, prefix: keys.Prefix, offsets: offsets}}
}

// IsZero reports whether c is the zero Cursor.
func (c Cursor) IsZero() bool { return c.base == nil }

// Check returns ErrInvalid if the cursor belongs to a watch of another table or prefix.
func (c Cursor) Check(table, prefix string) error {
	if !c.IsZero() && (c.base.table != table || c.base.prefix != prefix) {
		return fmt.Errorf("%w: the cursor belongs to the prefix %q of table %q: resume the same watch",
			tableerr.ErrInvalid, c.base.prefix, c.base.table)
	}
	return nil
}

// with returns a cursor in which one offset differs.
func (c Cursor) with(index int, offset Offset) Cursor {
	update := &cursorUpdate{index: index, offset: offset, previous: c.updates, length: 1}
	if c.updates != nil {
		update.length += c.updates.length
	}
	return Cursor{base: c.base, updates: update}
}

// compacted returns an equal cursor with a bounded list of updates. It takes amortized constant time.
func (c Cursor) compacted() Cursor {
	if c.updates == nil || c.updates.length < len(c.base.offsets) {
		return c
	}
	base := *c.base
	base.offsets = c.offsets()
	return Cursor{base: &base}
}

func (c Cursor) offsets() []Offset {
	offsets := slices.Clone(c.base.offsets)
	updated := make([]bool, len(offsets))
	for update := c.updates; update != nil; update = update.previous {
		if !updated[update.index] {
			updated[update.index] = true
			offsets[update.index] = update.offset
		}
	}
	return offsets
}

// String returns a text that is safe in a URL. It is empty for the zero value.
func (c Cursor) String() string {
	if c.IsZero() {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(c.encode())
}

var cursorCompressors = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // The level is valid.
	return w
}}

// CompressedString returns another text that UnmarshalText accepts. With many partitions, it is shorter than
// that of String. c must not be zero.
func (c Cursor) CompressedString() string {
	b := c.encode()
	if len(b) > maxInflatedCursorBytes {
		return c.String()
	}
	var compressed bytes.Buffer
	w := cursorCompressors.Get().(*flate.Writer)
	defer cursorCompressors.Put(w)
	w.Reset(&compressed)
	_, _ = w.Write(b) // Writing to a bytes.Buffer cannot fail.
	_ = w.Close()
	return compressedCursorPrefix + base64.RawURLEncoding.EncodeToString(compressed.Bytes())
}

// cursorBytes returns the bytes in either text of a cursor. The caller verifies their checksum.
func cursorBytes(text []byte) ([]byte, error) {
	text, isCompressed := bytes.CutPrefix(text, []byte(compressedCursorPrefix))
	b, err := base64.RawURLEncoding.AppendDecode(nil, text)
	if err != nil || !isCompressed {
		return b, err
	}
	return io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(b)), maxInflatedCursorBytes))
}

func (c Cursor) encode() []byte {
	b := []byte{cursorVersion}
	for _, text := range []string{c.base.clusterID, c.base.table, c.base.prefix} {
		b = wire.AppendBytes(b, text)
	}
	b = wire.AppendInt(b, len(c.base.offsets))
	for _, offset := range c.offsets() {
		b = wire.AppendUint(b, offset.Position.Epoch)
		b = wire.AppendUint(b, offset.Position.Index)
		b = wire.AppendUint(b, offset.revision)
		b = wire.AppendBytes(b, offset.name)
	}
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// UnmarshalText implements encoding.TextUnmarshaler. The error is ErrInvalid if the text is malformed.
func (c *Cursor) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*c = Cursor{}
		return nil
	}
	malformed := fmt.Errorf("%w: the cursor is malformed: pass the unchanged text of an event's cursor",
		tableerr.ErrInvalid)
	b, err := cursorBytes(text)
	end := len(b) - crc32.Size
	if err != nil || end < 1 || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return malformed
	}
	d := wire.NewDecoder(b[:end])
	if err := version.Only(cursorVersion).Check("the cursor has format version", int(d.Byte())); err != nil {
		return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	base := &cursorBase{clusterID: d.Text(), table: d.Text(), prefix: d.Text()}
	const minOffsetBytes = 4
	count := d.Count(minOffsetBytes)
	if count > topology.MaxPartitions {
		return malformed
	}
	base.offsets = make([]Offset, count)
	for i := range base.offsets {
		position := replog.Position{Epoch: d.Uint(), Index: d.Uint()}
		base.offsets[i] = Offset{Position: position, revision: d.Uint(), name: d.Text()}
	}
	if d.Finish() != nil || len(base.offsets) == 0 {
		return malformed
	}
	*c = Cursor{base: base}
	return nil
}
