package codec

import (
	"math"
	"reflect"
)

// A copier produces the value that a round trip through CBOR would, at a fraction of the cost. For example, it copies
// a list of 500 structs of strings and integers with one allocation, where the decoder needs one for each string.
//
// It supports the types that Encode need not read back, so it meets no interfaces and no marshalers. Like a decoded
// value, a copy has nothing in the fields that are not stored, and no two of its pointers, slices or maps share memory.
// A library for deep copies would preserve both.
type copier struct {
	// isFlat means that an assignment copies a value of the type.
	isFlat bool
	// elem copies the elements of a list or a map, or the target of a pointer.
	elem *copier
	// fields are the stored fields of a struct.
	fields []fieldCopier
}

type fieldCopier struct {
	*copier
	index      int
	omitsEmpty bool
}

// newCopier returns the copier for t. started has those of the types seen so far, which ends a recursive type.
func newCopier(t reflect.Type, started map[reflect.Type]*copier) *copier {
	if c := started[t]; c != nil {
		return c
	}
	c := &copier{}
	started[t] = c
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		c.elem = newCopier(t.Elem(), started)
		c.isFlat = t.Kind() == reflect.Array && c.elem.isFlat
	case reflect.Struct:
		isFlat := true
		for f := range t.Fields() {
			if cborFormat.skips(f) {
				isFlat = false
				continue
			}
			_, options := cborFormat.parseTag(f)
			field := fieldCopier{newCopier(f.Type, started), f.Index[0], options == "omitempty"}
			c.fields = append(c.fields, field)
			isFlat = isFlat && field.isFlat
		}
		c.isFlat = isFlat
	case reflect.Float32, reflect.Float64: // copy must look for NaN.
	default:
		c.isFlat = true
	}
	return c
}

// copy sets the zero value target to a copy of source, which Encode must have accepted. It reports false if only the
// decoder can tell the result, as for the bits of a NaN, or for an empty slice that may come back as nil.
func (c *copier) copy(target, source reflect.Value) bool {
	// Of an embedded struct with an unexported type, only the fields can be set.
	if c.isFlat && target.CanSet() {
		target.Set(source)
		return true
	}
	switch source.Kind() {
	case reflect.Float32, reflect.Float64:
		target.SetFloat(source.Float())
		return !math.IsNaN(source.Float())
	case reflect.Struct:
		return c.copyFields(target, source)
	case reflect.Array:
		return c.copyElements(target, source)
	}
	switch {
	case source.IsNil():
		return true
	case source.Kind() == reflect.Pointer:
		target.Set(reflect.New(source.Type().Elem()))
		return c.elem.copy(target.Elem(), source.Elem())
	case source.Kind() == reflect.Slice:
		target.Set(reflect.MakeSlice(source.Type(), source.Len(), source.Len()))
		return c.copyElements(target, source)
	}
	return c.copyEntries(target, source)
}

func (c *copier) copyFields(target, source reflect.Value) bool {
	for _, field := range c.fields {
		value := source.Field(field.index)
		if field.omitsEmpty && isEmptyButNotZero(value) {
			return false
		}
		if !field.copy(target.Field(field.index), value) {
			return false
		}
	}
	return true
}

// isEmptyButNotZero finds the values that omitempty may change: an empty slice or map, and a negative zero.
func isEmptyButNotZero(v reflect.Value) bool {
	if v.Kind() == reflect.Slice || v.Kind() == reflect.Map {
		return v.Len() == 0 && !v.IsNil()
	}
	return v.CanFloat() && v.Float() == 0 && math.Signbit(v.Float())
}

func (c *copier) copyElements(target, source reflect.Value) bool {
	if c.elem.isFlat {
		reflect.Copy(target, source)
		return true
	}
	for i := range source.Len() {
		if !c.elem.copy(target.Index(i), source.Index(i)) {
			return false
		}
	}
	return true
}

// copyEntries copies a map. Its keys are strings or integers.
func (c *copier) copyEntries(target, source reflect.Value) bool {
	target.Set(reflect.MakeMapWithSize(source.Type(), source.Len()))
	element := reflect.New(source.Type().Elem()).Elem()
	for key, value := range source.Seq2() {
		element.SetZero()
		if !c.elem.copy(element, value) {
			return false
		}
		target.SetMapIndex(key, element)
	}
	return true
}
