package codec

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/fxamacker/cbor/v2"
)

// The built-in codecs.
var (
	// CBOR stores values as deterministic CBOR (RFC 8949). It honors cbor and json field tags.
	CBOR Codec = cborCodec{}
	// JSON stores values with encoding/json.
	JSON Codec = jsonCodec{}
	// Protobuf stores protobuf messages in their binary form.
	Protobuf Codec = protoCodec{}
)

// By default the library truncates times to seconds, and refuses to read long, deep or non-UTF-8
// values that it wrote itself.
var (
	cborEncoder = must(cbor.EncOptions{
		Sort:          cbor.SortCoreDeterministic,
		ShortestFloat: cbor.ShortestFloat16,
		Time:          cbor.TimeRFC3339Nano,
	}.EncMode())
	cborDecoder = must(cbor.DecOptions{
		UTF8:              cbor.UTF8DecodeInvalid,
		MaxArrayElements:  math.MaxInt32,
		MaxMapPairs:       math.MaxInt32,
		MaxNestedLevels:   1024,
		FieldNameMatching: cbor.FieldNameMatchingCaseSensitive,
		IntDec:            cbor.IntDecConvertSignedOrBigInt,
		DefaultMapType:    reflect.TypeFor[map[string]any](),
	}.DecMode())
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

type cborCodec struct{}

func (cborCodec) Name() string                       { return "cbor" }
func (cborCodec) Marshal(v any) ([]byte, error)      { return cborEncoder.Marshal(v) }
func (cborCodec) Unmarshal(data []byte, v any) error { return cborDecoder.Unmarshal(data, v) }

type jsonCodec struct{}

func (jsonCodec) Name() string                       { return "json" }
func (jsonCodec) Marshal(v any) ([]byte, error)      { return json.Marshal(v) }
func (jsonCodec) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }

// rawCodec stores a string or a []byte as it is.
type rawCodec struct{}

func (rawCodec) Name() string { return "raw" }

func (rawCodec) Marshal(v any) ([]byte, error) {
	if s, ok := v.(*string); ok {
		return []byte(*s), nil
	}
	return append([]byte{}, *v.(*[]byte)...), nil
}

func (rawCodec) Unmarshal(data []byte, v any) error {
	if s, ok := v.(*string); ok {
		*s = string(data)
		return nil
	}
	*v.(*[]byte) = bytes.Clone(data)
	return nil
}

// A format describes how a codec treats Go types.
type format struct {
	codec      Codec
	tag        string      // key of the struct tag
	marshalers []marshaler // in the codec's order of preference
	empty      []string    // encodings of the values that omitempty omits
	// acceptsUnset makes compare ignore an unknown field for which isUnset is true.
	acceptsUnset bool
	// zeroIsSet leaves null as the only value for which isUnset is true.
	zeroIsSet bool
	// dropsUnplaced makes merge drop an unknown field whose position is gone, instead of failing.
	dropsUnplaced bool
}

// A marshaler is a pair of interfaces by which a type encodes and decodes itself.
type marshaler struct {
	encode, decode reflect.Type
	// suffix follows "Marshal" and "Unmarshal" in the names of their methods. Asking reflection for those names would
	// make the linker keep every exported method of the program.
	suffix string
}

func marshalerOf[Encode, Decode any](suffix string) marshaler {
	return marshaler{reflect.TypeFor[Encode](), reflect.TypeFor[Decode](), suffix}
}

var (
	cborMarshaler   = marshalerOf[cbor.Marshaler, cbor.Unmarshaler]("CBOR")
	binaryMarshaler = marshalerOf[encoding.BinaryMarshaler, encoding.BinaryUnmarshaler]("Binary")
	jsonMarshaler   = marshalerOf[json.Marshaler, json.Unmarshaler]("JSON")
	textMarshaler   = marshalerOf[encoding.TextMarshaler, encoding.TextUnmarshaler]("Text")

	cborFormat = &format{
		codec:      CBOR,
		tag:        "cbor",
		marshalers: []marshaler{cborMarshaler, binaryMarshaler},
		empty:      []string{"\x00", "\x40", "\x60", "\x80", "\xa0", "\xf4", "\xf6", "\xf9\x00\x00"},
	}
	jsonFormat = &format{
		codec:      JSON,
		tag:        "json",
		marshalers: []marshaler{jsonMarshaler, textMarshaler},
		empty:      []string{"0", `""`, "[]", "{}", "false", "null"},
	}
	// customFormat assumes nothing about a codec, so every field must survive.
	customFormat = &format{}
)

// marshalerFor returns the interfaces by which t encodes itself, if it does.
func (f *format) marshalerFor(t reflect.Type) (marshaler, bool) {
	for _, m := range f.marshalers {
		if reflect.PointerTo(t).Implements(m.encode) {
			return m, true
		}
	}
	return marshaler{}, false
}

// decodesItself reports whether the codec may call a method of t to decode it.
func (f *format) decodesItself(t reflect.Type) bool {
	return slices.ContainsFunc(f.marshalers, func(m marshaler) bool {
		return reflect.PointerTo(t).Implements(m.decode)
	})
}

// zero returns the encoding that an omitted struct field stands for, or nil if its zero value has none.
func (f *format) zero(omitted field) []byte {
	data, err := f.codec.Marshal(reflect.New(omitted.typ).Interface())
	if err != nil {
		return nil
	}
	if f == jsonFormat && omitted.quoted && slices.Contains([]string{"0", "false", `""`}, string(data)) {
		return strconv.AppendQuote(nil, string(data))
	}
	return data
}

// isOpaque reports whether the stored form of t is independent of its fields.
func (f *format) isOpaque(t reflect.Type) bool {
	_, ok := f.marshalerFor(t)
	return ok || t == timeType || t == bigIntType
}

// skips reports whether the program excluded a field from storage on purpose.
func (f *format) skips(field reflect.StructField) bool {
	return field.Name == "_" || field.Tag.Get(f.tag) == "-"
}

// parseTag returns the name and the options in a field's tag.
func (f *format) parseTag(field reflect.StructField) (name, options string) {
	tag := field.Tag.Get(f.tag)
	if f == cborFormat {
		tag = cmp.Or(tag, field.Tag.Get("json"))
	}
	name, options, _ = strings.Cut(tag, ",")
	return name, options
}

// fieldKey returns the key under which splitMap returns a field.
func (f *format) fieldKey(name, options string) rawKey {
	if f != cborFormat {
		return rawKey(name)
	}
	number, err := strconv.Atoi(name)
	if err == nil && strings.Contains(options, "keyasint") {
		return rawKey(must(CBOR.Marshal(number)))
	}
	return rawKey(must(CBOR.Marshal(name)))
}

// category distinguishes strings, lists and maps from each other and from scalars.
func (f *format) category(data []byte) int {
	if f == jsonFormat {
		return strings.IndexByte(`"[{`, data[0])
	}
	return int(data[0] >> 5) // the major type
}

// rawKey is a map key: its encoding in CBOR, and its text in JSON.
type rawKey string

func (k rawKey) MarshalCBOR() ([]byte, error) { return []byte(k), nil }

func (k *rawKey) UnmarshalCBOR(data []byte) error {
	*k = rawKey(data)
	return nil
}

// rawValue is an encoded value in either format.
type rawValue []byte

func (v rawValue) MarshalCBOR() ([]byte, error)     { return v, nil }
func (v rawValue) MarshalJSON() ([]byte, error)     { return v, nil }
func (v *rawValue) UnmarshalJSON(data []byte) error { return v.UnmarshalCBOR(data) }

func (v *rawValue) UnmarshalCBOR(data []byte) error {
	*v = bytes.Clone(data)
	return nil
}

// splitMap returns the entries of an encoded map or struct, and nil for any other value.
func (f *format) splitMap(data []byte) (entries map[rawKey]rawValue) {
	if err := f.codec.Unmarshal(data, &entries); err != nil {
		return nil
	}
	return entries
}

// splitList returns the elements of an encoded list, and nil for any other value.
func (f *format) splitList(data []byte) (elements []rawValue) {
	if err := f.codec.Unmarshal(data, &elements); err != nil {
		return nil
	}
	return elements
}

// isStructured reports whether data is a map, a struct or a list in this format.
func (f *format) isStructured(data []byte) bool {
	return f.splitMap(data) != nil || f.splitList(data) != nil
}
