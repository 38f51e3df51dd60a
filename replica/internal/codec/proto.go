package codec

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

var messageType = reflect.TypeFor[proto.Message]()

// protoCodec accepts a message or a pointer to one.
type protoCodec struct{}

func (protoCodec) Name() string { return "protobuf" }

func (protoCodec) Marshal(v any) ([]byte, error) {
	message := messageAt(v, false)
	if message == nil || !message.ProtoReflect().IsValid() {
		return nil, fmt.Errorf("the %T does not point to a protobuf message: pass a non-nil message", v)
	}
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte{}, message)
}

func (c protoCodec) Unmarshal(data []byte, v any) error {
	message := messageAt(v, true)
	if message == nil {
		return fmt.Errorf("the %T does not point to a protobuf message: use another codec", v)
	}
	if err := proto.Unmarshal(data, message); err != nil {
		return err
	}
	// The library truncates integers silently, and treats a field of another wire type as unknown.
	known, err := c.Marshal(message)
	if err != nil {
		return err
	}
	converted := !isPermutation(data, known)
	visitUnknown(message.ProtoReflect(), func(_ []byte, declared bool) { converted = converted || declared })
	if converted {
		return errors.New("a protobuf field was stored as another type: give a changed field a new number")
	}
	return nil
}

// messageAt returns the message that v is or points to, or nil. It can allocate a new one at v.
func messageAt(v any, allocate bool) proto.Message {
	if message, ok := v.(proto.Message); ok {
		return message
	}
	target := reflect.Indirect(reflect.ValueOf(v))
	if target.Kind() != reflect.Pointer || !target.Type().Implements(messageType) {
		return nil
	}
	if allocate {
		target.Set(reflect.New(target.Type().Elem()))
	}
	return target.Interface().(proto.Message)
}

// visitUnknown calls visit for each unknown field in m and in the messages that m contains.
// declared is true if the message has a field with the same number.
func visitUnknown(m protoreflect.Message, visit func(encoded []byte, declared bool)) {
	for rest := m.GetUnknown(); len(rest) > 0; {
		number, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			break
		}
		visit(rest[:size], m.Descriptor().Fields().ByNumber(number) != nil)
		rest = rest[size:]
	}
	var visitValue func(v protoreflect.Value) bool
	visitValue = func(v protoreflect.Value) bool {
		switch v := v.Interface().(type) {
		case protoreflect.Message:
			visitUnknown(v, visit)
		case protoreflect.List:
			for i := range v.Len() {
				visitValue(v.Get(i))
			}
		case protoreflect.Map:
			v.Range(func(_ protoreflect.MapKey, v protoreflect.Value) bool { return visitValue(v) })
		}
		return true
	}
	m.Range(func(_ protoreflect.FieldDescriptor, v protoreflect.Value) bool { return visitValue(v) })
}

// keepsUnknown reports whether updated still has all unknown fields of old. Messages carry their
// unknown fields, so it does unless the program replaced or removed a message.
func keepsUnknown(old, updated proto.Message) bool {
	missing := make(map[string]int)
	visitUnknown(old.ProtoReflect(), func(encoded []byte, _ bool) { missing[string(encoded)]++ })
	visitUnknown(updated.ProtoReflect(), func(encoded []byte, _ bool) { missing[string(encoded)]-- })
	for _, count := range missing {
		if count > 0 {
			return false
		}
	}
	return true
}

// addMessage describes the fields of a message by their numbers, as addShape does for other types.
func (sc schema) addMessage(path string, message protoreflect.MessageDescriptor, outer ...protoreflect.FullName) {
	if slices.Contains(outer, message.FullName()) || len(outer) == maxSchemaDepth {
		return
	}
	outer = append(outer, message.FullName())
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		fieldPath := fmt.Sprintf("%s.%d", path, field.Number())
		sc.Kinds[fieldPath] = field.Kind().String()
		if field.Cardinality() == protoreflect.Repeated {
			sc.Kinds[fieldPath] = "repeated " + field.Kind().String()
		}
		if field.Message() != nil {
			sc.addMessage(fieldPath, field.Message(), outer...)
		}
	}
}
