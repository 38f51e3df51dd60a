package codec

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Members describes the fields that the members of a cluster declare for a table.
type Members struct {
	// Retired has the positions of the fields that no member declares any longer.
	Retired []string `json:"retired,omitempty"`
	// IsExact is false if the cluster's version does not record which fields are retired.
	IsExact bool `json:"is_exact,omitempty"`
	// HasOptional is the result of [HasOptional] for the fields that the writer lacks. The writer sets it.
	HasOptional bool `json:"-"`
}

// HasOptional reports whether any of the given fields of a table is optional, such as a pointer, and inside a list or a
// map. A stored 0, false or "" may then be set, so Replace must not drop it with a changed element.
func HasOptional(record topology.TableFormat, fields []string) bool {
	return slices.ContainsFunc(fields, func(path string) bool { return record.Kinds[path+optionalSuffix] != "" })
}

// Replace returns encoded, a result of Encode, with the fields of stored that V lacks and that are not retired.
//
// It returns ErrTypeMismatch if it cannot read stored, or cannot tell where such a field belongs, unless the field is
// unset. If members is not exact, the field may have been retired long ago, and the refusal would last as long as the
// value. Replace then drops what it cannot keep.
func (t *Typed[V]) Replace(stored, encoded []byte, members Members) ([]byte, error) {
	merged, err := t.replace(stored, encoded, members)
	if err != nil && !members.IsExact {
		return encoded, nil
	}
	return merged, err
}

func (t *Typed[V]) replace(stored, encoded []byte, members Members) (merged []byte, err error) {
	defer classify(&err, ErrTypeMismatch)
	old, known, oldErr := t.decode(stored)
	updated, _, err := t.decode(encoded)
	if err := errors.Join(oldErr, err); err != nil {
		return nil, err
	}
	switch {
	case t.codec == (protoCodec{}):
		return replaceMessage(any(old).(proto.Message), any(updated).(proto.Message), members.Retired)
	case t.shape != nil:
		lenient := *t.format
		lenient.acceptsUnset, lenient.dropsUnplaced = true, !members.IsExact
		lenient.zeroIsSet = members.HasOptional
		merged, err = lenient.merge(t.shape, t.format.prune(t.shape, stored, members.Retired), known, encoded)
	default:
		if known, err = t.codec.Marshal(&old); err == nil {
			merged, err = t.mergeCustom(t.pruneCustom(stored, members.Retired), known, encoded)
		}
	}
	if err != nil || bytes.Equal(merged, encoded) {
		return merged, err
	}
	verified, err := t.readMerged(merged, updated)
	return verified.data, err
}

// pruneCustom is prune for a custom codec. It changes only JSON and CBOR.
func (t *Typed[V]) pruneCustom(stored []byte, retired []string) []byte {
	for _, f := range []*format{jsonFormat, cborFormat} {
		if f.isStructured(stored) {
			return f.prune(f.shapeOf(reflect.TypeFor[V]()), stored, retired)
		}
	}
	return stored
}

// prune returns stored without the retired fields that s lacks.
func (f *format) prune(s *shape, stored []byte, retired []string) []byte {
	if len(retired) == 0 {
		return stored
	}
	p := pruner{format: f, retired: retired, outer: make(map[*shape]string)}
	return p.prune(s, rootPath, stored)
}

// A pruner removes the retired fields from one value.
type pruner struct {
	*format
	retired []string
	// outer has the position of each shape that the pruner is in. A schema describes a recursive type only there.
	outer map[*shape]string
}

func (p pruner) prune(s *shape, path string, stored []byte) []byte {
	if first, ok := p.outer[s]; ok {
		path = first
	} else {
		p.outer[s] = path
		defer delete(p.outer, s)
	}
	switch s.kind {
	case kindStruct, kindMap:
		if entries := p.splitMap(stored); entries != nil {
			p.pruneEntries(s, path, entries)
			return must(p.codec.Marshal(entries)) // The decoder has accepted each part.
		}
	case kindList:
		if elements := p.splitList(stored); elements != nil && s.elem.kind != "uint8" {
			for i, element := range elements {
				elements[i] = p.prune(s.elem, path+"[]", element)
			}
			return must(p.codec.Marshal(elements))
		}
	}
	return stored
}

func (p pruner) pruneEntries(s *shape, path string, entries map[rawKey]rawValue) {
	for key, value := range entries {
		switch entry, declared := s.entry(key); {
		case s.kind == kindMap:
			entries[key] = p.prune(entry.shape, path+"[]", value)
		case declared:
			entries[key] = p.prune(entry.shape, path+"."+entry.name, value)
		case slices.Contains(p.retired, path+"."+p.fieldName(key)):
			delete(entries, key)
		}
	}
}

// fieldName is the inverse of fieldKey.
func (f *format) fieldName(key rawKey) string {
	var name any // a string or a number
	if f != cborFormat || CBOR.Unmarshal([]byte(key), &name) != nil {
		return string(key)
	}
	return fmt.Sprint(name)
}

// replaceMessage is Replace for protobuf. It modifies both messages.
func replaceMessage(old, updated proto.Message, retired []string) ([]byte, error) {
	pruneMessage(old.ProtoReflect(), rootPath, retired, make(map[protoreflect.FullName]string))
	if !keepsUnknown(old, updated) { // Otherwise updated carries them, because the program has read it.
		discardUnknown(updated.ProtoReflect())
		copyUnknown(old.ProtoReflect(), updated.ProtoReflect())
	}
	if !keepsUnknown(old, updated) {
		return nil, errUnknownFields
	}
	return Protobuf.Marshal(updated)
}

// pruneMessage removes the retired fields that m does not know. outer is as in pruner.
func pruneMessage(m protoreflect.Message, path string, retired []string, outer map[protoreflect.FullName]string) {
	name := m.Descriptor().FullName()
	if first, ok := outer[name]; ok {
		path = first
	} else {
		outer[name] = path
		defer delete(outer, name)
	}
	var kept []byte
	for rest := m.GetUnknown(); len(rest) > 0; {
		number, _, size := protowire.ConsumeField(rest) // The parser has validated it.
		if !slices.Contains(retired, fmt.Sprint(path, ".", number)) {
			kept = append(kept, rest[:size]...)
		}
		rest = rest[size:]
	}
	m.SetUnknown(kept)
	for field, value := range m.Range {
		inner := fmt.Sprint(path, ".", field.Number())
		if field.IsMap() {
			inner = fmt.Sprint(inner, ".", field.MapValue().Number())
		}
		visitMessages(field, value, func(child protoreflect.Message) { pruneMessage(child, inner, retired, outer) })
	}
}
