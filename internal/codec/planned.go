package codec

import (
	"bytes"
	"reflect"
	"sync"
	"unicode/utf8"
)

// This file applies the plans of a Typed. Each method either declines, or has the result of the general path.

// buffers has the memory in which plans write, so that each result needs one allocation of its own size.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// write passes the encoding of *v to use, which must not retain it. p is the plan for the format, or nil.
func write[V any](p *plan, in *format, v *V, use func(encoded []byte)) (ok bool) {
	if p == nil {
		return false
	}
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	encoded, ok := p.append((*buffer)[:0], reflect.ValueOf(v).Elem(), in)
	if ok {
		use(encoded)
	}
	if ok && cap(encoded) <= 4*MaxJSONValueBytes {
		*buffer = encoded
	}
	return ok
}

// encodeByPlan is Encode.
func (t *Typed[V]) encodeByPlan(v *V) (data []byte, ok bool) {
	ok = write(t.plan, t.format, v, func(encoded []byte) { data = bytes.Clone(encoded) })
	return data, ok
}

// decodeByPlan is Decode. isWhole means that data is the encoding of v. With needsJSON, it declines a value that
// checkJSONCarries might refuse.
func (t *Typed[V]) decodeByPlan(data []byte, needsJSON bool) (_ V, isWhole, ok bool) {
	var zero V
	if t.plan == nil {
		return zero, false, false
	}
	v := new(V)
	if t.format == cborFormat {
		r := cborReader{needsJSON: needsJSON}
		ok = r.readAll(t.plan, data, reflect.ValueOf(v).Elem())
		return *v, !r.lacksFields, ok
	}
	if t.plan.readJSON(data, reflect.ValueOf(v).Elem()) {
		write(t.plan, jsonFormat, v, func(encoded []byte) { ok = bytes.Equal(encoded, data) })
	}
	return *v, true, ok
}

// parseByPlan is FromJSON without a current value. It also returns the result of Encode.
func (t *Typed[V]) parseByPlan(body []byte) (v V, data []byte, ok bool) {
	if t.jsonPlan == nil || !t.jsonPlan.readJSON(body, reflect.ValueOf(&v).Elem()) {
		return v, nil, false
	}
	if content, isBytes := any(&v).(*[]byte); isBytes && *content == nil { // ToJSON never shows it as null.
		return v, nil, false
	}
	if t.IsRaw() {
		data, ok = must(t.codec.Marshal(&v)), true
	} else {
		data, ok = t.encodeByPlan(&v)
	}
	return v, data, ok && len(data) <= MaxJSONValueBytes
}

// carriesByPlan reports true only if stored is the encoding of its value, all of which ToJSON shows.
func (t *Typed[V]) carriesByPlan(stored []byte) bool {
	if t.jsonPlan == nil {
		return false
	}
	if t.IsRaw() {
		return t.jsonPlan.class == classBytes || utf8.Valid(stored)
	}
	if t.plan != nil && t.format == cborFormat {
		r := cborReader{needsJSON: true, onlyChecks: true}
		return r.readAll(t.plan, stored, reflect.New(t.plan.typ).Elem()) && !r.lacksFields
	}
	_, isWhole, ok := t.decodeByPlan(stored, true)
	return ok && isWhole
}

// AppendWholeJSON is AppendStoredJSON for a value for which JSONCarries is true, at the cost of only the former. It may
// report false for any value, and then returns dst.
func (t *Typed[V]) AppendWholeJSON(dst, stored []byte) (b []byte, ok bool) {
	switch {
	case t.jsonPlan == nil:
	case t.IsRaw() && t.jsonPlan.class == classBytes:
		return appendBase64(dst, stored), true
	case t.IsRaw():
		b, ok = appendQuoted(dst, stored)
	default:
		if v, isWhole, isDecoded := t.decodeByPlan(stored, true); isDecoded && isWhole {
			b, err := t.AppendJSON(dst, v)
			return b, err == nil
		}
	}
	if !ok {
		return dst, false
	}
	return b, true
}
