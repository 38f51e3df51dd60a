package codec

import (
	"bytes"
	"math"
	"math/big"
	"reflect"
	"time"

	"google.golang.org/protobuf/proto"
)

// A comparison compares two values once.
type comparison struct {
	*format
	// visited has the references that the comparison has followed inside unexported fields. The depth limit does not
	// cover those, and an unmarshaler may set them to point back at an outer value.
	visited map[visit]bool
}

type visit struct {
	a, b   uintptr
	length int
	typ    reflect.Type
}

// revisits reports whether a and b are references that c has already followed.
func (c *comparison) revisits(a, b reflect.Value) bool {
	key := visit{typ: a.Type()}
	switch {
	case a.Kind() == reflect.Slice && a.Len() == b.Len():
		key.length = a.Len()
	case a.Kind() != reflect.Pointer && a.Kind() != reflect.Map:
		return false
	}
	key.a, key.b = a.Pointer(), b.Pointer()
	if c.visited[key] {
		return true
	}
	if c.visited == nil {
		c.visited = make(map[visit]bool)
	}
	c.visited[key] = true
	return false
}

// difference returns the path of a position at which two values of one type differ. Unlike
// reflect.DeepEqual, it equates nil with empty, NaN with NaN, times that have the same instant and
// offset, and self-encoding values that have the same encoding.
func (c *comparison) difference(a, b reflect.Value) (path string, differs bool) {
	if a.CanInterface() && a.Kind() != reflect.Interface {
		if equal, decided := c.equalOpaque(a, b); decided {
			return "", !equal
		}
	}
	if !a.CanInterface() && c.revisits(a, b) {
		return "", false
	}
	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		if a.IsNil() || b.IsNil() {
			return "", a.IsNil() != b.IsNil()
		}
		if a.Elem().Type() != b.Elem().Type() {
			return " (" + a.Elem().Type().String() + ")", true
		}
		return c.difference(a.Elem(), b.Elem())
	case reflect.Struct:
		for i := range a.NumField() {
			field := a.Type().Field(i)
			if c.skips(field) {
				continue
			}
			if path, differs := c.difference(a.Field(i), b.Field(i)); differs {
				return "." + field.Name + path, true
			}
		}
		return "", false
	case reflect.Slice, reflect.Array, reflect.Map:
		return c.elementDifference(a, b)
	case reflect.Float32, reflect.Float64:
		return "", a.Float() != b.Float() && !(math.IsNaN(a.Float()) && math.IsNaN(b.Float()))
	case reflect.Func:
		return "", !a.IsNil() || !b.IsNil()
	}
	return "", !a.Equal(b)
}

func (c *comparison) elementDifference(a, b reflect.Value) (path string, differs bool) {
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
		if path, differs := c.difference(element, other); differs {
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
	case t == rawMessageType: // White space and escapes are not data.
		return bytes.Equal(a.Bytes(), b.Bytes()) || sameEncoding(JSON, a, b), true
	case t.Kind() == reflect.Pointer && t.Implements(messageType):
		return proto.Equal(a.Interface().(proto.Message), b.Interface().(proto.Message)), true
	case !f.isOpaque(t):
		return false, false
	case reflect.DeepEqual(a.Interface(), b.Interface()):
		return true, true
	}
	return sameEncoding(f.codec, a, b), true
}

func sameEncoding(c Codec, a, b reflect.Value) bool {
	x, xErr := c.Marshal(pointerTo(a))
	y, yErr := c.Marshal(pointerTo(b))
	return xErr == nil && yErr == nil && bytes.Equal(x, y)
}

// pointerTo returns a pointer to a copy of v, so that methods with pointer receivers apply.
func pointerTo(v reflect.Value) any {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p.Interface()
}
