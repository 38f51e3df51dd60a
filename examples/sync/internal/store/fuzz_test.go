package store

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// FuzzDecodeValue checks that a decoded record encodes to the same bytes and does not alias its input.
func FuzzDecodeValue(f *testing.F) {
	f.Add([]byte("k"), encodeValue(&Record{Version: Version{Epoch: 1, Sequence: 2, Writer: 3}, Value: []byte("v")}))
	f.Add([]byte("k"), encodeValue(&Record{Version: Version{Epoch: 1, Sequence: 2}, Deleted: true}))
	f.Add([]byte{}, []byte{})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		given := value
		value = bytes.Clone(value) // the fuzzer's slice may overlap key
		r, err := decodeValue(3, string(key), value)
		fuzz.CheckAllocations(t, len(key)+len(value), 8, func() { _, _ = decodeValue(3, string(key), value) })
		if err == nil {
			if again := encodeValue(&r); !r.Deleted && !bytes.Equal(again, value) {
				t.Errorf("re-encoded value = %x, want %x", again, value)
			}
			clear(value) // simulate pebble reusing its buffer
			if want, err := decodeValue(3, string(key), given); err != nil || !reflect.DeepEqual(r, want) {
				t.Errorf("record after clearing the input = %+v, want %+v", r, want)
			}
		}
	})
}
