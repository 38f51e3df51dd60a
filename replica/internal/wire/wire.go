// Package wire encodes and decodes the varints and length-prefixed strings of which the table
// engine's formats consist.
package wire

import (
	"encoding/binary"
	"errors"
	"math"
	"time"
)

// ErrMalformed means that the input is truncated, has trailing bytes, or has a value out of range.
var ErrMalformed = errors.New("malformed encoding")

// AppendUint appends v as a varint.
func AppendUint(b []byte, v uint64) []byte { return binary.AppendUvarint(b, v) }

// AppendInt appends v, which must not be negative, as a varint.
func AppendInt(b []byte, v int) []byte {
	return binary.AppendUvarint(b, uint64(v)) //#nosec G115 -- Decoder.Int rejects a negative value
}

// AppendDuration appends d in nanoseconds, as a signed varint.
func AppendDuration(b []byte, d time.Duration) []byte { return binary.AppendVarint(b, int64(d)) }

// AppendBool appends v as one byte.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// AppendBytes appends the length of v, followed by v.
func AppendBytes[T string | []byte](b []byte, v T) []byte {
	return append(AppendInt(b, len(v)), v...)
}

// Decoder reads values from a byte slice. After the first error every method returns a zero value,
// so callers check for errors once, with Finish or Err.
type Decoder struct {
	rest   []byte
	failed bool
}

// NewDecoder returns a decoder for b. The slices that it returns point into b.
func NewDecoder(b []byte) Decoder { return Decoder{rest: b} }

// Fail marks the input as malformed.
func (d *Decoder) Fail() {
	d.rest = nil
	d.failed = true
}

// More reports whether input remains.
func (d *Decoder) More() bool { return len(d.rest) > 0 }

// Err returns ErrMalformed if a read has failed.
func (d *Decoder) Err() error {
	if d.failed {
		return ErrMalformed
	}
	return nil
}

// Finish returns ErrMalformed if a read has failed or input remains.
func (d *Decoder) Finish() error {
	if d.More() {
		d.Fail()
	}
	return d.Err()
}

// Uint reads the result of AppendUint.
func (d *Decoder) Uint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.Fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// Int reads the result of AppendInt. It rejects values above math.MaxInt32.
func (d *Decoder) Int() int {
	v := d.Uint()
	if v > math.MaxInt32 {
		d.Fail()
		return 0
	}
	return int(v)
}

// Count reads the length of a list whose elements take at least minBytes each. It rejects a length
// that the remaining input cannot hold, so the caller may allocate that many elements.
func (d *Decoder) Count(minBytes int) int {
	n := d.Int()
	if n > len(d.rest)/minBytes {
		d.Fail()
		return 0
	}
	return n
}

// Duration reads the result of AppendDuration.
func (d *Decoder) Duration() time.Duration {
	v, n := binary.Varint(d.rest)
	if n <= 0 {
		d.Fail()
		return 0
	}
	d.rest = d.rest[n:]
	return time.Duration(v)
}

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	b := d.Fixed(1)
	if b == nil {
		return 0
	}
	return b[0]
}

// Bool reads the result of AppendBool.
func (d *Decoder) Bool() bool {
	b := d.Byte()
	if b > 1 {
		d.Fail()
	}
	return b == 1
}

// Fixed reads n bytes. It returns nil if fewer remain.
func (d *Decoder) Fixed(n int) []byte {
	if n > len(d.rest) {
		d.Fail()
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// Bytes reads the result of AppendBytes.
func (d *Decoder) Bytes() []byte { return d.Fixed(d.Int()) }

// Text reads the result of AppendBytes, and returns a copy as a string.
func (d *Decoder) Text() string { return string(d.Bytes()) }

// Rest reads all remaining input.
func (d *Decoder) Rest() []byte { return d.Fixed(len(d.rest)) }
