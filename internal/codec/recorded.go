package codec

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/skshohagmiah/clusterkit/topology"
)

// ErrNeedsType means that only a program with the table's Go type can convert a value safely.
var ErrNeedsType = errors.New("the conversion needs the table's Go type")

// Recorded converts between JSON and the stored values of a CBOR or JSON table, with only the catalog's record.
// It is safe for concurrent use.
//
// Typed.Decode accepts a value if each scalar has the encoding that the program would write. It allows omitted
// struct fields, and entries in any order. Recorded therefore builds only structs, maps and lists itself, and lets
// a Typed of the recorded kind encode each scalar. It refuses to write a position whose encoding the record does not
// determine. The record does not show pointers, so Recorded omits a struct field that is null.
type Recorded struct {
	format *format
	kinds  map[string]string
	// keepsNulls makes encode accept null everywhere. Such a result must not be stored.
	keepsNulls bool
}

// ForRecord returns the conversion for a recorded format. It returns false unless the codec is CBOR or JSON,
// and if the type of the values has its own encoding.
func ForRecord(record topology.TableFormat) (Recorded, bool) {
	for _, f := range []*format{cborFormat, jsonFormat} {
		if record.Codec == f.codec.Name() {
			r := Recorded{format: f, kinds: record.Kinds}
			return r, r.kindAt(rootPath) != kindOpaque
		}
	}
	return Recorded{}, false
}

// PlainForRecord returns the encoding of a table whose recorded values are of type V, or false for any other table.
func PlainForRecord[V string | []byte](record topology.TableFormat) (*Typed[V], bool) {
	for _, c := range []Codec{rawCodec{}, CBOR, JSON} {
		if c.Name() == record.Codec {
			typed := must(For[V](c))
			return typed, maps.Equal(typed.schema.Kinds, record.Kinds)
		}
	}
	return nil, false
}

// Kinds that only kindAt returns.
const (
	kindBytes = "bytes"
	kindArray = "array"
)

const (
	kindInterface = "interface"
	// arrayPrefix precedes the length in the recorded kind of an array.
	arrayPrefix = kindList + " of "
)

// kindAt returns how a position is encoded, or "" if the record lacks it.
func (r Recorded) kindAt(path string) string {
	kind := strings.TrimSuffix(r.kinds[path], " (keyasint)") // That option changes only the name of the field.
	switch {
	case r.kinds[path+customSuffix] != "":
		return kindOpaque
	case kind == kindList && r.kindAt(path+"[]") == "uint8":
		return kindBytes
	case strings.HasPrefix(kind, arrayPrefix):
		return kindArray
	default:
		return kind
	}
}

// scalar converts the values of one kind that has no inner positions.
type scalar struct {
	encode, show func([]byte) ([]byte, error)
}

func scalarOf[V any](c Codec) scalar {
	typed := must(For[V](c))
	encode := func(body []byte) ([]byte, error) {
		v, err := typed.parseJSON(body, nil)
		if err != nil {
			return nil, err
		}
		if err := typed.checkStoresExactly(body, v); err != nil {
			return nil, err
		}
		return typed.Encode(v)
	}
	show := func(stored []byte) ([]byte, error) {
		v, err := typed.Decode(stored)
		if err != nil {
			return nil, err
		}
		return json.Marshal(&v)
	}
	return scalar{encode: encode, show: show}
}

// scalars returns the conversions by format and kind.
var scalars = sync.OnceValue(func() map[*format]map[string]scalar {
	return map[*format]map[string]scalar{cborFormat: scalarsOf(CBOR), jsonFormat: scalarsOf(JSON)}
})

func scalarsOf(c Codec) map[string]scalar {
	return map[string]scalar{
		"bool": scalarOf[bool](c), "string": scalarOf[string](c),
		"int8": scalarOf[int8](c), "uint8": scalarOf[uint8](c),
		"int16": scalarOf[int16](c), "uint16": scalarOf[uint16](c),
		"int32": scalarOf[int32](c), "uint32": scalarOf[uint32](c),
		"int64": scalarOf[int64](c), "uint64": scalarOf[uint64](c),
		"float32": scalarOf[float32](c), "float64": scalarOf[float64](c),
		timeType.String(): scalarOf[time.Time](c), bigIntType.String(): scalarOf[big.Int](c),
		kindBytes: scalarOf[[]byte](c), kindInterface: scalarOf[any](c),
	}
}

// ToJSON returns the JSON form of a stored value, with every stored field under its stored name.
// It returns ErrNoJSON if there is none, as for NaN.
func (r Recorded) ToJSON(stored []byte) (body []byte, err error) {
	defer classify(&err, ErrNoJSON)
	if r.format == jsonFormat {
		return json.Marshal(rawValue(stored))
	}
	return r.show(rootPath, stored)
}

// ToText describes a stored value for people, as Typed.ToText does.
func (r Recorded) ToText(stored []byte) string {
	if text, err := cbor.Diagnose(stored); err == nil && r.format == cborFormat {
		return text
	}
	return strconv.Quote(string(stored))
}

// show converts one position from CBOR to JSON. It recurses only as deep as the record goes.
func (r Recorded) show(path string, stored []byte) ([]byte, error) {
	kind := r.kindAt(path)
	switch kind {
	case kindStruct, kindMap:
		if entries := cborFormat.splitMap(stored); entries != nil {
			return r.showEntries(path, entries)
		}
	case kindList, kindArray:
		if elements := cborFormat.splitList(stored); elements != nil {
			return convertList(JSON, path, elements, r.show)
		}
	}
	if s, ok := scalars()[cborFormat][kind]; ok {
		if body, err := s.show(stored); err == nil {
			return body, nil
		}
	}
	// The record lacks the position, or the value is a nil pointer, a byte array or a wider integer.
	var value any
	if err := CBOR.Unmarshal(stored, &value); err != nil {
		return nil, err
	}
	if content, ok := value.([]byte); ok && kind == kindArray {
		numbers := make([]int, len(content)) // This is the form that encoding/json gives a byte array.
		for i, b := range content {
			numbers[i] = int(b)
		}
		value = numbers
	}
	return json.Marshal(withBigIntPointers(value))
}

// withBigIntPointers replaces each big.Int in a generic value with a pointer. encoding/json would show it as {}.
func withBigIntPointers(value any) any {
	switch value := value.(type) {
	case big.Int:
		return &value
	case []any:
		for i := range value {
			value[i] = withBigIntPointers(value[i])
		}
	case map[string]any:
		for name := range value {
			value[name] = withBigIntPointers(value[name])
		}
	}
	return value
}

func (r Recorded) showEntries(path string, entries map[rawKey]rawValue) (_ []byte, err error) {
	members := make(map[string]rawValue, len(entries))
	for key, value := range entries {
		var name string
		if CBOR.Unmarshal([]byte(key), &name) != nil {
			if name, err = cbor.Diagnose([]byte(key)); err != nil {
				return nil, err
			}
		}
		if members[name], err = r.show(r.memberPath(path, name), value); err != nil {
			return nil, err
		}
	}
	return json.Marshal(members)
}

// memberPath returns the position of a member of a struct or a map.
func (r Recorded) memberPath(path, name string) string {
	if r.kindAt(path) == kindMap {
		return path + "[]"
	}
	return path + "." + name
}

// convertList converts the elements of the list at path in place, and encodes the list with c.
func convertList(
	c Codec, path string, elements []rawValue, convert func(path string, element []byte) ([]byte, error),
) (_ []byte, err error) {
	path += "[]"
	for i := range elements {
		if elements[i], err = convert(path, elements[i]); err != nil {
			return nil, err
		}
	}
	return c.Marshal(elements)
}

// CheckReplaceable returns ErrNeedsType unless the JSON form of a stored value has all its data, in positions that
// FromJSON can write. Otherwise a client that reads, edits and writes the value would erase data.
func (r Recorded) CheckReplaceable(stored []byte) error {
	r.keepsNulls = true
	if body, err := r.ToJSON(stored); err == nil {
		if rewritten, err := r.encode(rootPath, body); err == nil && r.format.covers(rewritten, stored) {
			return nil
		}
	}
	return fmt.Errorf("%w: the write might erase a part of the stored value", ErrNeedsType)
}

// FromJSON returns the stored form of body, which every program with the recorded type reads as it is given.
// Its errors match ErrInvalidJSON, and also ErrNeedsType if such a program might accept body.
func (r Recorded) FromJSON(body []byte) (stored []byte, err error) {
	defer classify(&err, ErrInvalidJSON)
	if !json.Valid(body) {
		return nil, errNotJSON
	}
	text := scanJSON(body)
	if !text.isUnicode {
		return nil, errNotUnicode
	}
	if _, err := parseGiven(body, text); err != nil {
		return nil, err
	}
	if stored, err = r.encode(rootPath, bytes.TrimSpace(body)); err != nil {
		return nil, err
	}
	return stored, checkSize(stored)
}

func isNull(body []byte) bool { return string(body) == "null" }

func unknownEncoding(path string) error {
	return fmt.Errorf("%w: the catalog does not know the encoding of %.200s", ErrNeedsType, path)
}

// encode converts one position from JSON to its stored form.
func (r Recorded) encode(path string, body []byte) ([]byte, error) {
	kind := r.kindAt(path)
	switch {
	case isNull(body) && (r.keepsNulls || slices.Contains([]string{kindList, kindBytes, kindMap, kindInterface}, kind)):
		return r.format.codec.Marshal(nil)
	case isNull(body):
		return nil, fmt.Errorf("%w: the catalog does not know whether %.200s can be null", ErrNeedsType, path)
	case kind == kindStruct, kind == kindMap:
		return r.encodeEntries(path, body)
	case kind == kindList, kind == kindArray:
		return r.encodeList(path, body)
	case strings.HasPrefix(kind, "float") && body[0] == '-' && exactNumber(json.Number(body)) == "0":
		body = []byte("0") // A field with omitempty cannot hold a negative zero.
	}
	s, ok := scalars()[r.format][kind]
	if !ok {
		return nil, unknownEncoding(path)
	}
	stored, err := s.encode(body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return stored, nil
}

func (r Recorded) encodeList(path string, body []byte) ([]byte, error) {
	elements := jsonFormat.splitList(body)
	if elements == nil {
		return nil, fmt.Errorf("%s is a list: send an array", path)
	}
	length, isArray := strings.CutPrefix(r.kinds[path], arrayPrefix)
	if isArray && length != strconv.Itoa(len(elements)) {
		return nil, fmt.Errorf("%s has %d elements: send %s", path, len(elements), length)
	}
	elementKind := r.kindAt(path + "[]")
	if elementKind == "" || elementKind == kindOpaque {
		return nil, unknownEncoding(path) // The elements may be bytes, and then even an empty list is a string.
	}
	stored, err := convertList(r.format.codec, path, elements, r.encode)
	if err != nil || elementKind != "uint8" || r.format != cborFormat {
		return stored, err
	}
	var content []byte // CBOR stores a byte array as a string.
	if err := json.Unmarshal(body, &content); err != nil {
		return nil, err
	}
	return CBOR.Marshal(content)
}

func (r Recorded) encodeEntries(path string, body []byte) ([]byte, error) {
	members := jsonFormat.splitMap(body)
	if members == nil {
		return nil, fmt.Errorf("%s is a %s: send an object", path, r.kinds[path])
	}
	isStruct := r.kindAt(path) == kindStruct
	encodeName := r.encodeMapKey
	if isStruct {
		encodeName = r.encodeFieldName
	}
	entries := make(map[rawKey]rawValue, len(members))
	for _, name := range slices.Sorted(maps.Keys(members)) {
		key, err := encodeName(path, string(name))
		if err != nil {
			return nil, err
		}
		if isStruct && isNull(members[name]) && !r.keepsNulls {
			continue
		}
		if entries[key], err = r.encode(r.memberPath(path, string(name)), members[name]); err != nil {
			return nil, err
		}
	}
	return r.format.codec.Marshal(entries)
}

func (r Recorded) encodeFieldName(path, name string) (rawKey, error) {
	field := path + "." + name
	if r.kinds[field] == "" {
		for recorded := range r.kinds {
			if strings.HasPrefix(recorded, path+".") {
				return "", fmt.Errorf("unknown field %.60q in %s: check its spelling and its case", name, path)
			}
		}
		return "", unknownEncoding(path) // The record of a recursive or a deep type ends here.
	}
	// Such a name may stand for a deeper position, and a numeric one may have the option keyasint.
	if strings.ContainsAny(name, ".[") || r.format.fieldKey(name, "keyasint") != r.format.fieldKey(name, "") {
		return "", unknownEncoding(field)
	}
	return r.format.fieldKey(name, ""), nil
}

func (r Recorded) encodeMapKey(path, name string) (rawKey, error) {
	path += "[key]"
	switch kind := r.kindAt(path); kind {
	case "string":
		return r.format.fieldKey(name, ""), nil
	case "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64":
		// Other spellings of a number would let two members have the same key.
		if plain, err := scalars()[jsonFormat][kind].encode([]byte(name)); err != nil || string(plain) != name {
			return "", fmt.Errorf("%s is %.60q: send a decimal %s", path, name, kind)
		}
		key, err := r.encode(path, []byte(name))
		return rawKey(key), err
	}
	return "", unknownEncoding(path)
}
