package codec

import (
	"encoding/json"
	"errors"
	"maps"
	"math/big"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ErrNeedsType means that only a program with the table's Go type can convert a value safely.
var ErrNeedsType = errors.New("the conversion needs the table's Go type")

// Recorded shows the stored values of a CBOR or JSON table as JSON, with only the catalog's record.
// It is safe for concurrent use.
//
// It cannot write values. The record omits details, such as pointers and the methods of a type, so only the Go type
// can tell whether a program would read a value back.
type Recorded struct {
	format *format
	kinds  map[string]string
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

// arrayPrefix precedes the length in the recorded kind of an array.
const arrayPrefix = kindList + " of "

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

// showScalar returns the JSON form of a value of type V that is stored in CBOR.
func showScalar[V any]() func(stored []byte) ([]byte, error) {
	typed := must(For[V](CBOR))
	return func(stored []byte) ([]byte, error) {
		v, err := typed.Decode(stored)
		if err != nil {
			return nil, err
		}
		return json.Marshal(&v)
	}
}

// scalars returns the conversions for the kinds whose JSON form differs from that of a generic value. For example,
// the float32 0.1 would otherwise appear as 0.10000000149011612.
var scalars = sync.OnceValue(func() map[string]func(stored []byte) ([]byte, error) {
	return map[string]func([]byte) ([]byte, error){
		"float32": showScalar[float32](), timeType.String(): showScalar[time.Time](),
		bigIntType.String(): showScalar[big.Int](), kindBytes: showScalar[[]byte](),
	}
})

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
			return r.showElements(path, elements)
		}
	}
	if show, ok := scalars()[kind]; ok {
		if body, err := show(stored); err == nil {
			return body, nil
		}
	}
	// All other kinds, and the positions that the record lacks, have the JSON form of their generic value.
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

// showElements converts the elements of the list at path in place, and returns them as an array.
func (r Recorded) showElements(path string, elements []rawValue) (_ []byte, err error) {
	path += "[]"
	for i := range elements {
		if elements[i], err = r.show(path, elements[i]); err != nil {
			return nil, err
		}
	}
	return json.Marshal(elements)
}
