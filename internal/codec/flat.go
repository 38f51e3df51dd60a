package codec

import "reflect"

// Flat converts numbers, booleans, and structs of those and of strings, to and from CBOR, in the caller's memory. The
// items of a large batch are usually that simple, and allocations would cost more than the function that they are for.
//
// Invariant: a method either reports false, or has the result of Encode or DecodeAll. A nil Flat always reports false.
// It is safe for concurrent use.
type Flat[V any] struct{ plan *plan }

// Flat returns the fast conversion for V, or nil if there is none.
func (t *Typed[V]) Flat() *Flat[V] {
	if t.format != cborFormat || t.plan == nil || !t.plan.isFlat() {
		return nil
	}
	return &Flat[V]{t.plan}
}

// isFlat reports whether each encoding has all parts of the type, none of which needs a mark of a Clarifier.
func (p *plan) isFlat() bool {
	for _, f := range p.fields {
		if f.class > classString || len(f.index) > 1 || f.omitsEmpty || f.omitsZero {
			return false
		}
	}
	return p.class <= classString || (p.class == classStruct && len(p.fields) == p.typ.NumField())
}

// Append appends the encoding of *v to b.
func (f *Flat[V]) Append(b []byte, v *V) (_ []byte, ok bool) {
	if f == nil {
		return nil, false
	}
	return f.plan.appendCBOR(b, reflect.ValueOf(v).Elem(), 0)
}

// Decode sets *v to the value that data encodes. It may change *v even if it reports false.
func (f *Flat[V]) Decode(data []byte, v *V) (ok bool) {
	var r cborReader
	return f != nil && r.readAll(f.plan, data, reflect.ValueOf(v).Elem()) && !r.lacksFields
}
