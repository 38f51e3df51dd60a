package codec

import (
	"bytes"
	"math"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"
)

type flatRecord struct {
	Series   string `json:"s"`
	Count    int64
	Small    int8
	Unsigned uint32
	Ratio    float64
	Single   float32
	IsSet    bool `cbor:"is_set"`
	Takes    time.Duration
}

// checkFlat compares Flat with the general conversion, for values and for bytes that are close to their encodings.
func checkFlat[V any](t *testing.T) {
	typed := must(For[V](nil))
	flat, clarifier := typed.Flat(), typed.Clarifier(math.MaxInt)
	rapid.Check(t, func(t *rapid.T) {
		v := rapid.Make[V]().Draw(t, "value")
		want := clarifier.Clarify(must(typed.Encode(v)))
		if got, ok := flat.Append([]byte("x"), &v); !ok || !bytes.Equal(got[1:], want) {
			t.Fatalf("Append returned %x, %v, want %x", got, ok, want)
		}
		var got V
		if !flat.Decode(want, &got) || !reflect.DeepEqual(got, v) {
			t.Fatalf("Decode returned %v", got)
		}
		length := rapid.IntRange(0, len(want)-1).Draw(t, "length")
		if flat.Decode(want[:length], &got) || flat.Decode(append(want, 0), &got) {
			t.Fatal("Decode has accepted too few or too many bytes")
		}
		want[rapid.IntRange(0, len(want)-1).Draw(t, "position")] = rapid.Byte().Draw(t, "byte")
		if flat.Decode(want, &got) {
			var general V
			err := CBOR.Unmarshal(want, &general)
			if err != nil || !bytes.Equal(must(CBOR.Marshal(&got)), must(CBOR.Marshal(&general))) {
				t.Fatalf("Decode of %x returned %v, want %v, %v", want, got, general, err)
			}
		}
	})
}

func TestFlat_AgreesWithTheGeneralConversion(t *testing.T) {
	t.Run("struct", checkFlat[flatRecord])
	t.Run("empty struct", checkFlat[struct{}])
	t.Run("int", checkFlat[int])
	t.Run("uint64", checkFlat[uint64])
	t.Run("float64", checkFlat[float64])
}

func TestFlat_EncodesEveryShortFloatLikeTheLibrary(t *testing.T) {
	flat := must(For[float64](nil)).Flat()
	for bits := range math.MaxUint16 + 1 {
		var f float64
		_ = CBOR.Unmarshal([]byte{cborFloat16, byte(bits >> 8), byte(bits)}, &f)
		if got, ok := flat.Append(nil, &f); ok == math.IsNaN(f) || (ok && !bytes.Equal(got, must(CBOR.Marshal(f)))) {
			t.Fatalf("Append of %v returned %x, %v", f, got, ok)
		}
	}
}

func TestFlat_LeavesOtherTypesAlone(t *testing.T) {
	type omits struct {
		N int `json:"n,omitempty"`
	}
	type skips struct {
		N int `cbor:"-"`
	}
	for name, isFlat := range map[string]bool{
		"omitempty": must(For[omits](nil)).Flat() != nil,
		"skipped":   must(For[skips](nil)).Flat() != nil,
		"embedded":  must(For[struct{ flatRecord }](nil)).Flat() != nil,
		"pointer":   must(For[*flatRecord](nil)).Flat() != nil,
		"time":      must(For[struct{ At time.Time }](nil)).Flat() != nil,
		"raw":       must(For[string](nil)).Flat() != nil,
		"JSON":      must(For[int](JSON)).Flat() != nil,
	} {
		if isFlat {
			t.Errorf("%s: Flat is not nil", name)
		}
	}
}
