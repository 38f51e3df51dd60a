// Package tablehttp serves tables over HTTP, with values in JSON. http/openapi.yaml specifies the interface.
package tablehttp

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// Table serves one table. Its methods may be called concurrently.
type Table struct {
	raw       *rawtable.Table
	valueType string
	// decode returns the value of a key, which may not exist.
	decode func(key string, exists bool, stored []byte) (jsonValue, error)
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
	return &Table{raw: raw, valueType: valueType[V](), decode: decode}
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

// jsonValue is the decoded value of a key. Only replace may be called if the key does not exist.
type jsonValue interface {
	// toJSON and toText are as in codec.Typed.
	toJSON() ([]byte, error)
	toText() string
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

func (v *typedValue[V]) toText() string { return v.values.Codec.ToText(*v.current) }

func (v *typedValue[V]) asString() string {
	text, _ := any(*v.current).(string)
	return text
}

func (v *typedValue[V]) replace(document []byte) ([]byte, error) {
	next, err := v.values.Codec.FromJSON(document, v.current)
	if err != nil {
		return nil, fmt.Errorf("replica: write key %q of table %q: %w", v.key, v.values.Table, err)
	}
	return v.values.Encode(v.key, next, v.current != nil, v.stored)
}
