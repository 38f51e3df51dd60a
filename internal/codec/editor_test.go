package codec

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

type optional struct {
	List    []int16            `json:",omitempty"`
	Bytes   []byte             `cbor:",omitempty"`
	Map     map[int8]bool      `json:",omitempty"`
	Number  float64            `json:",omitempty"`
	Pointer *bool              `json:",omitempty"`
	Nested  struct{ L []bool } `json:",omitempty"`
	Hidden  int                `cbor:"-"`
}

type tuple struct {
	_    struct{} `cbor:",toarray"`
	List []int    `cbor:",omitempty"`
}

// copyable has every kind of field that a copier supports, apart from those that rapid cannot generate.
type copyable struct {
	Optional optional  `json:",omitempty"`
	Pointer  *optional `json:",omitempty"`
	Points   []point
	Arrays   map[string][2][]byte
	Numbers  [2]float32
	Link     *link
}

// wantRoundTrip checks that an editor recalls v as the decoder returns it.
func wantRoundTrip[V any](t rapid.TB, v V) {
	t.Helper()
	typed := must(For[V](nil))
	editor := typed.NewEditor()
	data := must(editor.Encode(v))
	recalled, decoded := must(editor.Decode(data)), must(typed.Decode(data))
	if !reflect.DeepEqual(recalled, decoded) {
		t.Fatalf("the editor returns %#v, want %#v", recalled, decoded)
	}
}

func TestEditor_CopiesAsTheDecoderWould(t *testing.T) {
	if mustFor[copyable](t, nil).copier == nil {
		t.Fatal("the type of the test has no copier")
	}
	rapid.Check(t, func(t *rapid.T) { wantRoundTrip(t, rapid.Make[copyable]().Draw(t, "value")) })

	wantRoundTrip(t, copyable{})
	wantRoundTrip(t, copyable{Pointer: &optional{Pointer: new(false)}})
	wantRoundTrip(t, tuple{List: []int{}})
	type embedding struct {
		point
		optional
		cache []int `cbor:"-"`
	}
	wantRoundTrip(t, embedding{point{1, 2}, optional{Hidden: 1, Bytes: []byte{1}}, []int{3}})
	type embeddingTuple struct {
		_ struct{} `cbor:",toarray"`
		optional
	}
	wantRoundTrip(t, embeddingTuple{optional: optional{List: []int16{}}})
	wantRoundTrip(t, struct{ tuple }{tuple{List: []int{}}})
}

func TestEditor_ReturnsTheBitsThatTheDecoderWould(t *testing.T) {
	typed := mustFor[optional](t, nil)
	for _, number := range []float64{math.Copysign(0, -1), math.NaN(), math.Inf(-1)} {
		editor := typed.NewEditor()
		data := must(editor.Encode(optional{Number: number}))
		got, want := must(editor.Decode(data)).Number, must(typed.Decode(data)).Number
		if math.Float64bits(got) != math.Float64bits(want) {
			t.Errorf("%v has the bits %x, want %x", number, math.Float64bits(got), math.Float64bits(want))
		}
	}
}

// A round drops the result of a call whose caller has left, so the next call starts from earlier bytes.
func TestEditor_RecallsOnlyTheBytesThatItIsAskedFor(t *testing.T) {
	for _, c := range []Codec{CBOR, JSON} {
		editor := mustFor[struct{ X int }](t, c).NewEditor()
		stored := encode(t, c, point{1, 2})
		must(editor.Reencode(stored, struct{ X int }{7}))
		if got := must(editor.Decode(stored)); got.X != 1 {
			t.Errorf("%s: the editor returns %v from a dropped change", c.Name(), got)
		}
		got := must(editor.Reencode(encode(t, c, point{1, 3}), struct{ X int }{8}))
		if want := encode(t, c, point{8, 3}); !bytes.Equal(got, want) {
			t.Errorf("%s: the editor stores %q, want %q", c.Name(), got, want)
		}
	}
}

func TestEditor_CallsThatFailShareTheirDecoding(t *testing.T) {
	typed, err := For[[]string](nil)
	if err != nil {
		t.Fatal(err)
	}
	stored, err := typed.Encode(slices.Repeat([]string{"player"}, 500))
	if err != nil {
		t.Fatal(err)
	}
	editor := typed.NewEditor()
	allocations := testing.AllocsPerRun(50, func() {
		players, err := editor.Decode(stored)
		if err != nil || players[0] != "player" {
			t.Fatalf("got %.1q, %v", players, err)
		}
		players[0] = "changed"
	})
	if allocations > 50 {
		t.Errorf("a call makes %v allocations, as if it decoded all 500 strings", allocations)
	}
}
