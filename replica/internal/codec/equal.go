package codec

import (
	"bytes"
	"math"
	"math/big"
	"reflect"
	"time"

	"google.golang.org/protobuf/proto"
)

// difference returns the path of a position at which two values of one type differ. Unlike
// reflect.DeepEqual, it equates nil with empty, NaN with NaN, times that have the same instant and
// offset, and self-encoding values that have the same encoding.
func (f *format) difference(a, b reflect.Value) (path string, differs bool) {
	if a.CanInterface() && a.Kind() != reflect.Interface {
		if equal, decided := f.equalOpaque(a, b); decided {
			return "", !equal
		}
	}
	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		if a.IsNil() || b.IsNil() {
			return "", a.IsNil() != b.IsNil()
		}
		if a.Elem().Type() != b.Elem().Type() {
			return " (" + a.Elem().Type().String() + ")", true
		}
		return f.difference(a.Elem(), b.Elem())
	case reflect.Struct:
		for i := range a.NumField() {
			field := a.Type().Field(i)
			if f.skips(field) {
				continue
			}
			if path, differs := f.difference(a.Field(i), b.Field(i)); differs {
				return "." + field.Name + path, true
			}
		}
		return "", false
	case reflect.Slice, reflect.Array, reflect.Map:
		return f.elementDifference(a, b)
	case reflect.Float32, reflect.Float64:
		return "", a.Float() != b.Float() && !(math.IsNaN(a.Float()) && math.IsNaN(b.Float()))
	case reflect.Func:
		return "", !a.IsNil() || !b.IsNil()
	}
	return "", !a.Equal(b)
}

func (f *format) elementDifference(a, b reflect.Value) (path string, differs bool) {
	if a.Len() != b.Len() {
		return "", true
	}
	if a.Kind() == reflect.Slice && a.Type().Elem() == reflect.TypeFor[byte]() {
		return "", !bytes.Equal(a.Bytes(), b.Bytes())
	}
	for key, element := range a.Seq2() {
		var other reflect.Value
		if a.Kind() == reflect.Map {
			other = b.MapIndex(key)
		} else {
			other = b.Index(int(key.Int()))
		}
		if !other.IsValid() {
			return "[key]", true
		}
		if path, differs := f.difference(element, other); differs {
			return "[]" + path, true
		}
	}
	return "", false
}

// equalOpaque compares values whose fields do not define their equality.
func (f *format) equalOpaque(a, b reflect.Value) (equal, decided bool) {
	switch t := a.Type(); {
	case t == timeType:
		x, y := a.Interface().(time.Time), b.Interface().(time.Time)
		_, xOffset := x.Zone()
		_, yOffset := y.Zone()
		return x.Equal(y) && xOffset == yOffset, true
	case t == bigIntType:
		x, y := a.Interface().(big.Int), b.Interface().(big.Int)
		return x.Cmp(&y) == 0, true
	case t.Kind() == reflect.Pointer && t.Implements(messageType):
		return proto.Equal(a.Interface().(proto.Message), b.Interface().(proto.Message)), true
	case !f.isOpaque(t):
		return false, false
	case reflect.DeepEqual(a.Interface(), b.Interface()):
		return true, true
	}
	x, xErr := f.codec.Marshal(pointerTo(a))
	y, yErr := f.codec.Marshal(pointerTo(b))
	return xErr == nil && yErr == nil && bytes.Equal(x, y), true
}

// pointerTo returns a pointer to a copy of v, so that methods with pointer receivers apply.
func pointerTo(v reflect.Value) any {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p.Interface()
}

// tooDeep reports whether the stored part of v has more than the given number of levels.
func (f *format) tooDeep(v reflect.Value, levels int) bool {
	if levels < 0 {
		return true
	}
	if !v.IsValid() || f.isOpaque(v.Type()) {
		return false
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return f.tooDeep(v.Elem(), levels-1)
	case reflect.Struct:
		for field, value := range v.Fields() {
			stored := !f.skips(field) && (field.IsExported() || field.Anonymous)
			if stored && f.tooDeep(value, levels-1) {
				return true
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 {
			return false
		}
		for key, element := range v.Seq2() {
			if f.tooDeep(key, levels-1) || f.tooDeep(element, levels-1) {
				return true
			}
		}
	}
	return false
}
