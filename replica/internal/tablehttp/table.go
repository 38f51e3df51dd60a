// Package tablehttp serves tables over HTTP, with values in JSON. http/openapi.yaml specifies the interface.
package tablehttp

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// Table serves one table. Its methods may be called concurrently.
type Table struct {
	raw       *rawtable.Table
	valueType string
	// appendStored appends the JSON form of a stored value, which is faster than decode. It is nil if entries need
	// decode for every value.
	appendStored func(b, stored []byte) ([]byte, error)
	// decode returns the value of a key, which may not exist.
	decode func(key string, exists bool, stored []byte) (jsonValue, error)
	// encodePlain returns the stored form of the string or byte slice with a content. It is nil for any other type.
	encodePlain func(key string, content []byte) ([]byte, error)
}

// NewTable returns the handler for a table. Only its conversions depend on the type of the values.
func NewTable[V any](raw *rawtable.Table, values rawtable.Values[V]) *Table {
	decode := func(key string, exists bool, stored []byte) (jsonValue, error) {
		v := &typedValue[V]{values: values, key: key, stored: stored}
		if !exists {
			return v, nil
		}
		current, err := values.Decode(key, stored)
		v.current = &current
		return v, err
	}
	t := &Table{raw: raw, valueType: valueType[V](), decode: decode}
	if values.Codec != nil && values.Codec.IsRaw() { // An invalid table has no codec.
		t.appendStored = values.Codec.AppendStoredJSON
	}
	switch values := any(values).(type) {
	case rawtable.Values[string]:
		t.encodePlain = plainEncoder(values)
	case rawtable.Values[[]byte]:
		t.encodePlain = plainEncoder(values)
	}
	return t
}

func plainEncoder[V string | []byte](values rawtable.Values[V]) func(string, []byte) ([]byte, error) {
	return func(key string, content []byte) ([]byte, error) {
		if values.Codec.IsRaw() && len(content) <= protocol.MaxValueBytes {
			return content, nil // Encode would copy it twice.
		}
		return values.Encode(key, V(content), false, nil)
	}
}

// encodeJSON returns the stored form of a JSON document that replaces the value of a key, which may not exist. It has
// all checks of a PUT. The result may share the memory of the document.
func (t *Table) encodeJSON(key string, exists bool, stored, document []byte) ([]byte, error) {
	current, err := t.decode(key, exists, stored)
	if err != nil {
		return nil, err
	}
	return current.replace(document)
}

const valueTypeString = "string"

// valueType tells a client that does not know V how to present its JSON form.
func valueType[V any]() string {
	switch any((*V)(nil)).(type) {
	case *string:
		return valueTypeString
	case *[]byte:
		return "bytes"
	}
	return "json"
}

// jsonValue is the decoded value of a key. Only replace may be called if the key does not exist.
type jsonValue interface {
	// toJSON and toText are as in codec.Typed.
	toJSON() ([]byte, error)
	toText() string
	// appendJSON appends the JSON form on one line, as json.Marshal would write it.
	appendJSON(b []byte) ([]byte, error)
	// isShownWhole reports whether the result of toJSON has all data of the value.
	isShownWhole() bool
	// asString returns the value if it is a string, and otherwise "".
	asString() string
	// replace returns the stored form of a JSON document that replaces the value.
	replace(document []byte) ([]byte, error)
}

type typedValue[V any] struct {
	values rawtable.Values[V]
	key    string
	stored []byte
	// current is nil if the key does not exist.
	current *V
}

func (v *typedValue[V]) toJSON() ([]byte, error) { return v.values.Codec.ToJSON(*v.current) }

func (v *typedValue[V]) appendJSON(b []byte) ([]byte, error) {
	if v.values.Codec.Name() != codec.Protobuf.Name() {
		return v.values.Codec.AppendJSON(b, *v.current)
	}
	document, err := v.toJSON()
	if err != nil {
		return b, err
	}
	return appendCompact(b, document)
}

func (v *typedValue[V]) toText() string { return v.values.Codec.ToText(*v.current) }

func (v *typedValue[V]) isShownWhole() bool { return v.values.Codec.JSONCarries(v.stored, v.current) }

func (v *typedValue[V]) asString() string {
	text, _ := any(*v.current).(string)
	return text
}

func (v *typedValue[V]) replace(document []byte) ([]byte, error) {
	if v.current == nil {
		encoded, err := v.values.Codec.EncodeJSON(document)
		return encoded, v.explain(err)
	}
	next, err := v.values.Codec.FromJSON(document, v.current)
	if err != nil {
		return nil, v.explain(err)
	}
	return v.values.Encode(v.key, next, true, v.stored)
}

// explain adds the key and the table to the error of a write, unless that is nil.
func (v *typedValue[V]) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("replica: write key %q of table %q: %w", v.key, v.values.Table, err)
}
