package codec

import (
	"bytes"
	"math"
	"reflect"
	"time"
	"unicode/utf8"

	"github.com/x448/float16"
)

// A cborReader decodes only what appendCBOR writes, except that a struct may lack fields. It thus declines another
// type, such as an integer in place of a float, and also unknown fields, another order, and a longer form of a number.
type cborReader struct {
	rest []byte
	// elements is how many more elements and entries the data can have. It bounds the memory that false lengths cost.
	elements int
	// needsJSON makes the reader decline a value that JSON cannot show.
	needsJSON bool
	// onlyChecks means that the caller drops the value. Its maps and strings then only show whether they are empty.
	onlyChecks bool
	// lacksFields means that the encoding of the result has more fields than the data.
	lacksFields bool
}

// readAll sets the zero value v to the only item of data. It may change v even if it declines.
func (r *cborReader) readAll(p *plan, data []byte, v reflect.Value) (ok bool) {
	r.rest, r.elements = data, len(data)
	return r.read(p, v, 0) && len(r.rest) == 0
}

func (r *cborReader) read(p *plan, v reflect.Value, depth int) (ok bool) {
	if len(r.rest) == 0 || depth > maxPlanDepth {
		return false
	}
	switch first := r.rest[0]; {
	case first == cborNull:
		r.rest = r.rest[1:]
		return p.isNullable() || p.class == classTime
	case p.class == classBool:
		r.rest = r.rest[1:]
		v.SetBool(first == cborTrue)
		return first == cborFalse || first == cborTrue
	case p.class == classFloat:
		return r.readFloat(v)
	case p.class == classPointer:
		v.Set(reflect.New(p.elem.typ))
		return r.read(p.elem, v.Elem(), depth+1)
	}
	major, argument, ok := r.readHead()
	switch signed := int64(argument); { //#nosec G115 -- the cases check the sign
	case !ok:
		return false
	case p.class == classUint:
		v.SetUint(argument)
		return major == cborUnsigned && v.Uint() == argument
	case p.class == classInt:
		if ok = signed >= 0 && major <= cborNegative; major == cborNegative {
			signed = ^signed
		}
		v.SetInt(signed)
		return ok && v.Int() == signed
	case argument > uint64(len(r.rest)):
		return false
	case major == cborText, major == cborBytes:
		content := r.rest[:signed]
		r.rest = r.rest[signed:]
		return (major == cborBytes) == (p.class == classBytes) && r.setContent(p, v, content)
	case major == cborMap && p.class == classStruct:
		return r.readFields(p, v, int(signed), depth+1)
	case major == cborMap && p.class == classMap:
		return r.reserve(int(signed)) && r.readEntries(p, v, int(signed), depth+1)
	case major == cborList && p.class == classList:
		return r.reserve(int(signed)) && r.readElements(p, v, int(signed), depth+1)
	}
	return false
}

func (r *cborReader) reserve(elements int) (ok bool) {
	r.elements -= elements
	return r.elements >= 0
}

// readHead reads the head of an item, which must have its shortest form.
func (r *cborReader) readHead() (major byte, argument uint64, ok bool) {
	data := r.rest
	if low := data[0] & cborIndefinite; low < cborOneByte {
		r.rest = data[1:]
		return data[0] >> 5, uint64(low), true
	}
	if !hasHead(data) {
		return 0, 0, false
	}
	major, argument, r.rest = readHead(data)
	return major, argument, len(appendHead(make([]byte, 0, 9), major, argument)) == len(data)-len(r.rest)
}

// hasHead reports whether data, which is not empty, begins with the complete head of an item of a definite length.
func hasHead(data []byte) bool {
	low := data[0] & cborIndefinite
	return low < cborOneByte || (low <= cborOneByte+3 && len(data) > 1<<(low-cborOneByte))
}

func (r *cborReader) readFloat(v reflect.Value) (ok bool) {
	data := r.rest
	if !hasHead(data) {
		return false
	}
	var bits uint64
	switch _, bits, r.rest = readHead(data); data[0] {
	case cborFloat16:
		v.SetFloat(float64(float16.Frombits(uint16(bits)).Float32())) //#nosec G115 -- it has two bytes
	case cborFloat32:
		v.SetFloat(float64(math.Float32frombits(uint32(bits)))) //#nosec G115 -- it has four bytes
	case cborFloat64:
		v.SetFloat(math.Float64frombits(bits))
	default:
		return false
	}
	f := v.Float()
	return !math.IsNaN(f) && !(r.needsJSON && math.IsInf(f, 0)) &&
		(data[0] == cborFloat16 || bytes.HasPrefix(data, appendFloat(make([]byte, 0, 9), f)))
}

// setContent sets v to the content of a text string or a byte string.
func (r *cborReader) setContent(p *plan, v reflect.Value, content []byte) (ok bool) {
	switch {
	case p.class == classString:
		if r.onlyChecks && len(content) > 0 {
			v.SetString("not empty")
		} else {
			v.SetString(string(content))
		}
		return !r.needsJSON || utf8.Valid(content)
	case p.class == classTime:
		t := timeAt(v)
		if t.UnmarshalText(content) != nil || t.IsZero() {
			return false
		}
		text, ok := appendTime(make([]byte, 0, len(time.RFC3339Nano)), t)
		return ok && bytes.Equal(text, content)
	case p.class != classBytes:
		return false
	case p.isNullable():
		v.SetBytes(bytes.Clone(content))
		return true
	}
	return copy(v.Bytes(), content) == len(content) && len(content) == v.Len()
}

func (r *cborReader) readFields(p *plan, v reflect.Value, count, depth int) (ok bool) {
	for i := range p.fields {
		f := &p.fields[i]
		value := f.in(v)
		isPresent := count > 0 && len(r.rest) >= len(f.label) && string(r.rest[:len(f.label)]) == f.label
		if isPresent {
			r.rest, count = r.rest[len(f.label):], count-1
			if !r.read(f.plan, value, depth) {
				return false
			}
		}
		omits, ok := f.omits(value, cborFormat)
		if !ok || (isPresent && omits) {
			return false
		}
		r.lacksFields = r.lacksFields || (!isPresent && !omits)
	}
	return count == 0
}

func (r *cborReader) readElements(p *plan, v reflect.Value, count, depth int) (ok bool) {
	if p.isNullable() {
		v.Set(reflect.MakeSlice(p.typ, count, count))
	}
	ok = v.Len() == count
	for i := 0; ok && i < count; i++ {
		ok = r.read(p.elem, v.Index(i), depth)
	}
	return ok
}

func (r *cborReader) readEntries(p *plan, v reflect.Value, count, depth int) (ok bool) {
	kept := count
	if r.onlyChecks {
		kept = min(count, 1)
	}
	v.Set(reflect.MakeMapWithSize(p.typ, kept))
	key, value := reflect.New(p.key.typ).Elem(), reflect.New(p.elem.typ).Elem()
	var previous []byte
	for i := range count {
		start := r.rest
		if !r.read(p.key, key, depth) {
			return false
		}
		encodedKey := start[:len(start)-len(r.rest)]
		value.SetZero()
		if bytes.Compare(previous, encodedKey) >= 0 || !r.read(p.elem, value, depth) {
			return false
		}
		if i < kept {
			v.SetMapIndex(key, value)
		}
		previous = encodedKey
	}
	return true
}
