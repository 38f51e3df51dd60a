// Package tablehttp serves tables over HTTP, with values in JSON. http/openapi.yaml specifies the interface.
package tablehttp

import (
	"cmp"
	"fmt"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Table serves one table. Its methods may be called concurrently.
type Table struct {
	raw       *rawtable.Table
	valueType string
	// listedEntryBytes is the mean size of an entry in the latest page with values.
	listedEntryBytes atomic.Int64
	// appendWhole is codec.Typed.AppendWholeJSON. It is nil if the node knows only the table's record.
	appendWhole func(b, stored []byte) ([]byte, bool)
	// decode returns the value of a key.
	decode func(key string, stored []byte) (jsonValue, error)
	// encodeJSON returns the stored form of a JSON document that replaces the value of a key, which may not exist. It
	// has all checks of a PUT. The result shares no memory with the document.
	encodeJSON func(key string, exists bool, stored, document []byte) ([]byte, error)
	// encodePlain returns the stored form of the string or byte slice with a content. It is nil for any other type.
	encodePlain func(key string, content []byte) ([]byte, error)
}

// NewTable returns the handler for a table. Only its conversions depend on the type of the values.
func NewTable[V any](raw *rawtable.Table, values rawtable.Values[V]) *Table {
	decode := func(key string, stored []byte) (jsonValue, error) {
		current, err := values.Decode(key, stored)
		return &typedValue[V]{values: values, stored: stored, current: &current}, err
	}
	t := &Table{raw: raw, valueType: valueType[V](), decode: decode, encodeJSON: jsonEncoder(values)}
	t.appendWhole = values.Codec.AppendWholeJSON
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

func jsonEncoder[V any](values rawtable.Values[V]) func(string, bool, []byte, []byte) ([]byte, error) {
	return func(key string, exists bool, stored, document []byte) (encoded []byte, err error) {
		if exists {
			encoded, err = values.Codec.ReplaceJSON(stored, document)
		} else {
			encoded, err = values.Codec.EncodeJSON(document)
		}
		if err := cmp.Or(err, tableerr.CheckSize("value", encoded)); err != nil {
			return nil, fmt.Errorf("replica: write key %q of table %q: %w", key, values.Table, err)
		}
		return encoded, nil
	}
}

// valueType tells a client that does not know V how to present its JSON form.
func valueType[V any]() string {
	switch any((*V)(nil)).(type) {
	case *string:
		return "string"
	case *[]byte:
		return "bytes"
	}
	return "json"
}

// jsonValue is the decoded value of a key.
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
}

type typedValue[V any] struct {
	values  rawtable.Values[V]
	stored  []byte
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
