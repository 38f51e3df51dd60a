package codec

import (
	"cmp"
	"encoding/binary"
	"encoding/json/jsontext"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/x448/float16"
)

// The functions in this file append what the library would. They decline a value that might not come back equal, and
// then return anything in place of the bytes.

// The first bytes of the CBOR items that have no length.
const (
	cborUnsigned, cborNegative            = 0, 1 // major types
	cborFalse, cborTrue, cborNull         = 0xf4, 0xf5, 0xf6
	cborFloat16, cborFloat32, cborFloat64 = 0xf9, 0xfa, 0xfb
)

// append appends the encoding of v in the format for which p was compiled.
func (p *plan) append(b []byte, v reflect.Value, in *format) (_ []byte, ok bool) {
	if in == cborFormat {
		return p.appendCBOR(b, v, 0)
	}
	return p.appendJSON(b, v, 0)
}

func (p *plan) appendCBOR(b []byte, v reflect.Value, depth int) (_ []byte, ok bool) {
	switch p.class {
	case classBool:
		if v.Bool() {
			return append(b, cborTrue), true
		}
		return append(b, cborFalse), true
	case classInt:
		if v.Int() < 0 {
			return appendHead(b, cborNegative, uint64(^v.Int())), true //#nosec G115 -- not negative
		}
		return appendHead(b, cborUnsigned, uint64(v.Int())), true //#nosec G115 -- not negative
	case classUint:
		return appendHead(b, cborUnsigned, v.Uint()), true
	case classFloat:
		return appendFloat(b, v.Float()), !math.IsNaN(v.Float())
	case classString:
		return append(appendLength(b, cborText, v.Len()), v.String()...), true
	case classTime:
		text, ok := appendTime(make([]byte, 0, len(time.RFC3339Nano)), timeAt(v))
		if timeAt(v).IsZero() {
			return append(b, cborNull), ok && text[len(text)-1] == 'Z'
		}
		return append(appendLength(b, cborText, len(text)), text...), ok
	}
	switch {
	case depth > maxPlanDepth:
		return nil, false
	case p.class == classStruct:
		return p.appendCBORFields(b, v, depth+1)
	case p.isNullable() && v.IsNil():
		return append(b, cborNull), true
	case p.class == classBytes:
		return append(appendLength(b, cborBytes, v.Len()), v.Bytes()...), true
	case p.class == classMap:
		return p.appendEntries(appendLength(b, cborMap, v.Len()), v, cborFormat, depth+1)
	case p.class == classPointer:
		start := len(b)
		b, ok = p.elem.appendCBOR(b, v.Elem(), depth+1)
		return b, ok && b[start] != cborNull // The pointer would come back as nil.
	}
	b, ok = appendLength(b, cborList, v.Len()), true
	for i := 0; ok && i < v.Len(); i++ {
		b, ok = p.elem.appendCBOR(b, v.Index(i), depth+1)
	}
	return b, ok
}

func (p *plan) appendCBORFields(b []byte, v reflect.Value, depth int) (_ []byte, ok bool) {
	start, count := len(b), 0
	b = appendLength(b, cborMap, len(p.fields))
	end := len(b)
	for i := range p.fields {
		f := &p.fields[i]
		value := f.in(v)
		omits, ok := f.omits(value, cborFormat)
		if ok && !omits {
			b, ok = f.appendCBOR(append(b, f.label...), value, depth)
			count++
		}
		if !ok {
			return nil, false
		}
	}
	if count < len(p.fields) {
		b = slices.Replace(b, start, end, appendLength(make([]byte, 0, 9), cborMap, count)...)
	}
	return b, true
}

// appendFloat appends the shortest form that preserves f.
func appendFloat(b []byte, f float64) []byte {
	single := float32(f)
	if float64(single) != f {
		return binary.BigEndian.AppendUint64(append(b, cborFloat64), math.Float64bits(f))
	}
	if half := float16.Fromfloat32(single); half.Float32() == single {
		return binary.BigEndian.AppendUint16(append(b, cborFloat16), half.Bits())
	}
	return binary.BigEndian.AppendUint32(append(b, cborFloat32), math.Float32bits(single))
}

func appendLength(b []byte, major byte, length int) []byte {
	return appendHead(b, major, uint64(length)) //#nosec G115 -- not negative
}

func appendHead(b []byte, major byte, argument uint64) []byte {
	switch first := major<<5 | cborOneByte; {
	case argument < cborOneByte:
		return append(b, major<<5|byte(argument))
	case argument <= math.MaxUint8:
		return append(b, first, byte(argument))
	case argument <= math.MaxUint16:
		return binary.BigEndian.AppendUint16(append(b, first+1), uint16(argument))
	case argument <= math.MaxUint32:
		return binary.BigEndian.AppendUint32(append(b, first+2), uint32(argument))
	default:
		return binary.BigEndian.AppendUint64(append(b, first+3), argument)
	}
}

func (p *plan) appendJSON(b []byte, v reflect.Value, depth int) (_ []byte, ok bool) {
	switch p.class {
	case classBool:
		return strconv.AppendBool(b, v.Bool()), true
	case classInt:
		return strconv.AppendInt(b, v.Int(), 10), true
	case classUint:
		return strconv.AppendUint(b, v.Uint(), 10), true
	case classFloat:
		return jsontext.AppendFloat(b, v.Float(), p.typ.Bits()), !math.IsNaN(v.Float()) && !math.IsInf(v.Float(), 0)
	case classString:
		return appendQuoted(b, v.String())
	case classTime:
		b, ok = appendTime(append(b, '"'), timeAt(v))
		return append(b, '"'), ok
	}
	switch {
	case depth > maxPlanDepth:
		return nil, false
	case p.class == classStruct:
		b, ok = p.appendJSONFields(append(b, '{'), v, depth+1)
		return closeJSON(b, '}'), ok
	case p.isNullable() && v.IsNil():
		return append(b, "null"...), true
	case p.class == classBytes:
		return appendBase64(b, v.Bytes()), true
	case p.class == classMap:
		b, ok = p.appendEntries(append(b, '{'), v, jsonFormat, depth+1)
		return closeJSON(b, '}'), ok
	case p.class == classPointer:
		start := len(b)
		b, ok = p.elem.appendJSON(b, v.Elem(), depth+1)
		return b, ok && b[start] != 'n' // The pointer would come back as nil.
	}
	b, ok = append(b, '['), true
	for i := 0; ok && i < v.Len(); i++ {
		b, ok = p.elem.appendJSON(b, v.Index(i), depth+1)
		b = append(b, ',')
	}
	return closeJSON(b, ']'), ok
}

func (p *plan) appendJSONFields(b []byte, v reflect.Value, depth int) (_ []byte, ok bool) {
	for i := range p.fields {
		f := &p.fields[i]
		value := f.in(v)
		omits, ok := f.omits(value, jsonFormat)
		if ok && !omits {
			b, ok = f.appendJSON(append(b, f.label...), value, depth)
			b = append(b, ',')
		}
		if !ok {
			return nil, false
		}
	}
	return b, true
}

// closeJSON ends an array or an object in which a comma follows each value.
func closeJSON(b []byte, closing byte) []byte {
	if len(b) > 0 && b[len(b)-1] == ',' {
		b = b[:len(b)-1]
	}
	return append(b, closing)
}

// A span is an encoded entry of a map. The formats order entries by rank, and then by name.
type span struct {
	rank uint64
	// prefix has the first bytes of name, which decide most comparisons.
	prefix     uint64
	name       string
	start, end int
}

// appendEntries appends the entries of a map in the order of the format. In JSON, a comma follows each.
func (p *plan) appendEntries(b []byte, v reflect.Value, in *format, depth int) (_ []byte, ok bool) {
	if v.Len() == 0 {
		return b, true
	}
	start, spans := len(b), make([]span, 0, v.Len())
	key, value := reflect.New(p.key.typ).Elem(), reflect.New(p.elem.typ).Elem()
	for entries := v.MapRange(); entries.Next(); {
		key.SetIterKey(entries)
		value.SetIterValue(entries)
		s := span{start: len(b)}
		if in == cborFormat {
			b, _ = p.key.appendCBOR(b, key, depth)
			major, argument, _ := readHead(b[s.start:])
			if s.rank = argument; major == cborNegative {
				s.rank |= 1 << 63
			} else if major == cborText {
				s.name = key.String()
			}
			b, ok = p.elem.appendCBOR(b, value, depth)
		} else {
			s.name = p.key.nameOf(key)
			if b, ok = appendQuoted(b, s.name); ok {
				b, ok = p.elem.appendJSON(append(b, ':'), value, depth)
			}
			b = append(b, ',')
		}
		if !ok {
			return nil, false
		}
		var prefix [8]byte
		copy(prefix[:], s.name)
		s.prefix, s.end = binary.BigEndian.Uint64(prefix[:]), len(b)
		spans = append(spans, s)
	}
	slices.SortFunc(spans, func(a, b span) int {
		switch {
		case a.rank != b.rank:
			return cmp.Compare(a.rank, b.rank)
		case a.prefix != b.prefix:
			return cmp.Compare(a.prefix, b.prefix)
		}
		return strings.Compare(a.name, b.name)
	})
	end := len(b)
	b = slices.Grow(b, end-start)
	for _, s := range spans {
		b = append(b, b[s.start:s.end]...)
	}
	return append(b[:start], b[end:]...), true
}

// nameOf returns the name that JSON gives the key of a map.
func (p *plan) nameOf(key reflect.Value) string {
	switch p.class {
	case classInt:
		return strconv.FormatInt(key.Int(), 10)
	case classUint:
		return strconv.FormatUint(key.Uint(), 10)
	}
	return key.String()
}
