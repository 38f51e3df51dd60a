package codec

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var (
	timeType       = reflect.TypeFor[time.Time]()
	bigIntType     = reflect.TypeFor[big.Int]()
	rawMessageType = reflect.TypeFor[json.RawMessage]()
)

// A shape describes the stored form of a type. The shape of a recursive type has a cycle.
type shape struct {
	kind      string
	name      string           // distinguishes types of one kind in a schema
	fields    map[rawKey]field // of a struct
	embedded  []string         // the Go names of the embedded structs whose fields are among them
	order     []string         // the names of the fields, as declared
	key, elem *shape           // of a map or a list
	custom    bool             // the kind does not determine which encodings the type reads
	complete  bool
}

type field struct {
	name   string
	goName string
	shape  *shape
	typ    reflect.Type
	quoted bool // the tag has the option "string"
	// encoding is the option of the tag that changes the stored form, or "".
	encoding string
	repeated bool // of a protobuf message
	// isPromoted means that the field belongs to an embedded pointer, so it is stored only if that is not nil.
	isPromoted bool
}

// isOptional reports whether a stored 0, false or "" may mean that the program has set the field.
func (f field) isOptional() bool {
	if f.typ == nil { // The position is no field, or is in a protobuf message.
		return false
	}
	isNullable := f.typ.Kind() == reflect.Pointer || f.typ.Kind() == reflect.Interface
	return f.isPromoted || f.shape.kind == kindOpaque || (isNullable && f.shape.kind != kindStruct)
}

// The kinds of shape that are not compared byte by byte.
const (
	kindStruct = "struct"
	kindMap    = "map"
	kindList   = "list"
	kindOpaque = "self-encoded"
)

// kindTuple is a struct with the CBOR option toarray, which stores no names.
const kindTuple = "tuple"

// An inspector computes the shape of a type, and collects the reasons to refuse the type.
type inspector struct {
	format    *format
	shapes    map[reflect.Type]*shape
	problems  []error
	readBack  bool
	unbounded bool
	// encodingVaries means that a part of the type encodes itself, and may do so in the order of a map.
	encodingVaries bool
}

// shapeOf returns the shape of t, even if the format cannot store all of t.
func (f *format) shapeOf(t reflect.Type) *shape {
	in := inspector{format: f, shapes: map[reflect.Type]*shape{}}
	return in.inspect(t, rootPath)
}

func (in *inspector) refuse(format string, args ...any) {
	in.problems = append(in.problems, fmt.Errorf(format, args...))
}

// inspect returns the shape of t. path names the position of t in errors.
func (in *inspector) inspect(t reflect.Type, path string) *shape {
	if t.Kind() == reflect.Pointer && t.Elem().Kind() != reflect.Pointer {
		t = t.Elem()
		// A pointer to a nil map or slice comes back as a nil pointer.
		in.readBack = in.readBack || t.Kind() == reflect.Map || t.Kind() == reflect.Slice
	}
	if s := in.shapes[t]; s != nil {
		in.unbounded = in.unbounded || !s.complete
		return s
	}
	s := &shape{kind: t.Kind().String()}
	in.shapes[t] = s
	defer func() { s.complete = true }()
	if in.format.isOpaque(t) {
		in.inspectOpaque(s, t, path)
		return s
	}
	s.custom = in.format.decodesItself(t)
	in.readBack = in.readBack || s.custom
	switch t.Kind() {
	case reflect.Struct:
		s.kind = kindStruct
		s.fields = map[rawKey]field{}
		in.inspectFields(s, t, path, nil)
	case reflect.Slice, reflect.Array:
		s.kind = kindList
		s.elem = in.inspect(t.Elem(), path+"[]")
		s.custom = s.custom || isBytePointer(t.Elem())
		if t.Kind() == reflect.Array {
			s.name = fmt.Sprintf("of %d", t.Len())
		}
	case reflect.Map:
		s.kind = kindMap
		s.key = in.inspectKey(t.Key(), path)
		s.elem = in.inspect(t.Elem(), path+"[]")
	case reflect.Interface:
		in.readBack = true
		in.unbounded = true
		if t.NumMethod() > 0 {
			in.refuse("%s is the interface %s, whose concrete type is not stored: use a concrete type", path, t)
		}
	case reflect.Int:
		s.kind = "int64"
	case reflect.Uint:
		s.kind = "uint64"
	case reflect.Pointer, reflect.Chan, reflect.Func, reflect.UnsafePointer, reflect.Uintptr,
		reflect.Complex64, reflect.Complex128:
		in.refuse(`%s has the unsupported type %s: change the type, or tag the field %s:"-"`, path, t, in.format.tag)
	}
	return s
}

func (in *inspector) inspectOpaque(s *shape, t reflect.Type, path string) {
	in.readBack = true
	s.kind = kindOpaque
	if t == timeType || t == bigIntType {
		s.kind = t.String()
		return
	}
	in.encodingVaries = in.encodingVaries || containsMap(t, map[reflect.Type]bool{})
	m, _ := in.format.marshalerFor(t)
	if !reflect.PointerTo(t).Implements(m.decode) {
		in.refuse("%s has Marshal%s but no Unmarshal%s: add that method", path, m.suffix, m.suffix)
	}
	if t.Kind() != reflect.Struct {
		return
	}
	for f := range t.Fields() {
		if !f.Anonymous || !in.format.isOpaque(indirect(f.Type)) {
			continue
		}
		if t.NumField() > 1 { // The promoted marshaler would encode only the embedded field.
			in.refuse("%s embeds %s, which encodes itself: give that field a name", path, f.Type)
		}
		in.inspect(f.Type, path+"."+f.Name)
	}
}

func (in *inspector) inspectKey(t reflect.Type, path string) *shape {
	key := in.inspect(t, path+"[key]")
	if t.Kind() == reflect.String || reflect.Zero(t).CanInt() || reflect.Zero(t).CanUint() {
		return key
	}
	in.readBack = true
	switch {
	case t == timeType:
		in.refuse("%s has time.Time keys, which compare by location: use Unix times as keys", path)
	case t.Kind() == reflect.Pointer:
		in.refuse("%s has pointer keys, which compare by address: use values as keys", path)
	case in.format == jsonFormat && !t.Implements(textMarshaler.encode):
		in.refuse("%s has %s keys, which JSON does not support: use string keys or the CBOR codec", path, t)
	}
	return key
}

// inspectFields adds the fields of t to s. outer lists the structs that embed t.
func (in *inspector) inspectFields(s *shape, t reflect.Type, path string, outer []reflect.Type) {
	if in.format != customFormat && reflect.PointerTo(t).Implements(messageType) {
		in.refuse("%s is a protobuf message: make it the table's value type and use the Protobuf codec, "+
			"or store the result of proto.Marshal", path)
		return
	}
	outer = append(outer, t)
	for f := range t.Fields() {
		name, options := in.format.parseTag(f)
		if f.Name == "_" && strings.Contains(options, "toarray") {
			s.kind = kindTuple
		}
		if in.format.skips(f) {
			continue
		}
		if options != "" && options != "omitempty" {
			in.readBack = true
		}
		fieldPath := path + "." + f.Name
		target := indirect(f.Type)
		flattened := f.Anonymous && name == "" && target.Kind() == reflect.Struct
		switch {
		case !f.IsExported() && (!flattened || f.Type != target):
			in.refuse(`%s is unexported and would be lost: export it, tag it %s:"-", `+
				"or wrap %s in a type with marshal and unmarshal methods", fieldPath, in.format.tag, t)
			in.unbounded = true // A custom codec may store the field.
		case in.format == cborFormat && f.Tag.Get("cbor") == "" && f.Tag.Get("json") == "-":
			in.refuse(`%s would be lost because of its tag json:"-": add cbor:%q to store it, or cbor:"-"`,
				fieldPath, f.Name)
		case flattened && (in.format.isOpaque(target) || slices.Contains(outer, target)):
			in.refuse("%s embeds %s, whose fields cannot be stored inline: give that field a name", path, f.Type)
			in.unbounded = true
		case flattened:
			in.readBack = in.readBack || f.Type != target
			s.embedded = append(s.embedded, f.Name)
			first := len(s.order)
			in.inspectFields(s, target, fieldPath, outer)
			if f.Type != target {
				s.markPromoted(s.order[first:])
			}
		default:
			name = cmp.Or(name, f.Name)
			key := in.format.fieldKey(name, options)
			if _, taken := s.fields[key]; taken {
				in.refuse("%s is the second field that is stored as %q: rename one with a tag", fieldPath, name)
			}
			s.order = append(s.order, name)
			s.fields[key] = field{
				name: name, goName: f.Name, shape: in.inspect(f.Type, fieldPath), typ: f.Type,
				quoted: strings.Contains(options, "string"), encoding: in.format.encodingOption(options),
			}
		}
	}
}

// markPromoted sets field.isPromoted for the fields with the given names.
func (s *shape) markPromoted(names []string) {
	for key, f := range s.fields {
		f.isPromoted = f.isPromoted || slices.Contains(names, f.name)
		s.fields[key] = f
	}
}

// encodingOption returns the value for field.encoding.
func (f *format) encodingOption(options string) string {
	switch {
	case f == jsonFormat && strings.Contains(options, "string"):
		return "string"
	case f == cborFormat && strings.Contains(options, "keyasint"):
		return "keyasint"
	}
	return ""
}

// isBytePointer reports whether a list of t has the kinds of a byte slice, but not its encoding.
func isBytePointer(t reflect.Type) bool {
	return t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Uint8
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// A schema maps each position in a value, such as "value.Items[].Price", to the kind stored there.
type schema struct {
	Version int               `json:"version,omitempty"`
	Codec   string            `json:"codec"`
	Kinds   map[string]string `json:"kinds"`
	// GoNames is as in topology.TableFormat. It is empty for a custom codec that ignores cbor and json tags.
	GoNames map[string][]string `json:"go_names,omitempty"`
}

const (
	rootPath = "value"
	// customSuffix follows a position whose encoding its kind does not determine, so that Recorded does not assume one.
	// The mark is an entry of its own, which keeps the schema compatible with one that lacks it.
	customSuffix = topology.CustomEncodingSuffix
	customMark   = "custom"
	// optionalSuffix marks, in the same way, an optional field that can be inside a list or a map.
	optionalSuffix = "[optional]"
	optionalMark   = "optional"
	// A schema has every position down to fullSchemaDepth. Below that, it describes the contents of each type only at
	// its first maxDeepUses positions, because types that refer to each other have exponentially many.
	// Decode checks all positions.
	fullSchemaDepth = 6
	maxDeepUses     = 4
)

// A position is a place in a value.
type position struct {
	path  string
	field field    // only its shape is set, unless the position is a field
	outer []*shape // the shapes that contain it, where a recursive type ends
}

// addShape describes the type of the values, level by level.
func (sc *schema) addShape(root *shape) {
	deepUses := make(map[*shape]int)
	var optional []string
	recursInList := false // Any field may then be inside a list, although its position is not.
	for queue := []position{{path: rootPath, field: field{shape: root}}}; len(queue) > 0; queue = queue[1:] {
		p, s := queue[0], queue[0].field.shape
		sc.Kinds[p.path] = p.kind()
		if s.custom {
			sc.Kinds[p.path+customSuffix] = customMark
		}
		if p.field.isOptional() {
			optional = append(optional, p.path)
		}
		if slices.Contains(p.outer, s) {
			recursInList = recursInList || strings.Contains(p.path, "[]")
			continue
		}
		if len(p.outer) >= fullSchemaDepth {
			if deepUses[s] == maxDeepUses {
				continue
			}
			deepUses[s]++
		}
		sc.addGoNames(p.path, s)
		queue = append(queue, p.children()...)
	}
	for _, path := range optional {
		if recursInList || strings.Contains(path, "[]") {
			sc.Kinds[path+optionalSuffix] = optionalMark
		}
	}
}

// addGoNames records the Go names of the fields of s that differ from their stored names.
func (sc *schema) addGoNames(path string, s *shape) {
	add := func(storedName, goName string) {
		if sc.GoNames == nil {
			sc.GoNames = make(map[string][]string)
		}
		sc.GoNames[path+"."+storedName] = []string{path + "." + goName}
	}
	for _, key := range slices.Sorted(maps.Keys(s.fields)) {
		if f := s.fields[key]; f.name != f.goName {
			add(f.name, f.goName)
		}
	}
	for _, name := range s.embedded {
		add(name+topology.InlineSuffix, name)
	}
}

// kind returns the value of the position in schema.Kinds.
func (p position) kind() string {
	s := p.field.shape
	kind := strings.TrimSpace(s.kind + " " + s.name)
	// The codec compares a tuple and a map key byte by byte, so no struct in them may change its fields.
	isTuple := func(s *shape) bool { return s.kind == kindTuple }
	isFixed := isTuple(s) || slices.ContainsFunc(p.outer, isTuple) || strings.Contains(p.path, "[key]")
	if isFixed && len(s.order) > 0 {
		kind += " (" + strings.Join(s.order, ", ") + ")"
	}
	if p.field.encoding != "" {
		kind += " (" + p.field.encoding + ")"
	}
	if p.field.repeated {
		kind = "repeated " + kind
	}
	return kind
}

// children returns the positions directly inside p, in a fixed order.
func (p position) children() []position {
	s := p.field.shape
	outer := append(slices.Clip(p.outer), s)
	var children []position
	for _, key := range slices.Sorted(maps.Keys(s.fields)) {
		children = append(children, position{p.path + "." + s.fields[key].name, s.fields[key], outer})
	}
	if s.key != nil {
		children = append(children, position{p.path + "[key]", field{shape: s.key}, outer})
	}
	if s.elem != nil {
		children = append(children, position{p.path + "[]", field{shape: s.elem}, outer})
	}
	return children
}

// Schema returns a deterministic description of the codec and the stored shape, for Compatible.
func (t *Typed[V]) Schema() []byte { return must(json.Marshal(t.schema)) }

// Compatible returns ErrTypeMismatch if this program would misread the values of another format. other is the result
// of Schema, or a topology.TableFormat in JSON, which may have the fields of Members. The rules are those of
// topology.TableFormat.CheckReader and CheckRenames.
func (t *Typed[V]) Compatible(other []byte) error { return t.compatible(other, true) }

// CompatibleSender is Compatible for a program that only sends values to DecodeAll. It may seem to rename a field,
// because it reads no stored value, and the receiver refuses a field that it lacks.
func (t *Typed[V]) CompatibleSender(other []byte) error { return t.compatible(other, false) }

func (t *Typed[V]) compatible(other []byte, readsValues bool) (err error) {
	defer classify(&err, ErrTypeMismatch)
	var theirs struct {
		schema
		Members
	}
	if err := json.Unmarshal(other, &theirs); err != nil {
		return fmt.Errorf("the table's schema is invalid: %w", err)
	}
	if theirs.Version != t.schema.Version {
		return fmt.Errorf("the table's schema has the unknown version %d: upgrade this program", theirs.Version)
	}
	if err := theirs.format().CheckReader(t.Format()); err != nil || !readsValues {
		return err
	}
	return theirs.format().CheckRenames(t.Format(), theirs.Retired)
}

// Format returns the codec and the stored shape for the catalog. The caller must not modify the result.
func (t *Typed[V]) Format() topology.TableFormat { return t.schema.format() }

func (sc *schema) format() topology.TableFormat {
	return topology.TableFormat{Codec: sc.Codec, Kinds: sc.Kinds, GoNames: sc.GoNames}
}
