package codec

import (
	"bytes"
	"encoding/xml"
	"reflect"
	"testing"
	"time"
)

// customCBOR is CBOR without the package's knowledge of the format.
type customCBOR struct{ cborCodec }

var mergingCodecs = []Codec{CBOR, JSON, customCodec{}, customCBOR{}}

// wantRewrite checks the result of an update by a program that has the type Other.
func wantRewrite[Other, V any](t *testing.T, c Codec, v, want V, change func(*Other)) {
	t.Helper()
	got, err := rewrite(t, c, v, change)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%T: got %+v, %v; want %+v", c, got, err, want)
	}
}

func TestReencode_WorksInBothDirections(t *testing.T) {
	for _, c := range mergingCodecs {
		wantRewrite(t, c, newItem{1, 7}, newItem{2, 7}, func(v *oldItem) { v.N++ })
		wantRewrite(t, c, oldItem{1}, oldItem{2}, func(v *newItem) { v.N++ })
		wantRewrite(t, c, []oldItem{{1}, {2}}, []oldItem{{3}}, func(v *[]newItem) { *v = []newItem{{3, 1}} })
		wantRewrite(t, c, map[int]oldItem{1: {1}}, map[int]oldItem{}, func(v *map[int]newItem) { clear(*v) })
		wantRewrite(t, c, wrapped[oldItem]{oldItem{1}}, wrapped[oldItem]{oldItem{2}},
			func(v *wrapped[newItem]) { v.V.N++ })

		_, err := rewrite(t, c, wrapped[newItem]{newItem{1, 7}}, func(v *wrapped[oldItem]) { v.V.N++ })
		wantError(t, err, ErrTypeMismatch)
	}
}

type xmlCodec struct{}

func (xmlCodec) Name() string                       { return "xml" }
func (xmlCodec) Marshal(v any) ([]byte, error)      { return xml.Marshal(v) }
func (xmlCodec) Unmarshal(data []byte, v any) error { return xml.Unmarshal(data, v) }

func TestReencode_NeedsTheSameBytesInAnUnknownFormat(t *testing.T) {
	wantRewrite(t, xmlCodec{}, oldItem{1}, oldItem{2}, func(v *oldItem) { v.N++ })
	_, err := mustFor[oldItem](t, xmlCodec{}).Reencode([]byte("<oldItem><N>1</N><X>7</X></oldItem>"), oldItem{2})
	wantError(t, err, ErrTypeMismatch)
}

func TestReencode_TreatsAnOmittedFieldAsItsZeroValue(t *testing.T) {
	type part[T any] struct {
		Item T
		At   time.Time
		Pair [2]int
	}
	type sparse[T any] struct {
		Part part[T] `json:",omitzero"`
	}
	for _, c := range mergingCodecs {
		var zero, one sparse[newItem]
		zero.Part.Item = newItem{0, 7}
		one.Part.Item = newItem{1, 7}
		wantRewrite(t, c, zero, one, func(v *sparse[oldItem]) { v.Part.Item.N = 1 })
		wantRewrite(t, c, one, zero, func(v *sparse[oldItem]) { v.Part.Item.N = 0 })
	}
}

func TestReencode_KeepsUnknownFieldsWithTheirElement(t *testing.T) {
	type items []struct {
		N     int
		Extra int `json:",omitempty"`
	}
	for _, c := range mergingCodecs {
		wantRewrite(t, c, items{{1, 0}, {2, 7}}, items{{2, 0}, {2, 7}}, func(v *[]oldItem) { (*v)[0].N = 2 })
		wantRewrite(t, c, items{{1, 0}, {2, 7}}, items{{2, 7}}, func(v *[]oldItem) { *v = (*v)[1:] })
		wantRewrite(t, c, items{{1, 7}, {1, 8}}, items{{2, 0}, {1, 7}, {1, 8}},
			func(v *[]oldItem) { *v = append([]oldItem{{2}}, *v...) })

		_, err := rewrite(t, c, items{{1, 7}, {1, 0}}, func(v *[]oldItem) { (*v)[0].N = 2 })
		wantError(t, err, ErrTypeMismatch)
		_, err = rewrite(t, c, items{{1, 7}, {1, 0}}, func(v *[]oldItem) { *v = (*v)[1:] })
		wantError(t, err, ErrTypeMismatch)
		_, err = rewrite(t, c, items{{1, 0}, {2, 7}}, func(v *[]oldItem) { *v = []oldItem{{2}, {3}} })
		wantError(t, err, ErrTypeMismatch)
	}
}

func TestReencode_PreservesUnknownFieldsAtTheDeepestLevel(t *testing.T) {
	type older struct {
		L *older `json:",omitempty"`
		N int    `json:",omitempty"`
	}
	type newer struct {
		L        *newer `json:",omitempty"`
		N, Extra int    `json:",omitempty"`
	}
	chain := func(n int) *newer {
		v := &newer{N: n, Extra: 7}
		for range 999 {
			v = &newer{L: v}
		}
		return v
	}
	for _, c := range []Codec{CBOR, JSON} {
		wantRewrite(t, c, chain(1), chain(2), func(v *older) {
			for v.L != nil {
				v = v.L
			}
			v.N++
		})
	}
}

// firstByte reads only the start of what a bitmap writes.
type firstByte struct{ B byte }

func (f firstByte) MarshalBinary() ([]byte, error) { return []byte{f.B}, nil }

func (f *firstByte) UnmarshalBinary(data []byte) error {
	f.B = data[0]
	return nil
}

func TestReencode_KeepsTheBytesOfAnUnchangedSelfEncodedValue(t *testing.T) {
	wantRewrite(t, CBOR, record[bitmap]{bitmap{"ab"}, 0}, record[bitmap]{bitmap{"ab"}, 1},
		func(v *record[firstByte]) { v.Visits++ })
}

// upper has only the decoding half of a marshaler pair.
type upper []byte

func (u *upper) UnmarshalBinary(data []byte) error {
	*u = bytes.ToUpper(data)
	return nil
}

// constant has only decoding methods, which ignore the data.
type constant int

func (c *constant) UnmarshalJSON(data []byte) error { return c.UnmarshalCBOR(data) }

func (c *constant) UnmarshalCBOR([]byte) error {
	*c = 1
	return nil
}

// writeOnly has only encoding methods.
type writeOnly int

func (writeOnly) MarshalBinary() ([]byte, error) { return []byte("a"), nil }
func (writeOnly) MarshalText() ([]byte, error)   { return []byte("a"), nil }

func TestEncode_ChecksTypesWithHalfOfAMarshalerPair(t *testing.T) {
	_, err := mustFor[upper](t, nil).Encode(upper("abc"))
	wantError(t, err, ErrType)
	for _, c := range []Codec{CBOR, JSON} {
		_, err = mustFor[[]constant](t, c).Encode([]constant{1})
		wantError(t, err, nil)
		_, err = mustFor[[]constant](t, c).Encode([]constant{2})
		wantError(t, err, ErrType)
		wantError(t, declare[writeOnly](c), ErrType)
	}
}

func TestMarshalers_KnowTheNamesOfTheirMethods(t *testing.T) {
	for _, m := range []marshaler{cborMarshaler, binaryMarshaler, jsonMarshaler, textMarshaler} {
		if m.encode.Method(0).Name != "Marshal"+m.suffix || m.decode.Method(0).Name != "Unmarshal"+m.suffix {
			t.Errorf("%v and %v have no methods that end in %q", m.encode, m.decode, m.suffix)
		}
	}
}
