package rawtable

import (
	"cmp"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Values converts the values of one table. Its errors name the table and the key.
type Values[V any] struct {
	Table string
	Codec *codec.Typed[V]
	// editor is nil except in the result of WithEditor.
	editor *codec.Editor[V]
}

// converter is a codec.Typed or a codec.Editor.
type converter[V any] interface {
	Decode(stored []byte) (V, error)
	Encode(value V) ([]byte, error)
	Reencode(stored []byte, updated V) ([]byte, error)
}

// WithEditor returns Values for successive changes of one key. They have the rules and the costs of a codec.Editor.
func (v Values[V]) WithEditor() Values[V] {
	v.editor = v.Codec.NewEditor()
	return v
}

func (v Values[V]) converter() converter[V] {
	if v.editor != nil {
		return v.editor
	}
	return v.Codec
}

// Decode returns the value that is stored under a key.
func (v Values[V]) Decode(key string, stored []byte) (V, error) {
	value, err := v.converter().Decode(stored)
	if err != nil {
		return value, fmt.Errorf("replica: read key %q of table %q: %w", key, v.Table, err)
	}
	return value, nil
}

// Encode returns the stored form of a value. If isUpdate is true, the value derives from stored, and keeps
// the fields of stored that V lacks.
func (v Values[V]) Encode(key string, value V, isUpdate bool, stored []byte) (encoded []byte, err error) {
	if isUpdate {
		encoded, err = v.converter().Reencode(stored, value)
	} else {
		encoded, err = v.converter().Encode(value)
	}
	if err := cmp.Or(err, tableerr.CheckSize("value", encoded)); err != nil {
		return nil, fmt.Errorf("replica: write key %q of table %q: %w", key, v.Table, err)
	}
	return encoded, nil
}
