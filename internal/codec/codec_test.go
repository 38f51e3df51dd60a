package codec

import (
	"database/sql"
	"encoding/json"
	"errors"
	"math/big"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got error %v, want %v", err, want)
	}
}

func mustFor[V any](t testing.TB, c Codec) *Typed[V] {
	t.Helper()
	typed, err := For[V](c)
	if err != nil {
		t.Fatal(err)
	}
	return typed
}

func encode[V any](t testing.TB, c Codec, v V) []byte {
	t.Helper()
	data, err := mustFor[V](t, c).Encode(v)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func decode[V any](t *testing.T, c Codec, data []byte) V {
	t.Helper()
	v, err := mustFor[V](t, c).Decode(data)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// customCodec is JSON without the package's knowledge of the format. The slice makes it incomparable.
type customCodec struct {
	jsonCodec
	_ []int
}

func TestFor_StoresBytesAndStringsAsTheyAre(t *testing.T) {
	if got := encode(t, nil, "\xffa"); string(got) != "\xffa" {
		t.Errorf("stored %q", got)
	}
	value := []byte("abc")
	data := encode(t, nil, value)
	decoded := decode[[]byte](t, nil, data)
	value[0], decoded[1] = 'x', 'x'
	if string(data) != "abc" {
		t.Errorf("stored %q, want a copy of the original", data)
	}
}

func declare[V any](c Codec) error {
	_, err := For[V](c)
	return err
}

func TestFor_RefusesWithAdvice(t *testing.T) {
	type inner struct{ X int }
	for advice, err := range map[string]error{
		`add cbor:"Hash"`: declare[struct {
			Hash string `json:"-"`
		}](nil),
		"rename one": declare[struct {
			point
			X int
		}](nil),
		"export it":              declare[struct{ *inner }](nil),
		"give that field a name": declare[struct{ big.Int }](nil),
		"with such a pointer":    declare[durationpb.Duration](nil),
		"choose another codec":   declare[point](Protobuf),
		"use values as keys":     declare[map[*int]int](nil),
	} {
		if !errors.Is(err, ErrType) || !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v, want ErrType with %q", err, advice)
		}
	}
}

func TestEncode_DoesNotReadBackPlainTypes(t *testing.T) {
	typed := mustFor[struct {
		A, B  *point
		Names map[string][]float64 `json:"names,omitempty"`
	}](t, nil)
	if typed.readBack || typed.unbounded {
		t.Errorf("readBack = %v, unbounded = %v; want neither", typed.readBack, typed.unbounded)
	}
}

type panicky struct{}

func (panicky) MarshalBinary() ([]byte, error) { return nil, nil }
func (*panicky) UnmarshalBinary([]byte) error  { panic("bug") }

func TestEncode_RefusesValuesThatChange(t *testing.T) {
	type key struct{ At time.Time }
	for name, got := range map[string]string{
		"pointer to nil slice": verdict(t, nil, new([]int)),
		"time inside a key":    verdict(t, nil, map[key]int{{time.Now()}: 1}),
		"panic":                verdict(t, nil, panicky{}),
		"nil message":          verdict[*durationpb.Duration](t, nil, nil),
		"custom codec":         verdict(t, customCodec{}, struct{ n int }{1}),
	} {
		if got != "write refused" {
			t.Errorf("%s: %s, want write refused", name, got)
		}
	}
}

type record[T any] struct {
	V      T `json:",omitempty"`
	Visits int
}

func wantMismatch[Old, New any](t *testing.T, c Codec, v New) {
	t.Helper()
	stored := encode(t, c, record[New]{V: v})
	old := mustFor[record[Old]](t, c)
	got, err := old.Decode(stored)
	if !errors.Is(err, ErrTypeMismatch) {
		t.Errorf("%s: %T %v decodes as %T %v, %v; want ErrTypeMismatch", c.Name(), v, v, got.V, got.V, err)
	}
	_, err = old.Reencode(stored, record[Old]{Visits: 1})
	wantError(t, err, ErrTypeMismatch)
	wantError(t, old.Compatible(mustFor[record[New]](t, c).Schema()), ErrTypeMismatch)
}

func TestDecode_RefusesLossyConversions(t *testing.T) {
	for _, c := range []Codec{CBOR, JSON} {
		wantMismatch[float32](t, c, 1234567.89)
		wantMismatch[float32](t, c, 1e-60)
		wantMismatch[[2]int](t, c, [3]int{1, 2, 3})
		wantMismatch[float64](t, c, int64(1<<53+1))
		wantMismatch[time.Time](t, c, 5)
		wantMismatch[int](t, c, "text")
		wantMismatch[map[string][]float32](t, c, map[string][]float64{"a": {0.1234567891}})
		wantMismatch[netip.Addr](t, c, sql.Null[netip.Addr]{V: netip.MustParseAddr("127.0.0.1"), Valid: true})
	}
	wantMismatch[[2]byte](t, CBOR, []byte{1, 2, 3})
	wantMismatch[map[float32]int](t, CBOR, map[float64]int{0.1: 1})
}

type (
	oldItem struct{ N int }
	newItem struct{ N, Extra int }

	order[Item any] struct {
		One    Item `cbor:"1,keyasint"`
		Ptr    *Item
		List   []Item
		ByName map[string]Item
	}
)

func sampleOrder() order[newItem] {
	return order[newItem]{
		newItem{1, 11}, &newItem{2, 12}, []newItem{{3, 13}, {4, 14}}, map[string]newItem{"a": {5, 15}},
	}
}

// rewrite lets a program that has the type Old update a value of the type New.
func rewrite[Old, New any](t *testing.T, c Codec, v New, change func(*Old)) (New, error) {
	t.Helper()
	stored := encode(t, c, v)
	old := decode[Old](t, c, stored)
	change(&old)
	data, err := mustFor[Old](t, c).Reencode(stored, old)
	if err != nil {
		return v, err
	}
	return decode[New](t, c, data), nil
}

func TestReencode_PreservesUnknownFields(t *testing.T) {
	want := order[newItem]{
		newItem{6, 11}, &newItem{7, 12}, []newItem{{9, 0}, {4, 14}, {3, 13}},
		map[string]newItem{"a": {8, 15}, "b": {1, 0}},
	}
	for _, c := range []Codec{CBOR, JSON} {
		got, err := rewrite(t, c, sampleOrder(), func(o *order[oldItem]) {
			o.One.N, o.Ptr.N = 6, 7
			o.ByName = map[string]oldItem{"a": {8}, "b": {1}}
			o.List = append(o.List, oldItem{9})
			slices.Reverse(o.List)
		})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", c.Name(), got, err, want)
		}
	}
	got, err := rewrite(t, CBOR, map[point]newItem{{1, 1}: {5, 7}}, func(m *map[point]oldItem) {
		(*m)[point{1, 1}] = oldItem{6}
	})
	if err != nil || got[point{1, 1}] != (newItem{6, 7}) {
		t.Errorf("struct keys: got %v, %v", got, err)
	}
}

func TestReencode_PreservesUnknownFieldsOfOmittedStruct(t *testing.T) {
	type sparse[T any] struct {
		V      T `json:",omitzero"`
		Visits int
	}
	for _, c := range []Codec{CBOR, JSON} {
		for n := range 2 {
			got, err := rewrite(t, c, sparse[newItem]{V: newItem{0, 7}}, func(s *sparse[oldItem]) {
				s.V.N = n
				s.Visits++
			})
			if want := (sparse[newItem]{newItem{n, 7}, 1}); err != nil || got != want {
				t.Errorf("%s: got %v, %v; want %v", c.Name(), got, err, want)
			}
		}
	}
}

func TestReencode_RefusesDoubtfulPositions(t *testing.T) {
	for name, change := range map[string]func(*order[oldItem]){
		"changed element": func(o *order[oldItem]) { o.List[0].N = 9 },
		"removed element": func(o *order[oldItem]) { o.List = o.List[1:] },
		"renamed key":     func(o *order[oldItem]) { o.ByName = map[string]oldItem{"b": o.ByName["a"]} },
		"cleared pointer": func(o *order[oldItem]) { o.Ptr = nil },
	} {
		for _, c := range []Codec{CBOR, JSON, customCodec{}} {
			if _, err := rewrite(t, c, sampleOrder(), change); !errors.Is(err, ErrTypeMismatch) {
				t.Errorf("%s, %T: got %v, want ErrTypeMismatch", name, c, err)
			}
			if _, err := rewrite(t, c, decode[order[oldItem]](t, c, encode(t, c, sampleOrder())), change); err != nil {
				t.Errorf("%s, %T, no unknown fields: %v", name, c, err)
			}
		}
	}
	type lower struct {
		N int `json:"n"`
	}
	_, err := rewrite(t, JSON, lower{1}, func(o *oldItem) { o.N = 2 })
	wantError(t, err, ErrTypeMismatch)
}

func TestProtobuf_KeepsUnknownFieldsAndRefusesConversions(t *testing.T) {
	type old = *wrapperspb.Int64Value // a Duration without its second field
	duration := &durationpb.Duration{Seconds: 1 << 40, Nanos: 7}
	got, err := rewrite(t, nil, duration, func(v *old) { (*v).Value = 2 })
	if err != nil || got.Seconds != 2 || got.Nanos != 7 {
		t.Errorf("got %v, %v; want 2 seconds and 7 nanoseconds", got, err)
	}
	_, err = rewrite(t, nil, duration, func(v *old) { *v = wrapperspb.Int64(2) })
	wantError(t, err, ErrTypeMismatch)
	stored := encode(t, nil, duration)
	_, err = mustFor[*wrapperspb.Int32Value](t, nil).Decode(stored)
	wantError(t, err, ErrTypeMismatch)
	_, err = mustFor[*wrapperspb.StringValue](t, nil).Decode(stored)
	wantError(t, err, ErrTypeMismatch)
	current := decode[old](t, nil, stored)
	parsed, err := mustFor[old](t, nil).FromJSON([]byte(`"2"`), &current)
	wantError(t, err, nil)
	if got := decode[*durationpb.Duration](t, nil, encode(t, nil, parsed)); got.Seconds != 2 || got.Nanos != 7 {
		t.Errorf("after FromJSON: got %v, want 2 seconds and 7 nanoseconds", got)
	}

	schema := mustFor[*durationpb.Duration](t, nil).Schema()
	wantError(t, mustFor[old](t, nil).Compatible(schema), nil)
	wantError(t, mustFor[*structpb.Struct](t, nil).Compatible(schema), ErrTypeMismatch)
}

func TestCompatible_AllowsOnlyAddedAndRemovedFields(t *testing.T) {
	older, newer := mustFor[order[oldItem]](t, nil), mustFor[order[newItem]](t, nil)
	wantError(t, older.Compatible(newer.Schema()), nil)
	wantError(t, newer.Compatible(older.Schema()), nil)
	for _, schema := range [][]byte{
		nil, []byte(`{"version":9,"codec":"cbor"}`),
		mustFor[order[oldItem]](t, JSON).Schema(), mustFor[link](t, JSON).Schema(), mustFor[int](t, nil).Schema(),
	} {
		wantError(t, older.Compatible(schema), ErrTypeMismatch)
	}
}

func TestFromJSON_RejectsInvalidBodies(t *testing.T) {
	for _, body := range []string{``, `{"X":1} {}`, `{"Z":1}`, `{"X":"1"}`} {
		_, err := mustFor[point](t, nil).FromJSON([]byte(body), nil)
		wantError(t, err, ErrInvalidJSON)
	}
}

// Whatever Decode accepts, Reencode must leave readable and unchanged.
func FuzzDecode(f *testing.F) {
	f.Add(encode(f, CBOR, sampleOrder()))
	f.Add(encode(f, JSON, sampleOrder()))
	codecs := []*Typed[order[oldItem]]{mustFor[order[oldItem]](f, CBOR), mustFor[order[oldItem]](f, JSON)}
	f.Fuzz(func(t *testing.T, stored []byte) {
		for _, typed := range codecs {
			v, err := typed.Decode(stored)
			if err != nil {
				if strings.Contains(err.Error(), "panicked") {
					t.Fatal(err)
				}
				continue
			}
			v.One.N++
			data, err := typed.Reencode(stored, v)
			if err != nil {
				wantError(t, err, ErrTypeMismatch)
				continue
			}
			got, err := typed.Decode(data)
			if err != nil || string(must(json.Marshal(got))) != string(must(json.Marshal(v))) {
				t.Errorf("got %+v, %v; want %+v", got, err, v)
			}
		}
	})
}

// keptBytes keeps the input of its unmarshaler.
type keptBytes struct{ data []byte }

func (k keptBytes) MarshalBinary() ([]byte, error) { return k.data, nil }

func (k *keptBytes) UnmarshalBinary(data []byte) error {
	k.data = data
	return nil
}

func TestDecode_SharesNoMemoryWithItsInput(t *testing.T) {
	typed, err := For[keptBytes](nil)
	if err != nil {
		t.Fatal(err)
	}
	const stored = "\x41a"
	input := []byte(stored)
	decoded, err := typed.Decode(input)
	clear(decoded.data)
	if err != nil || string(input) != stored {
		t.Errorf("the input is %q, %v; want %q", input, err, stored)
	}
}
