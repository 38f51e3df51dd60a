package watch

import (
	"bytes"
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

// String returns a text that is safe in a URL. It is empty for the zero value.
func (c Cursor) String() string {
	if c.IsZero() {
		return ""
	}
	return string(new(CursorEncoder).AppendText(nil, c))
}

// CursorEncoder writes the texts of cursors that are not zero. It is fastest for successive cursors of one watch,
// because it then encodes only the offsets that differ. The zero value is ready for use.
type CursorEncoder struct {
	// encoded is the binary form of cursor, without the checksum.
	cursor  Cursor
	encoded []byte
	// bounds has the start of each offset in encoded, and then the end of the last one.
	bounds []int
}

// AppendText appends the result of c.String.
func (e *CursorEncoder) AppendText(b []byte, c Cursor) []byte {
	return base64.RawURLEncoding.AppendEncode(b, e.encode(c))
}

var cursorCompressors = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // The level is valid.
	return w
}}

// AppendCompressedText appends another text that UnmarshalText accepts. With many partitions, it is shorter than
// that of AppendText.
func (e *CursorEncoder) AppendCompressedText(b []byte, c Cursor) []byte {
	encoded := e.encode(c)
	if len(encoded) > maxInflatedCursorBytes {
		return e.AppendText(b, c)
	}
	var compressed bytes.Buffer
	w := cursorCompressors.Get().(*flate.Writer)
	defer cursorCompressors.Put(w)
	w.Reset(&compressed)
	_, _ = w.Write(encoded) // Writing to a bytes.Buffer cannot fail.
	_ = w.Close()
	return base64.RawURLEncoding.AppendEncode(append(b, compressedCursorPrefix...), compressed.Bytes())
}

// encode returns the binary form of c, which is valid until the next call.
func (e *CursorEncoder) encode(c Cursor) []byte {
	if c.base != e.cursor.base {
		e.encodeAll(c)
	}
	// The two lists of updates have a common tail, and only the offsets before it can differ.
	for longer, shorter := e.cursor.updates, c.updates; longer != shorter; longer = longer.previous {
		if longer.count() < shorter.count() {
			longer, shorter = shorter, longer
		}
		e.replace(longer.index, c.offset(longer.index))
	}
	e.cursor = c
	withChecksum := binary.BigEndian.AppendUint32(e.encoded, crc32.ChecksumIEEE(e.encoded))
	e.encoded = withChecksum[:len(e.encoded)]
	return withChecksum
}

func (e *CursorEncoder) encodeAll(c Cursor) {
	b := append(e.encoded[:0], cursorVersion)
	for _, text := range []string{c.base.clusterID, c.base.table, c.base.prefix} {
		b = wire.AppendBytes(b, text)
	}
	b = wire.AppendInt(b, c.Partitions())
	b = slices.Grow(b, 2*minOffsetBytes*c.Partitions())
	bounds := append(slices.Grow(e.bounds[:0], c.Partitions()+1), len(b))
	for _, offset := range c.offsets() {
		b = offset.appendTo(b)
		bounds = append(bounds, len(b))
	}
	*e = CursorEncoder{cursor: c, encoded: b, bounds: bounds}
}

// replace changes one offset in the binary form.
func (e *CursorEncoder) replace(index int, offset *Offset) {
	var buffer [64]byte
	encoded := offset.appendTo(buffer[:0])
	start, end := e.bounds[index], e.bounds[index+1]
	e.encoded = slices.Replace(e.encoded, start, end, encoded...)
	if growth := len(encoded) - (end - start); growth != 0 {
		for i := index + 1; i < len(e.bounds); i++ {
			e.bounds[i] += growth
		}
	}
}

// minOffsetBytes is the least that appendTo appends.
const minOffsetBytes = 4

func (o *Offset) appendTo(b []byte) []byte {
	b = wire.AppendUint(b, o.Position.Epoch)
	b = wire.AppendUint(b, o.Position.Index)
	b = wire.AppendUint(b, o.revision)
	return wire.AppendBytes(b, o.name)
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
