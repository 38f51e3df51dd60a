package codec

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"reflect"
	"slices"

	"github.com/x448/float16"
)

// The first bytes of the CBOR items that have no length.
const (
	cborUnsigned, cborNegative            = 0, 1 // major types
	cborFalse, cborTrue                   = 0xf4, 0xf5
	cborFloat16, cborFloat32, cborFloat64 = 0xf9, 0xfa, 0xfb
)

// Flat converts numbers, booleans, and structs of those and of strings, to and from CBOR. The items of a large batch
// are usually that simple, and the general conversion would cost more than the function that they are for.
//
// Invariant: a method either reports false, or has the result of Encode or DecodeAll. A nil Flat always reports false.
// It is safe for concurrent use.
type Flat[V any] struct {
	// fields is nil unless V is a struct. It has the order of the encoding.
	fields []flatField
	head   []byte // of the struct's map
}

type flatField struct {
	index int
	key   []byte
}

// Flat returns the fast conversion for V, or nil if there is none.
func (t *Typed[V]) Flat() *Flat[V] {
	typ := reflect.TypeFor[V]()
	if t.format != cborFormat || t.readBack {
		return nil
	}
	if isScalar(typ) {
		return &Flat[V]{}
	}
	if typ.Kind() != reflect.Struct || t.shape.kind != kindStruct {
		return nil
	}
	f := &Flat[V]{fields: []flatField{}}
	for field := range typ.Fields() {
		name, options := cborFormat.parseTag(field)
		if cborFormat.skips(field) || field.Anonymous || options != "" || !isScalar(field.Type) {
			return nil
		}
		key := cborFormat.fieldKey(cmp.Or(name, field.Name), "")
		f.fields = append(f.fields, flatField{index: field.Index[0], key: []byte(key)})
	}
	slices.SortFunc(f.fields, func(a, b flatField) int { return bytes.Compare(a.key, b.key) })
	f.head = appendHead(nil, cborMap, uint64(len(f.fields)))
	return f
}

func isScalar(t reflect.Type) bool {
	zero := reflect.Zero(t)
	return zero.CanInt() || zero.CanUint() || zero.CanFloat() || t.Kind() == reflect.Bool || t.Kind() == reflect.String
}

// Append appends the encoding of *v to b.
func (f *Flat[V]) Append(b []byte, v *V) (_ []byte, ok bool) {
	if f == nil {
		return nil, false
	}
	value := reflect.ValueOf(v).Elem()
	if f.fields == nil {
		return appendScalar(b, value)
	}
	b = append(b, f.head...)
	for _, field := range f.fields {
		if b, ok = appendScalar(append(b, field.key...), value.Field(field.index)); !ok {
			return nil, false
		}
	}
	return b, true
}

// Decode sets *v to the value that data encodes. It may change *v even if it reports false.
func (f *Flat[V]) Decode(data []byte, v *V) (ok bool) {
	if f == nil {
		return false
	}
	value := reflect.ValueOf(v).Elem()
	if f.fields == nil {
		data, ok = cutScalar(data, value)
		return ok && len(data) == 0
	}
	data, ok = bytes.CutPrefix(data, f.head)
	for i := 0; ok && i < len(f.fields); i++ {
		if data, ok = bytes.CutPrefix(data, f.fields[i].key); ok {
			data, ok = cutScalar(data, value.Field(f.fields[i].index))
		}
	}
	return ok && len(data) == 0
}

func appendScalar(b []byte, v reflect.Value) (_ []byte, ok bool) {
	switch {
	case v.Kind() == reflect.String:
		return append(appendHead(b, cborText, uint64(v.Len())), v.String()...), true //#nosec G115 -- a length
	case v.CanInt() && v.Int() < 0:
		return appendHead(b, cborNegative, uint64(^v.Int())), true //#nosec G115 -- not negative
	case v.CanInt():
		return appendHead(b, cborUnsigned, uint64(v.Int())), true //#nosec G115 -- not negative
	case v.CanUint():
		return appendHead(b, cborUnsigned, v.Uint()), true
	case v.CanFloat():
		return appendFloat(b, v.Float()), !math.IsNaN(v.Float())
	case v.Bool():
		return append(b, cborTrue), true
	}
	return append(b, cborFalse), true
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

// cutScalar sets v to the first item of data, if that fits exactly, and returns what follows the item.
func cutScalar(data []byte, v reflect.Value) (rest []byte, ok bool) {
	if !hasHead(data) {
		return nil, false
	}
	major, argument, rest := readHead(data)
	signed := int64(argument) //#nosec G115 -- the cases check the sign
	switch first := data[0]; {
	case major == cborText && v.Kind() == reflect.String && argument <= uint64(len(rest)):
		v.SetString(string(rest[:argument]))
		rest = rest[argument:]
	case major == cborUnsigned && v.CanInt() && signed >= 0 && !v.OverflowInt(signed):
		v.SetInt(signed)
	case major == cborNegative && v.CanInt() && signed >= 0 && !v.OverflowInt(^signed):
		v.SetInt(^signed)
	case major == cborUnsigned && v.CanUint() && !v.OverflowUint(argument):
		v.SetUint(argument)
	case (first == cborFalse || first == cborTrue) && v.Kind() == reflect.Bool:
		v.SetBool(first == cborTrue)
	case first == cborFloat16 && v.CanFloat():
		v.SetFloat(float64(float16.Frombits(uint16(argument)).Float32())) //#nosec G115 -- it has two bytes
	case first == cborFloat32 && v.CanFloat():
		v.SetFloat(float64(math.Float32frombits(uint32(argument)))) //#nosec G115 -- it has four bytes
	case first == cborFloat64 && v.Kind() == reflect.Float64:
		v.SetFloat(math.Float64frombits(argument))
	default:
		return nil, false
	}
	return rest, true
}

// hasHead reports whether data begins with the complete head of an item of a definite length.
func hasHead(data []byte) bool {
	if len(data) == 0 {
		return false
	}
	low := data[0] & cborIndefinite
	return low < cborOneByte || (low <= cborOneByte+3 && len(data) > 1<<(low-cborOneByte))
}
