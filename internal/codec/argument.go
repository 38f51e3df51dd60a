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

// A mark says whether a field is set.
type mark uint8

const (
	noMark mark = iota
	markSet
	markUnset
)

// markValue encodes markSet as null and markUnset as false. A reader that knows no marks ignores both like an unset
// field.
func (f *format) markValue(m mark) string {
	if f.codec == JSON {
		return [...]string{markSet: "null", markUnset: "false"}[m]
	}
	return [...]string{markSet: "\xf6", markUnset: "\xf4"}[m]
}

// markKey returns the key of the entry that marks a field. It is text, which the field's encoded key need not be.
func (f *format) markKey(key rawKey) rawKey {
	name := "\x00" + hex.EncodeToString([]byte(key))
	if f.codec == JSON {
		return rawKey(name)
	}
	return cborFormat.fieldKey(name, "")
}

// isSet reports whether the program that has encoded a struct has set one of its fields.
func (f *format) isSet(fields map[rawKey]rawValue, key rawKey) bool {
	if value, ok := fields[f.markKey(key)]; ok {
		return string(value) == f.markValue(markSet)
	}
	return !f.isUnset(fields[key])
}

// A Clarifier rewrites a result of Encode, so that DecodeAll of an older type refuses exactly the fields that are set.
// The decoded value stays the same. It is safe for concurrent use.
type Clarifier struct {
	format *format
	shape  *shape
	limit  int
	// zeros has the encoding of the zero value of each field's type.
	zeros map[reflect.Type][]byte
	// marksSet and marksUnset say which marks the type can need.
	marksSet, marksUnset bool
}

// Clarifier returns the Clarifier for V. It marks unset fields only if the result then has at most limit bytes.
// Otherwise an older type may refuse them too.
func (t *Typed[V]) Clarifier(limit int) *Clarifier {
	c := &Clarifier{format: t.format, shape: t.shape, limit: limit, zeros: make(map[reflect.Type][]byte)}
	if t.format == cborFormat || t.format == jsonFormat {
		c.inspect(t.shape, make(map[*shape]bool))
	}
	return c
}

// Clarify returns encoded with its marks. For most types, and for a nil Clarifier, it returns its argument.
func (c *Clarifier) Clarify(encoded []byte) (clarified []byte) {
	switch {
	case c == nil || (!c.marksSet && !c.marksUnset):
		return encoded
	case c.format == jsonFormat:
		clarified = c.clarifyJSON(c.shape, encoded)
	default:
		clarified, _ = c.appendItem(make([]byte, 0, len(encoded)), c.shape, encoded)
	}
	if len(clarified) > c.limit && c.marksUnset {
		onlySet := *c
		onlySet.marksUnset = false
		return onlySet.Clarify(encoded)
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
		c.marksSet = c.marksSet || f.isOptional()
		_ = guard.Call(func() error { // A marshaler may panic for the zero value, which is then never sent.
			zero := c.format.zero(field{typ: f.typ})
			c.zeros[f.typ] = zero
			c.marksUnset = c.marksUnset || (zero != nil && !c.format.isUnset(zero))
			return nil
		})
	}
}

// clarifyJSON returns a well-formed JSON value with its marks.
func (c *Clarifier) clarifyJSON(s *shape, data []byte) []byte {
	switch {
	case s == nil || s.custom: // Its unmarshaler may refuse a mark.
	case data[0] == '{' && (s.kind == kindStruct || s.kind == kindMap):
		entries := jsonFormat.splitMap(data)
		clarified := make(map[rawKey]rawValue, len(entries))
		for key, value := range entries {
			f, _ := s.entry(key)
			clarified[key] = c.clarifyJSON(f.shape, value)
			if m := c.markFor(f, value); m != noMark {
				clarified[jsonFormat.markKey(key)] = rawValue(jsonFormat.markValue(m))
			}
		}
		return must(JSON.Marshal(clarified))
	case data[0] == '[' && s.kind == kindList:
		elements := jsonFormat.splitList(data)
		for i, element := range elements {
			elements[i] = c.clarifyJSON(s.elem, element)
		}
		return must(JSON.Marshal(elements))
	}
	return data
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
		if m := c.markFor(f, value[:len(value)-len(data)]); m != noMark {
			b = append(append(b, cborFormat.markKey(rawKey(key))...), cborFormat.markValue(m)...)
			written++
		}
	}
	head := must(CBOR.Marshal(written))
	head[0] |= cborMap << 5
	return slices.Insert(b, start, head...), data
}

// markFor returns the mark that a field with the encoded item needs.
func (c *Clarifier) markFor(f field, item []byte) mark {
	isZero := !f.isPromoted && bytes.Equal(item, c.zeros[f.typ])
	switch {
	case isZero && c.marksUnset && !c.format.isUnset(item):
		return markUnset
	case !isZero && f.isOptional() && c.format.isUnset(item):
		return markSet
	}
	return noMark
}
