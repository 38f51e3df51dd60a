package codec

import (
	"bytes"
	"encoding/base64"
	"encoding/json/jsontext"
	"reflect"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"
)

// A jsonReader parses only documents of which the resulting value shows everything. It declines unknown and repeated
// names, names in another case, a null for what cannot be nil, invalid Unicode, and numbers that would change.
type jsonReader struct{ rest []byte }

var strictBase64 = base64.StdEncoding.Strict()

// readJSON sets the zero value v to the only value of a document. It may change v even if it declines.
func (p *plan) readJSON(document []byte, v reflect.Value) (ok bool) {
	r := jsonReader{document}
	ok = r.read(p, v, 0)
	r.skipSpace()
	return ok && len(r.rest) == 0
}

func (r *jsonReader) read(p *plan, v reflect.Value, depth int) (ok bool) {
	r.skipSpace()
	if depth > maxPlanDepth {
		return false
	}
	if p.isNullable() && r.take("null") {
		return true
	}
	switch p.class {
	case classBool:
		v.SetBool(r.take("true"))
		return v.Bool() || r.take("false")
	case classInt, classUint:
		return p.setInteger(v, r.readNumber())
	case classFloat:
		return p.setFloat(v, r.readNumber())
	case classString:
		text, _, ok := r.readString()
		v.SetString(string(text))
		return ok
	case classTime:
		text, hasEscapes, ok := r.readString()
		if !ok || hasEscapes || timeAt(v).UnmarshalText(text) != nil {
			return false
		}
		shown, ok := appendTime(make([]byte, 0, len(time.RFC3339Nano)), timeAt(v))
		return ok && (bytes.Equal(text, shown) || !belowNanosecond.Match(text))
	case classBytes:
		text, hasEscapes, ok := r.readString()
		content, err := strictBase64.AppendDecode([]byte{}, text)
		v.SetBytes(content)
		return ok && !hasEscapes && err == nil
	case classPointer:
		v.Set(reflect.New(p.elem.typ))
		return r.read(p.elem, v.Elem(), depth+1)
	case classList:
		return r.readElements(p, v, depth+1)
	case classMap:
		return r.readEntries(p, v, depth+1)
	}
	return r.readFields(p, v, depth+1)
}

func (r *jsonReader) skipSpace() {
	for len(r.rest) > 0 && (r.rest[0] == ' ' || r.rest[0] == '\n' || r.rest[0] == '\t' || r.rest[0] == '\r') {
		r.rest = r.rest[1:]
	}
}

// take reads a token if it comes next.
func (r *jsonReader) take(token string) bool {
	if len(r.rest) < len(token) || string(r.rest[:len(token)]) != token {
		return false
	}
	r.rest = r.rest[len(token):]
	return true
}

// takeMark reads a bracket, a comma or a colon if it comes next, after any space.
func (r *jsonReader) takeMark(mark byte) bool {
	if r.skipSpace(); len(r.rest) == 0 || r.rest[0] != mark {
		return false
	}
	r.rest = r.rest[1:]
	return true
}

// readEach reads an array or an object, and calls readOne for each of its elements or members.
func (r *jsonReader) readEach(opening, closing byte, readOne func() bool) (ok bool) {
	if !r.takeMark(opening) {
		return false
	}
	for isFirst := true; !r.takeMark(closing); isFirst = false {
		if (!isFirst && !r.takeMark(',')) || !readOne() {
			return false
		}
	}
	return true
}

// readString returns the text of a string. It may be part of the document.
func (r *jsonReader) readString() (text []byte, hasEscapes, ok bool) {
	r.skipSpace()
	data := r.rest
	if len(data) == 0 || data[0] != '"' {
		return nil, false, false
	}
	isASCII := true
	for i := 1; i < len(data); i++ {
		if i += plainLength(data[i:]); i == len(data) || data[i] < ' ' {
			break
		}
		switch c := data[i]; {
		case c == '\\':
			hasEscapes = true
			i++
		case c != '"':
			isASCII = false
		case hasEscapes:
			r.rest = data[i+1:]
			text, err := jsontext.AppendUnquote(nil, data[:i+1])
			return text, true, err == nil
		default:
			r.rest = data[i+1:]
			return data[1:i], false, isASCII || utf8.Valid(data[1:i])
		}
	}
	return nil, false, false
}

// readNumber returns the text of a number, or nil if none comes next.
func (r *jsonReader) readNumber() []byte {
	data := r.rest
	r.take("-")
	ok := r.take("0") || r.takeDigits()
	if r.take(".") {
		ok = ok && r.takeDigits()
	}
	if r.take("e") || r.take("E") {
		_ = r.take("-") || r.take("+")
		ok = ok && r.takeDigits()
	}
	if !ok {
		return nil
	}
	return data[:len(data)-len(r.rest)]
}

func (r *jsonReader) takeDigits() bool {
	i := 0
	for i < len(r.rest) && r.rest[i] >= '0' && r.rest[i] <= '9' {
		i++
	}
	r.rest = r.rest[i:]
	return i > 0
}

func (p *plan) setInteger(v reflect.Value, text []byte) (ok bool) {
	if p.class == classUint {
		n, err := strconv.ParseUint(string(text), 10, 64)
		v.SetUint(n)
		return err == nil && v.Uint() == n
	}
	n, err := strconv.ParseInt(string(text), 10, 64)
	v.SetInt(n)
	return err == nil && v.Int() == n
}

func (p *plan) setFloat(v reflect.Value, text []byte) (ok bool) {
	bits, safeDigits := p.typ.Bits(), 15 // A float preserves any number with so few digits.
	if bits == 32 {
		safeDigits = 6
	}
	f, err := strconv.ParseFloat(string(text), bits)
	v.SetFloat(f)
	if err != nil || (len(text) <= safeDigits && bytes.IndexByte(text, 'e') < 0 && bytes.IndexByte(text, 'E') < 0) {
		return err == nil
	}
	shown := jsontext.AppendFloat(make([]byte, 0, 32), f, bits)
	return bytes.Equal(text, shown) ||
		isSameNumber(&shape{kind: p.typ.Kind().String()}, parseDecimal(string(text)), parseDecimal(string(shown)))
}

func (r *jsonReader) readElements(p *plan, v reflect.Value, depth int) (ok bool) {
	isSlice, count := p.isNullable(), 0
	ok = r.readEach('[', ']', func() bool {
		if count++; isSlice {
			v.Grow(1)
			v.SetLen(count)
		}
		return count <= min(v.Len(), MaxJSONValueBytes) && r.read(p.elem, v.Index(count-1), depth)
	})
	if isSlice && count == 0 {
		v.Set(reflect.MakeSlice(p.typ, 0, 0))
	}
	return ok && count == v.Len()
}

func (r *jsonReader) readEntries(p *plan, v reflect.Value, depth int) (ok bool) {
	const minEntryBytes = len(`"":0,`)
	expected := int(p.lastLength.Swap(0)) // Each length serves once, so wrong guesses cost no more than the maps did.
	v.Set(reflect.MakeMapWithSize(p.typ, min(expected, len(r.rest)/minEntryBytes)))
	defer func() { p.lastLength.Store(int64(v.Len())) }()
	key, value := reflect.New(p.key.typ).Elem(), reflect.New(p.elem.typ).Elem()
	return r.readEach('{', '}', func() bool {
		name, _, ok := r.readString()
		if p.key.class == classString {
			key.SetString(string(name))
		} else {
			ok = ok && p.key.setInteger(key, name) && p.key.nameOf(key) == string(name)
		}
		value.SetZero()
		if !ok || !r.takeMark(':') || !r.read(p.elem, value, depth) {
			return false
		}
		before := v.Len()
		v.SetMapIndex(key, value)
		return v.Len() > before
	})
}

func (r *jsonReader) readFields(p *plan, v reflect.Value, depth int) (ok bool) {
	var seen [maxPlanFields]bool
	i := -1
	return r.readEach('{', '}', func() bool {
		// Most documents have the fields in the order of the type.
		if i++; i == len(p.fields) || !r.take(p.fields[i].label) {
			name, _, ok := r.readString()
			i = slices.IndexFunc(p.fields, func(f planField) bool { return f.name == string(name) })
			if !ok || i < 0 || !r.takeMark(':') {
				return false
			}
		}
		isRepeated := seen[i]
		seen[i] = true
		return !isRepeated && r.read(p.fields[i].plan, p.fields[i].in(v), depth)
	})
}
