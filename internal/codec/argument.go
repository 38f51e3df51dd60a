package codec

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// DecodeAll has to tell from its bytes whether an unknown field is set, which fails in two cases. A pointer to 0 is
// set, but looks like an unset number. A struct or an array with only zeros is unset, but looks like a pointer to one.
// Only the sender knows the type, so it adds an entry to the struct that marks such a field as set or as unset.

// cborNull is the encoding of nil.
const cborNull = "\xf6"

// The values of a mark are null and false, so a reader that knows no marks ignores it like an unset field.
const markSet, markUnset = cborNull, "\xf4"

// markOf returns the key of the entry that marks a field. It is text, which the field's encoded key need not be.
func markOf(key rawKey) rawKey {
	return rawKey(must(CBOR.Marshal("\x00" + hex.EncodeToString([]byte(key)))))
}

// isSet reports whether the program that has encoded a struct has set one of its fields.
func (f *format) isSet(fields map[rawKey]rawValue, key rawKey) bool {
	if mark, ok := fields[markOf(key)]; ok {
		return string(mark) == markSet
	}
	return !f.isUnset(fields[key])
}

// A Clarifier rewrites a result of Encode, so that DecodeAll of an older type refuses exactly the fields that are set.
// The decoded value stays the same. It is safe for concurrent use.
type Clarifier struct {
	shape       *shape
	limit       int
	hasPointers bool
	// zeros has the encoding of the zero value of each field's type, unless that looks unset.
	zeros map[reflect.Type][]byte
}

// Clarifier returns the Clarifier for V. It marks unset fields only if the result then has at most limit bytes.
// Otherwise an older type may refuse them too.
func (t *Typed[V]) Clarifier(limit int) *Clarifier {
	c := &Clarifier{shape: t.shape, limit: limit, zeros: make(map[reflect.Type][]byte)}
	if t.format == cborFormat {
		c.inspect(t.shape, make(map[*shape]bool))
	}
	if limit == 0 {
		c.zeros = nil
	}
	return c
}

// Clarify returns encoded with its marks. For most types, and for a nil Clarifier, it returns its argument.
func (c *Clarifier) Clarify(encoded []byte) []byte {
	if c == nil || (!c.hasPointers && len(c.zeros) == 0) {
		return encoded
	}
	clarified, _ := c.appendItem(make([]byte, 0, len(encoded)), c.shape, encoded)
	if len(clarified) > c.limit && len(c.zeros) > 0 {
		clarified, _ = new(Clarifier).appendItem(clarified[:0], c.shape, encoded)
	}
	return clarified
}

func (c *Clarifier) inspect(s *shape, seen map[*shape]bool) {
	if s == nil || seen[s] {
		return
	}
	seen[s] = true
	c.inspect(s.elem, seen)
	for _, f := range s.fields {
		c.inspect(f.shape, seen)
		c.hasPointers = c.hasPointers || isNullable(f.typ)
		_ = guard.Call(func() error { // A marshaler may panic for the zero value, which is then never sent.
			if zero := cborFormat.zero(f); zero != nil && !cborFormat.isUnset(zero) {
				c.zeros[f.typ] = zero
			}
			return nil
		})
	}
}

func isNullable(t reflect.Type) bool {
	return t != nil && (t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface)
}

// appendItem appends the clarified first item of well-formed CBOR to b, and returns what follows that item.
func (c *Clarifier) appendItem(b []byte, s *shape, data []byte) (_, rest []byte) {
	major, length, rest := readHead(data)
	switch {
	case s.custom: // Its unmarshaler may refuse a mark.
	case major == cborMap && s.kind == kindStruct:
		return c.appendFields(b, s, length, rest)
	case (major == cborMap && s.kind == kindMap) || (major == cborList && s.kind == kindList):
		b = append(b, data[:len(data)-len(rest)]...)
		for range length {
			if major == cborMap {
				var key []byte
				key, rest = cutItem(rest)
				b = append(b, key...)
			}
			b, rest = c.appendItem(b, s.elem, rest)
		}
		return b, rest
	}
	item, rest := cutItem(data)
	return append(b, item...), rest
}

// appendFields is appendItem for the given number of fields of a struct.
func (c *Clarifier) appendFields(b []byte, s *shape, count uint64, data []byte) (_, rest []byte) {
	start, written := len(b), count
	for range count {
		key, value := cutItem(data)
		f, ok := s.fields[rawKey(key)]
		if !ok {
			f.shape = unknownShape // The library names a few fields in its own way.
		}
		b, data = c.appendItem(append(b, key...), f.shape, value)
		if mark := c.markFor(f.typ, value[:len(value)-len(data)]); mark != "" {
			b = append(append(b, markOf(rawKey(key))...), mark...)
			written++
		}
	}
	head := must(CBOR.Marshal(written))
	head[0] |= cborMap << 5
	return slices.Insert(b, start, head...), data
}

// markFor returns the value of the mark for a field of type t with the encoded item, or "" if it needs none.
func (c *Clarifier) markFor(t reflect.Type, item []byte) string {
	switch {
	case bytes.Equal(item, c.zeros[t]):
		return markUnset
	case isNullable(t) && string(item) != cborNull && cborFormat.isUnset(item):
		return markSet
	}
	return ""
}
