// Package codec converts the values of tables and caches to and from their stored form. A value that Encode accepts
// comes back equal from Decode. The package refuses every conversion that might lose data.
//
// For example, CBOR encodes a map[string]any that holds the int 7 without complaint, but decodes the number as an
// int64. A type assertion in the application would then fail on another node, long after the write. Encode therefore
// refuses that value with [ErrType]. What is wrong with every value of a type, such as an unexported field, is refused
// earlier, by [For].
package codec

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/fxamacker/cbor/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// MaxJSONValueBytes limits the stored form of a value that arrives as JSON. It equals the limit of a table.
const MaxJSONValueBytes = 1 << 20

var (
	// ErrType means that a type or a value would not come back equal from storage.
	ErrType = outcome.Mark(outcome.ErrNoEffect, errors.New("value cannot be stored without loss"))
	// ErrTypeMismatch means that this program cannot read or rewrite a stored value without loss.
	ErrTypeMismatch = outcome.Mark(outcome.ErrNoEffect, errors.New("stored value does not match the table's type"))
	// ErrNoJSON means that JSON cannot represent a stored value. It is not the client's fault.
	ErrNoJSON = errors.New("JSON cannot represent the stored value")
	// ErrInvalidJSON means that a request body is not the JSON form of the table's type.
	ErrInvalidJSON = errors.New("JSON does not match the table's type")
	// ErrTooLarge accompanies ErrInvalidJSON if the value in a request body is too large to store.
	ErrTooLarge = errors.New("the value is too large")
)

// A Codec converts values to and from bytes. Its methods must be safe for concurrent use.
//
// With a custom Codec, a table reads back every value before it stores it. Unless the Codec writes
// JSON or CBOR, the table updates a value only if Marshal reproduces the stored bytes, in any order,
// from what Unmarshal read.
type Codec interface {
	// Name identifies the encoding. It must be the same on all nodes and clients.
	Name() string
	// Marshal encodes the value that v points to. The caller owns the result.
	Marshal(v any) ([]byte, error)
	// Unmarshal decodes data into the zero value that v points to. It must not retain data.
	Unmarshal(data []byte, v any) error
}

// Typed encodes values of type V. It is safe for concurrent use. Its methods neither retain nor
// modify their arguments, and they turn a panic in a marshaler into an error.
type Typed[V any] struct {
	codec     Codec
	format    *format
	shape     *shape  // nil unless the codec is CBOR or JSON
	jsonShape *shape  // of the form that ToJSON returns, except for protobuf
	copier    *copier // nil unless the codec is CBOR and readBack is false
	plan      *plan   // of the stored form, or nil
	jsonPlan  *plan   // of the form that ToJSON returns, or nil
	schema    schema
	readBack  bool // some values of V do not survive the codec
	unbounded bool // values of V can have any depth
	// encodingVaries means that equal values may have different encodings.
	encodingVaries bool
}

// For returns the encoding of V by c. A nil c stores []byte and string as they are, protobuf
// messages with Protobuf, and all other types with CBOR. For returns ErrType if values of V cannot
// come back equal.
func For[V any](c Codec) (*Typed[V], error) {
	typ := reflect.TypeFor[V]()
	if c == nil {
		c = defaultCodec(typ)
	}
	t := &Typed[V]{codec: c, format: customFormat, schema: schema{Codec: c.Name(), Kinds: map[string]string{}}}
	t.jsonShape = jsonFormat.shapeOf(typ)
	switch c.(type) {
	case rawCodec:
		t.schema.Kinds[rootPath] = typ.String()
		t.jsonPlan = jsonFormat.planOf(typ, jsonFormat)
		return t, nil
	case protoCodec:
		if typ.Kind() != reflect.Pointer || !typ.Implements(messageType) {
			return nil, fmt.Errorf("%w: %s is not a pointer to a protobuf message: "+
				"declare the table with such a pointer, or choose another codec", ErrType, typ)
		}
		message := reflect.New(typ.Elem()).Interface().(proto.Message)
		t.schema.addMessage(message.ProtoReflect().Descriptor())
		t.unbounded = true
		t.readBack = true
		return t, nil
	case cborCodec:
		t.format = cborFormat
	case jsonCodec:
		t.format = jsonFormat
	default:
		if slices.Contains([]string{rawCodec{}.Name(), CBOR.Name(), JSON.Name()}, t.Name()) {
			t.schema.Kinds[rootPath+customSuffix] = customMark
		}
	}
	in := inspector{format: t.format, shapes: map[reflect.Type]*shape{}}
	root := in.inspect(typ, typ.String())
	if t.format != customFormat { // Only a custom codec knows which types it supports.
		if err := errors.Join(in.problems...); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrType, err)
		}
		t.shape = root
		t.plan, t.jsonPlan = t.format.planOf(typ, t.format), jsonFormat.planOf(typ, t.format)
	}
	if t.format != customFormat {
		t.schema.addShape(root)
	} else if naming := namingOf(c); naming != nil {
		t.schema.addShape(naming.shapeOf(typ))
	} else {
		t.schema.addShape(root)
		t.schema.GoNames = nil
	}
	t.readBack = in.readBack || t.format != cborFormat
	t.unbounded = in.unbounded
	t.encodingVaries = in.encodingVaries || t.format == customFormat
	if !t.readBack {
		t.copier = newCopier(typ, map[reflect.Type]*copier{})
	}
	return t, nil
}

// namingOf returns the built-in format whose tags name the fields of a custom codec, or nil. It finds out by
// experiment, because the codec may wrap another: does it read one Go field from a different one with the same tag?
func namingOf(c Codec) *format {
	type written struct {
		// A codec that goes by the order of the fields reads these two, which are false.
		First, Second bool
		SentByCBOR    bool `cbor:"cbor"`
		Sent          bool `json:"sent_and_received"`
	}
	var read struct {
		ReceivedByCBOR bool `cbor:"cbor"`
		Received       bool `json:"sent_and_received"`
		Third, Fourth  bool
	}
	_ = guard.Call(func() error { // A codec for only one type fails, which leaves read empty.
		data, err := c.Marshal(&written{SentByCBOR: true, Sent: true})
		if err != nil {
			return err
		}
		return c.Unmarshal(data, &read)
	})
	switch {
	case read.Received && read.ReceivedByCBOR:
		return cborFormat
	case read.Received:
		return jsonFormat
	}
	return nil
}

func defaultCodec(typ reflect.Type) Codec {
	switch {
	case typ == reflect.TypeFor[string](), typ == reflect.TypeFor[[]byte]():
		return rawCodec{}
	case typ.Implements(messageType), reflect.PointerTo(typ).Implements(messageType):
		return Protobuf
	}
	return CBOR
}

// Name returns the name of the codec. It is "raw" for values that are stored as they are.
func (t *Typed[V]) Name() string { return t.schema.Codec }

// IsRaw reports whether V is a string or a []byte whose stored form is its own bytes.
func (t *Typed[V]) IsRaw() bool { return t.codec == rawCodec{} }

// Encode returns the stored form of v, which may be empty. It returns ErrType if v would not come
// back equal.
func (t *Typed[V]) Encode(v V) ([]byte, error) {
	result, err := t.encode(v)
	return result.data, err
}

func (t *Typed[V]) encode(v V) (_ encoded[V], err error) {
	defer classify(&err, ErrType)
	var none encoded[V]
	if data, ok := t.encodeByPlan(&v); ok && t.copier != nil {
		return encoded[V]{data: data, known: data, value: v, origin: originProgram}, nil
	} else if ok {
		return encoded[V]{data: data}, nil
	}
	if t.unbounded && t.format.tooDeep(reflect.ValueOf(v), maxDepth) {
		return none, fmt.Errorf("the %T has more than %d levels: flatten it", v, maxDepth)
	}
	data, err := t.codec.Marshal(&v)
	switch {
	case err != nil:
		return none, err
	case t.copier != nil:
		return encoded[V]{data: data, known: data, value: v, origin: originProgram}, nil
	case !t.readBack:
		return encoded[V]{data: data}, nil
	}
	decoded, known, err := t.decode(data)
	if err != nil {
		return none, fmt.Errorf("the %T cannot be read back: %w", v, err)
	}
	if path, differs := t.difference(&v, &decoded); differs {
		return none, fmt.Errorf("%T%s would come back changed: use a type that the %s codec preserves",
			v, path, t.Name())
	}
	return encoded[V]{data: data, known: known, value: decoded, origin: originDecoder}, nil
}

// Decode returns the value that data encodes. It ignores fields that V lacks, and returns
// ErrTypeMismatch if it cannot read any other part exactly.
func (t *Typed[V]) Decode(data []byte) (v V, err error) {
	defer classify(&err, ErrTypeMismatch)
	if v, _, ok := t.decodeByPlan(data, false); ok {
		return v, nil
	}
	v, _, err = t.decodeByLibrary(data)
	return v, err
}

// DecodeAll is Decode for a value of which no part may be ignored. It returns ErrTypeMismatch if a field that V lacks
// is set, which means that it is not null, false, zero or an empty string. A custom codec has to refuse unknown
// fields itself.
func (t *Typed[V]) DecodeAll(data []byte) (_ V, err error) {
	defer classify(&err, ErrTypeMismatch)
	v, known, err := t.decode(data)
	hasUnknown := false
	switch {
	case err != nil:
	case t.codec == (protoCodec{}):
		hasUnknown = hasUnknownFields(any(v).(proto.Message).ProtoReflect())
	case t.shape != nil && !bytes.Equal(data, known):
		lenient := *t.format
		lenient.acceptsUnset = true
		hasUnknown = lenient.hasUnknown(t.shape, data, known)
	}
	if hasUnknown {
		var zero V
		return zero, fmt.Errorf("it sets a field that %T lacks: upgrade the program", v)
	}
	return v, err
}

// decode returns the value and, for CBOR and JSON, the encoding of the part of it that V holds.
func (t *Typed[V]) decode(data []byte) (_ V, known []byte, err error) {
	if v, isWhole, ok := t.decodeByPlan(data, false); ok && isWhole {
		return v, data, nil
	} else if ok {
		if known, ok := t.encodeByPlan(new(v)); ok {
			return v, known, nil
		}
	}
	return t.decodeByLibrary(data)
}

// decodeByLibrary is decode for any data. Both libraries convert between types silently, so it compares known with
// data.
func (t *Typed[V]) decodeByLibrary(data []byte) (v V, known []byte, err error) {
	var zero V
	input := data
	if t.readBack {
		// The application's own unmarshaler may keep or change its input, which the row cache shares.
		input = bytes.Clone(data)
	}
	if err := t.codec.Unmarshal(input, &v); err != nil {
		return zero, nil, err
	}
	if t.shape == nil {
		return v, nil, nil
	}
	known, err = t.codec.Marshal(&v)
	if err != nil {
		return zero, nil, err
	}
	if _, err := t.format.compare(t.shape, data, known); err != nil {
		return zero, nil, fmt.Errorf("%T%w", v, err)
	}
	return v, known, nil
}

// Reencode returns the stored form of updated, which the caller derived from the existing value
// stored. It preserves the fields of stored that V lacks, or returns ErrTypeMismatch if it cannot
// tell where they belong. It returns ErrType as Encode does. Use Encode if the key has no value.
func (t *Typed[V]) Reencode(stored []byte, updated V) ([]byte, error) {
	return t.NewEditor().Reencode(stored, updated)
}

// mergeCustom is merge for a custom codec. If the codec writes JSON or CBOR, mergeCustom assumes that it names
// fields as the built-in codec does. The caller verifies that by decoding the result.
func (t *Typed[V]) mergeCustom(stored, known, updated []byte) ([]byte, error) {
	if isPermutation(stored, known) {
		return updated, nil
	}
	for _, f := range []*format{jsonFormat, cborFormat} {
		if !f.isStructured(stored) || !f.isStructured(known) {
			continue
		}
		if f.covers(known, stored) {
			return updated, nil
		}
		s := f.shapeOf(reflect.TypeFor[V]())
		if _, err := f.compare(s, stored, known); err == nil {
			return f.merge(s, stored, known, updated)
		}
	}
	return nil, errUnknownFields
}

// ToJSON returns the JSON form of v. It returns ErrNoJSON if there is none, as for NaN or a map
// with struct keys.
func (t *Typed[V]) ToJSON(v V) ([]byte, error) { return t.AppendJSON(nil, v) }

// AppendJSON appends the result of ToJSON to dst. It returns dst with an error.
func (t *Typed[V]) AppendJSON(dst []byte, v V) ([]byte, error) {
	switch v := any(&v).(type) {
	case *[]byte:
		return appendBase64(dst, *v), nil
	case *string:
		if b, ok := appendQuoted(dst, *v); ok {
			return b, nil
		}
	}
	return t.appendAnyJSON(dst, v)
}

// AppendStoredJSON is Decode followed by AppendJSON, with the errors of both. It is faster than those two calls.
func (t *Typed[V]) AppendStoredJSON(dst, stored []byte) ([]byte, error) {
	if b, ok := t.AppendWholeJSON(dst, stored); ok {
		return b, nil
	}
	v, err := t.Decode(stored)
	if err != nil {
		return dst, err
	}
	return t.AppendJSON(dst, v)
}

func (t *Typed[V]) appendAnyJSON(dst []byte, v V) (b []byte, err error) {
	if write(t.jsonPlan, jsonFormat, &v, func(body []byte) { b = append(dst, body...) }) {
		return b, nil
	}
	body, err := t.marshalJSON(&v)
	if dst == nil {
		return body, err
	}
	return append(dst, body...), err
}

func (t *Typed[V]) marshalJSON(v *V) (_ []byte, err error) {
	defer classify(&err, ErrNoJSON)
	if t.codec == (protoCodec{}) {
		return protojson.Marshal(any(*v).(proto.Message))
	}
	return json.Marshal(v)
}

// ToText describes v for people. It uses CBOR's diagnostic notation (RFC 8949, section 8), which resembles JSON
// but has NaN and any map key. Unlike ToJSON, it shows every stored field.
func (t *Typed[V]) ToText(v V) string {
	if data, err := t.Encode(v); err == nil && t.format == cborFormat {
		if text, err := cbor.Diagnose(data); err == nil {
			return text
		}
	}
	return fmt.Sprintf("%+v", v)
}

// FromJSON parses body. It returns ErrInvalidJSON unless the value, once stored, would show everything
// in body. current is the value that the result will replace, or nil if there is none. FromJSON returns
// ErrNoJSON if current holds data that ToJSON does not show. Store the result with Reencode, which
// preserves the fields that V lacks.
func (t *Typed[V]) FromJSON(body []byte, current *V) (_ V, err error) {
	var zero V
	if current != nil {
		if err := t.checkJSONCarries(current); err != nil {
			return zero, err
		}
	}
	if v, _, ok := t.parseByPlan(body); ok {
		return v, nil
	}
	defer classify(&err, ErrInvalidJSON)
	v, err := t.parseJSON(body, current)
	if err != nil {
		return zero, err
	}
	if _, err := t.encodeExactly(body, v); err != nil {
		return zero, err
	}
	return v, nil
}

// EncodeJSON is FromJSON without a current value, followed by Encode. It is faster than those two calls.
func (t *Typed[V]) EncodeJSON(body []byte) (_ []byte, err error) {
	if _, data, ok := t.parseByPlan(body); ok {
		return data, nil
	}
	defer classify(&err, ErrInvalidJSON)
	v, err := t.parseJSON(body, nil)
	if err != nil {
		return nil, err
	}
	return t.encodeExactly(body, v)
}

// ReplaceJSON is Decode of stored, FromJSON with that value, and Reencode, with the errors of all three. It is faster
// than those calls.
func (t *Typed[V]) ReplaceJSON(stored, body []byte) ([]byte, error) {
	if t.carriesByPlan(stored) {
		return t.EncodeJSON(body)
	}
	editor := t.NewEditor()
	current, err := editor.Decode(stored)
	if err != nil {
		return nil, err
	}
	next, err := t.FromJSON(body, &current)
	if err != nil {
		return nil, err
	}
	return editor.Reencode(stored, next)
}

// encodeExactly is Encode for a value that must still show everything in body after a write and a read.
func (t *Typed[V]) encodeExactly(body []byte, v V) ([]byte, error) {
	data, err := t.Encode(v)
	if err != nil {
		return nil, err
	}
	return data, t.checkStoresExactly(body, v, data)
}

// checkStoresExactly returns an error unless data, the stored form of v, shows everything in body.
func (t *Typed[V]) checkStoresExactly(body []byte, v V, data []byte) error {
	if err := checkSize(data); err != nil {
		return err
	}
	if t.codec == (protoCodec{}) {
		shown, err := protojson.MarshalOptions{UseEnumNumbers: true}.Marshal(any(v).(proto.Message))
		if err != nil {
			return err
		}
		return checkNumbersShown(body, shown)
	}
	var stored V
	if err := t.codec.Unmarshal(data, &stored); err != nil {
		return err
	}
	shown, err := t.ToJSON(stored)
	if err != nil {
		return errors.New(err.Error()) // The body is at fault, so the error must not be ErrNoJSON.
	}
	return checkShown(t.jsonShape, body, shown)
}

// JSONCarries reports whether the result of ToJSON has all data in stored, whose value is v. For example, it lacks a
// field with `json:"-"`, and one that only another build declares.
func (t *Typed[V]) JSONCarries(stored []byte, v *V) bool {
	if t.carriesByPlan(stored) {
		return true
	}
	if t.checkJSONCarries(v) != nil {
		return false
	}
	if t.codec == (protoCodec{}) {
		return !hasUnknownFields(any(*v).(proto.Message).ProtoReflect())
	}
	known, err := t.Encode(*v)
	if err != nil || bytes.Equal(known, stored) {
		return err == nil
	}
	if t.shape != nil {
		return !t.format.hasUnknown(t.shape, stored, known)
	}
	withUnknown, err := t.mergeCustom(stored, known, known)
	return err == nil && bytes.Equal(withUnknown, known)
}

func (t *Typed[V]) checkJSONCarries(current *V) (err error) {
	if write(t.jsonPlan, jsonFormat, current, func([]byte) {}) {
		return nil
	}
	body, err := t.ToJSON(*current)
	if err != nil {
		return err
	}
	defer classify(&err, ErrNoJSON)
	parsed, parseErr := t.parseJSON(body, current)
	if path, differs := t.difference(current, &parsed); parseErr != nil || differs {
		return fmt.Errorf("the write would erase data in %T%s: update the key from Go, or delete it first",
			parsed, path)
	}
	return nil
}

// parseJSON parses body. A protobuf message carries its own unknown fields, so it gets those of current.
func (t *Typed[V]) parseJSON(body []byte, current *V) (v V, err error) {
	if t.codec != (protoCodec{}) {
		err = unmarshalKnown(body, &v)
		return v, err
	}
	message := messageAt(&v, true)
	if err := protojson.Unmarshal(body, message); err != nil || current == nil {
		return v, err
	}
	if old := any(*current).(proto.Message).ProtoReflect(); hasUnknownFields(old) {
		copyUnknown(old, message.ProtoReflect())
	}
	return v, nil
}

func (t *Typed[V]) difference(a, b *V) (path string, differs bool) {
	c := comparison{format: t.format}
	return c.difference(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem())
}

// classify turns a panic into an error, and wraps any error in class. Callers defer it.
func classify(err *error, class error) {
	*err = guard.Result(recover(), *err)
	if fault := guard.FaultOf(*err); fault != nil {
		*err = errors.New("a marshaler panicked: " + fault.Text)
	}
	if *err != nil {
		*err = fmt.Errorf("%w: %w", class, *err)
	}
}

// isPermutation reports whether a and b hold the same bytes in any order. Two encodings of one
// value pass this test even if the encoder orders fields or map entries differently.
func isPermutation(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	var counts [256]int
	for _, c := range a {
		counts[c]++
	}
	for _, c := range b {
		counts[c]--
	}
	return counts == [256]int{}
}
