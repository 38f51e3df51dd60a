package codec

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Fingerprint returns a hash of the codec and the stored shape. Unlike Schema, it covers every position, and no
// Go name.
func (t *Typed[V]) Fingerprint() uint64 {
	digest := xxhash.New()
	stored := t.schema
	stored.GoNames = nil
	_, _ = digest.Write(must(json.Marshal(stored))) // A hash never fails.
	if t.codec == (protoCodec{}) {
		message := reflect.New(reflect.TypeFor[V]().Elem()).Interface().(proto.Message)
		describeMessage(digest, message.ProtoReflect().Descriptor(), make(map[protoreflect.FullName]bool))
	}
	describeShape(digest, t.shape, make(map[*shape]int))
	return digest.Sum64()
}

// describeShape writes each shape once, and refers to it by its number afterwards. s may be nil.
func describeShape(w io.Writer, s *shape, numbers map[*shape]int) {
	if number, seen := numbers[s]; seen || s == nil {
		_, _ = fmt.Fprintf(w, "#%d;", number)
		return
	}
	numbers[s] = len(numbers) + 1
	_, _ = fmt.Fprintf(w, "%s %s %d{", s.kind, s.name, len(s.fields))
	for _, key := range slices.Sorted(maps.Keys(s.fields)) {
		_, _ = fmt.Fprintf(w, "%q %q:", key, s.fields[key].encoding)
		describeShape(w, s.fields[key].shape, numbers)
	}
	describeShape(w, s.key, numbers)
	describeShape(w, s.elem, numbers)
}

// describeMessage writes the fields of each message once. m may be nil.
func describeMessage(w io.Writer, m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) {
	if m == nil || seen[m.FullName()] {
		return
	}
	seen[m.FullName()] = true
	_, _ = fmt.Fprintf(w, "%d{", m.Fields().Len())
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		_, _ = fmt.Fprintf(w, "%d %v %v;", field.Number(), field.Kind(), field.Cardinality())
		describeMessage(w, field.Message(), seen)
	}
}
