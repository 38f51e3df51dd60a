package codec

import (
	"reflect"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxDepth limits the nesting of a value. Encode passes no deeper value to a codec.
const maxDepth = 1000

// tooDeep reports whether the stored part of v has more than the given number of levels. Each struct, slice, array
// and map is a level. So is a pointer to a pointer or to an interface, which bounds every path through v.
func (f *format) tooDeep(v reflect.Value, levels int) bool {
	if levels < 0 {
		return true
	}
	if !v.IsValid() || f.isOpaque(v.Type()) {
		return false
	}
	switch v.Kind() {
	case reflect.Interface:
		return f.tooDeep(v.Elem(), levels)
	case reflect.Pointer:
		if f == customFormat && !v.IsNil() && v.CanInterface() && v.Type().Implements(messageType) {
			return messageTooDeep(v.Interface().(proto.Message).ProtoReflect(), levels)
		}
		if kind := v.Elem().Kind(); kind == reflect.Pointer || kind == reflect.Interface {
			levels--
		}
		return f.tooDeep(v.Elem(), levels)
	case reflect.Struct:
		return levels == 0 || f.fieldsTooDeep(v, levels-1)
	case reflect.Slice, reflect.Array, reflect.Map:
		isNil := v.Kind() != reflect.Array && v.IsNil()
		isBytes := v.Kind() != reflect.Map && v.Type().Elem().Kind() == reflect.Uint8
		if isNil || isBytes {
			return false
		}
		for key, element := range v.Seq2() {
			if f.tooDeep(key, levels-1) || f.tooDeep(element, levels-1) {
				return true
			}
		}
		return levels == 0
	}
	return false
}

func (f *format) fieldsTooDeep(v reflect.Value, levels int) bool {
	for field, value := range v.Fields() {
		if f.skips(field) || (!field.IsExported() && !field.Anonymous) {
			continue
		}
		allowed := levels
		if field.Anonymous && value.Kind() == reflect.Struct {
			if name, _ := f.parseTag(field); name == "" {
				allowed++ // Its fields are stored as those of v.
			}
		}
		if f.tooDeep(value, allowed) {
			return true
		}
	}
	return false
}

// messageTooDeep is tooDeep for protobuf, in which each message is a level.
func messageTooDeep(m protoreflect.Message, levels int) bool {
	tooDeep := levels == 0
	visitChildren(m, func(child protoreflect.Message) {
		tooDeep = tooDeep || messageTooDeep(child, levels-1)
	})
	return tooDeep
}
