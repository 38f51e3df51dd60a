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

var (
	messageType  = reflect.TypeFor[proto.Message]()
	protoEncoder = proto.MarshalOptions{Deterministic: true}
)

// protoCodec accepts a message or a pointer to one.
type protoCodec struct{}

func (protoCodec) Name() string { return "protobuf" }

func (protoCodec) Marshal(v any) ([]byte, error) {
	message := messageAt(v, false)
	if message == nil || !message.ProtoReflect().IsValid() {
		return nil, fmt.Errorf("the %T does not point to a protobuf message: pass a non-nil message", v)
	}
	data, err := protoEncoder.MarshalAppend([]byte{}, message)
	if err != nil || !hasUnknownFields(message.ProtoReflect()) {
		return data, err
	}
	return rewriteFields(message.ProtoReflect().Descriptor(), data, markOneofs), nil
}

func (protoCodec) Unmarshal(data []byte, v any) error {
	message := messageAt(v, true)
	if message == nil {
		return fmt.Errorf("the %T does not point to a protobuf message: use another codec", v)
	}
	if err := proto.Unmarshal(data, message); err != nil {
		return err
	}
	// The library truncates integers silently, and treats a field of another wire type as unknown.
	known, err := protoEncoder.Marshal(message)
	if err != nil {
		return err
	}
	converted := !isPermutation(data, known) &&
		!isPermutation(rewriteFields(message.ProtoReflect().Descriptor(), data, dropReplaced), known)
	visitUnknown(message.ProtoReflect(), func(owner protoreflect.Message, number protowire.Number, _ []byte) {
		converted = converted || owner.Descriptor().Fields().ByNumber(number) != nil
	})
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

// holdsMessages reports whether the value of a field is a message, or a list or a map of messages.
func holdsMessages(field protoreflect.FieldDescriptor) bool {
	if field.IsMap() {
		field = field.MapValue()
	}
	return field.Message() != nil
}

// visitChildren calls visit for each message that m contains directly.
func visitChildren(m protoreflect.Message, visit func(protoreflect.Message)) {
	for field, value := range m.Range {
		visitMessages(field, value, visit)
	}
}

// visitMessages calls visit for each message that is the value of a field, or an element of it.
func visitMessages(field protoreflect.FieldDescriptor, value protoreflect.Value, visit func(protoreflect.Message)) {
	switch {
	case !holdsMessages(field):
	case field.IsList():
		for i := range value.List().Len() {
			visit(value.List().Get(i).Message())
		}
	case field.IsMap():
		for _, entry := range value.Map().Range {
			visit(entry.Message())
		}
	default:
		visit(value.Message())
	}
}

// visitUnknown calls visit for each unknown field in m and in the messages that m contains.
func visitUnknown(m protoreflect.Message, visit func(owner protoreflect.Message, _ protowire.Number, encoded []byte)) {
	for rest := m.GetUnknown(); len(rest) > 0; {
		number, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			break
		}
		visit(m, number, rest[:size])
		rest = rest[size:]
	}
	visitChildren(m, func(child protoreflect.Message) { visitUnknown(child, visit) })
}

func hasUnknownFields(m protoreflect.Message) (found bool) {
	visitUnknown(m, func(protoreflect.Message, protowire.Number, []byte) { found = true })
	return found
}

// keepsUnknown reports whether updated still has all unknown fields of old. Messages carry their
// unknown fields, so it does unless the program replaced or removed a message.
//
// The oneofs of a message with an unknown field must also stay set. The field may be a member that an update has
// replaced, and it would take effect again.
func keepsUnknown(old, updated proto.Message) bool {
	type unknownField struct {
		encoded string
		oneof   protoreflect.FullName // a oneof that is set, or empty
	}
	missing := make(map[unknownField]int)
	count := func(m proto.Message, delta int) {
		visitUnknown(m.ProtoReflect(), func(owner protoreflect.Message, _ protowire.Number, encoded []byte) {
			missing[unknownField{encoded: string(encoded)}] += delta
			oneofs := owner.Descriptor().Oneofs()
			for i := range oneofs.Len() {
				if oneof := oneofOf(owner.WhichOneof(oneofs.Get(i))); oneof != nil {
					missing[unknownField{encoded: string(encoded), oneof: oneof.FullName()}] += delta
				}
			}
		})
	}
	count(old, 1)
	count(updated, -1)
	for _, count := range missing {
		if count > 0 {
			return false
		}
	}
	return true
}

// copyUnknown copies the unknown fields of old to the same positions in updated, which has none. It omits those
// whose position is gone or doubtful, and keepsUnknown detects that.
func copyUnknown(old, updated protoreflect.Message) {
	updated.SetUnknown(slices.Clone(old.GetUnknown()))
	for field, value := range old.Range {
		if !holdsMessages(field) || !updated.Has(field) {
			continue
		}
		target := updated.Mutable(field)
		switch {
		case field.IsList():
			copyUnknownOfElements(value.List(), target.List())
		case field.IsMap():
			for key, entry := range value.Map().Range {
				if target.Map().Has(key) {
					copyUnknown(entry.Message(), target.Map().Mutable(key).Message())
				}
			}
		default:
			copyUnknown(value.Message(), target.Message())
		}
	}
}

func copyUnknownOfElements(old, updated protoreflect.List) {
	moves, _ := matchElements(knownElements(old), knownElements(updated), func(i int) bool {
		return hasUnknownFields(old.Get(i).Message())
	})
	for from, to := range moves {
		clone := proto.Clone(old.Get(from).Message().Interface())
		updated.Set(to, protoreflect.ValueOfMessage(clone.ProtoReflect()))
	}
}

// knownElements encodes the messages of a list without their unknown fields.
func knownElements(list protoreflect.List) []rawValue {
	elements := make([]rawValue, list.Len())
	for i := range elements {
		clone := proto.Clone(list.Get(i).Message().Interface())
		discardUnknown(clone.ProtoReflect())
		elements[i] = must(protoEncoder.Marshal(clone)) // A parser has validated the message.
	}
	return elements
}

func discardUnknown(m protoreflect.Message) {
	m.SetUnknown(nil)
	visitChildren(m, discardUnknown)
}

// addMessage describes a message. The stored name of a field is its number.
func (sc *schema) addMessage(message protoreflect.MessageDescriptor) {
	sc.addShape(shapeOfMessage(message, protoreflect.MessageKind, make(map[protoreflect.FullName]*shape)))
	delete(sc.Kinds, rootPath) // The codec implies it.
}

// shapeOfMessage returns the shape of a message or a group, for a schema. shapes has the results so far.
func shapeOfMessage(
	message protoreflect.MessageDescriptor, kind protoreflect.Kind, shapes map[protoreflect.FullName]*shape,
) *shape {
	id := message.FullName().Append(protoreflect.Name(kind.String()))
	if s := shapes[id]; s != nil {
		return s
	}
	s := &shape{kind: kind.String(), fields: make(map[rawKey]field)}
	shapes[id] = s
	for i := range message.Fields().Len() {
		declared := message.Fields().Get(i)
		f := field{
			name: fmt.Sprint(declared.Number()), goName: string(declared.Name()),
			shape: &shape{kind: declared.Kind().String()}, repeated: declared.Cardinality() == protoreflect.Repeated,
		}
		if declared.Message() != nil {
			f.shape = shapeOfMessage(declared.Message(), declared.Kind(), shapes)
		}
		s.fields[rawKey(f.name)] = f
	}
	return s
}
