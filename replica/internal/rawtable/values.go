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
}

// Decode returns the value that is stored under a key.
func (v Values[V]) Decode(key string, stored []byte) (V, error) {
	value, err := v.Codec.Decode(stored)
	if err != nil {
		return value, fmt.Errorf("replica: read key %q of table %q: %w", key, v.Table, err)
	}
	return value, nil
}

// Encode returns the stored form of a value. If isUpdate is true, the value derives from stored, and keeps
// the fields of stored that V lacks.
func (v Values[V]) Encode(key string, value V, isUpdate bool, stored []byte) (encoded []byte, err error) {
	if isUpdate {
		encoded, err = v.Codec.Reencode(stored, value)
	} else {
		encoded, err = v.Codec.Encode(value)
	}
	if err := cmp.Or(err, tableerr.CheckSize("value", encoded)); err != nil {
		return nil, fmt.Errorf("replica: write key %q of table %q: %w", key, v.Table, err)
	}
	return encoded, nil
}
