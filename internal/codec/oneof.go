package codec

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A program cannot tell whether an unknown field is a member of one of its oneofs. If it sets a member, a newer
// program may therefore read two. Protobuf lets the last one win, so such a message is stored in this order:
//
//  1. A marker for each member that is set: its tag with a zero value.
//  2. The unknown fields.
//  3. The known fields.
//
// Any protobuf parser reads the intended value from that. The marker tells our parser that the writer has replaced
// the other members on purpose. Two members without a marker come from a type in which they were independent
// fields, and reading only one would lose data.

// A wireField is one field of an encoded message.
type wireField struct {
	number   protowire.Number
	wireType protowire.Type
	encoded  []byte // including the tag
	known    bool
	oneof    protoreflect.OneofDescriptor // nil unless the field is a known member of one
}

// oneofOf returns the oneof of a field, or nil. It ignores those that only implement the keyword optional.
func oneofOf(field protoreflect.FieldDescriptor) protoreflect.OneofDescriptor {
	if field == nil || field.ContainingOneof() == nil || field.ContainingOneof().IsSynthetic() {
		return nil
	}
	return field.ContainingOneof()
}

// marker returns the encoding of the field with a zero value.
func (f wireField) marker() []byte {
	tag := protowire.AppendTag(nil, f.number, f.wireType)
	switch f.wireType {
	case protowire.Fixed32Type:
		return protowire.AppendFixed32(tag, 0)
	case protowire.Fixed64Type:
		return protowire.AppendFixed64(tag, 0)
	case protowire.StartGroupType:
		return protowire.AppendGroup(tag, f.number, nil)
	}
	return protowire.AppendVarint(tag, 0) // a number or a length
}

// markOneofs puts the fields of a message in the stored order.
func markOneofs(fields []wireField) []wireField {
	var markers, unknown, known []wireField
	for _, field := range fields {
		if !field.known {
			unknown = append(unknown, field)
			continue
		}
		known = append(known, field)
		if field.oneof != nil {
			markers = append(markers, wireField{encoded: field.marker()})
		}
	}
	if len(markers) == 0 || len(unknown) == 0 {
		return fields
	}
	return slices.Concat(markers, unknown, known)
}

// dropReplaced removes the markers from the fields of a message, and the members that marked ones have replaced.
func dropReplaced(fields []wireField) (kept []wireField) {
	last := make(map[protoreflect.OneofDescriptor]int)
	for i, field := range fields {
		last[field.oneof] = i
	}
	// The writer's unknown fields follow its markers, so a marker precedes the members that it replaces.
	marked := make(map[protoreflect.OneofDescriptor]bool)
	for i, field := range fields {
		winner := last[field.oneof]
		if field.oneof != nil && bytes.Equal(field.encoded, fields[winner].marker()) {
			marked[field.oneof] = true
		}
		if i == winner || !marked[field.oneof] {
			kept = append(kept, field)
		}
	}
	return kept
}

// rewriteFields applies rewrite to an encoded message, and to all messages inside it.
// It leaves a malformed message unchanged.
func rewriteFields(message protoreflect.MessageDescriptor, data []byte, rewrite func([]wireField) []wireField) []byte {
	var fields []wireField
	for rest := data; len(rest) > 0; {
		number, wireType, size := protowire.ConsumeField(rest)
		if size < 0 {
			return data
		}
		declared := message.Fields().ByNumber(number)
		field := wireField{
			number: number, wireType: wireType, encoded: rest[:size], oneof: oneofOf(declared),
			known: declared != nil || message.ExtensionRanges().Has(number),
		}
		if declared != nil && declared.Message() != nil {
			field.encoded = field.rewriteContent(declared.Message(), rewrite)
		}
		fields = append(fields, field)
		rest = rest[size:]
	}
	result := make([]byte, 0, len(data))
	for _, field := range rewrite(fields) {
		result = append(result, field.encoded...)
	}
	return result
}

// rewriteContent returns the encoding of a field after rewriteFields has changed the message in it.
func (f wireField) rewriteContent(
	message protoreflect.MessageDescriptor, rewrite func([]wireField) []wireField,
) []byte {
	_, _, tagSize := protowire.ConsumeTag(f.encoded)
	tag := bytes.Clone(f.encoded[:tagSize])
	switch f.wireType {
	case protowire.BytesType:
		content, _ := protowire.ConsumeBytes(f.encoded[tagSize:])
		return protowire.AppendBytes(tag, rewriteFields(message, content, rewrite))
	case protowire.StartGroupType:
		content, _ := protowire.ConsumeGroup(f.number, f.encoded[tagSize:])
		return protowire.AppendGroup(tag, f.number, rewriteFields(message, content, rewrite))
	}
	return f.encoded
}
