package codec

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net"
	"net/netip"
	"net/url"
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// nullID encodes null as no bytes but decodes only 16 bytes, like uuid.NullUUID.
type nullID struct {
	ID    [16]byte
	Valid bool
}

func (n nullID) MarshalBinary() ([]byte, error) {
	if !n.Valid {
		return nil, nil
	}
	return n.ID[:], nil
}

func (n *nullID) UnmarshalBinary(data []byte) error {
	if len(data) != len(n.ID) {
		return fmt.Errorf("invalid length %d", len(data))
	}
	*n = nullID{[16]byte(data), true}
	return nil
}

// bitmap has a binary form but no JSON form, like roaring.Bitmap.
type bitmap struct{ bits string }

func (b *bitmap) MarshalBinary() ([]byte, error) { return []byte(b.bits), nil }

func (b *bitmap) UnmarshalBinary(data []byte) error {
	b.bits = string(data)
	return nil
}

type point struct{ X, Y int }

type link struct{ Next *link }

// verdict describes what a codec does with v. It compares by a printed form, not by difference.
func verdict[V any](t *testing.T, c Codec, v V) string {
	t.Helper()
	typed, err := For[V](c)
	if err != nil {
		wantError(t, err, ErrType)
		return "type refused"
	}
	data, err := typed.Encode(v)
	if err != nil {
		wantError(t, err, ErrType)
		return "write refused"
	}
	got, err := typed.Decode(data)
	if err != nil || show(got) != show(v) {
		t.Errorf("%s: Decode = %s, %v; want %s", typed.Name(), show(got), err, show(v))
	}
	return "equal"
}

func show(v any) string {
	if at, ok := v.(time.Time); ok {
		return at.Format(time.RFC3339Nano)
	}
	return fmt.Sprint(v)
}

func httpOutcome[V any](t *testing.T, v V) string {
	t.Helper()
	typed := mustFor[V](t, nil)
	body, err := typed.ToJSON(v)
	if err != nil {
		wantError(t, err, ErrNoJSON)
		return "GET and PUT refused"
	}
	got, err := typed.FromJSON(body, &v)
	if errors.Is(err, ErrNoJSON) {
		return "PUT refused"
	}
	if err != nil || show(got) != show(v) {
		t.Errorf("FromJSON(%s) = %s, %v; want %s", body, show(got), err, show(v))
	}
	return "equal"
}

func row[V any](t *testing.T, name string, v V) string {
	t.Helper()
	byDefault := verdict(t, nil, v)
	overHTTP := ""
	if byDefault == "equal" {
		overHTTP = httpOutcome(t, v)
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", name, byDefault, verdict(t, JSON, v), overHTTP)
}

func TestCodecs_KeepOrRefuseCommonTypes(t *testing.T) {
	newYear := time.Date(2027, 1, 1, 0, 30, 0, 1, time.FixedZone("CET", 3600))
	address := netip.MustParseAddr("127.0.0.1")
	type stamp struct {
		time.Time
		By string
	}
	type seen struct {
		netip.Addr
		time.Time
	}
	type hidden struct {
		Hash string `json:"-" cbor:"Hash"`
	}
	table := "| value | default codec | `JSON` codec | HTTP GET, then PUT |\n|---|---|---|---|\n" +
		row(t, "`string`", "text") +
		row(t, "`string` that is not UTF-8", "\xff") +
		row(t, "`[]byte`", []byte{0, 255}) +
		row(t, "`uint64`", uint64(math.MaxUint64)) +
		row(t, "NaN", math.NaN()) +
		row(t, "struct, slice, array, map", map[string][][1]point{"a": {{{1, 2}}}}) +
		row(t, "map with integer keys", map[int]string{1: "a"}) +
		row(t, "map with struct keys", map[point]int{{1, 2}: 3}) +
		row(t, "map with `netip.Addr` keys", map[netip.Addr]int{address: 1}) +
		row(t, "map with `time.Time` keys", map[time.Time]int{newYear: 1}) +
		row(t, "`time.Time`", newYear) +
		row(t, "`time.Time` after the year 9999", newYear.AddDate(8000, 0, 0)) +
		row(t, "`time.Time` whose offset has seconds", newYear.In(time.FixedZone("LMT", 3208))) +
		row(t, "pointer to a zero `time.Time`", new(time.Time)) +
		row(t, "`time.Duration`", time.Second) +
		row(t, "`*big.Int`", new(big.Int).Lsh(big.NewInt(-1), 100)) +
		row(t, "`*big.Rat`", big.NewRat(1, 3)) +
		row(t, "`netip.Addr`", address) +
		row(t, "`net.IP`", net.ParseIP("127.0.0.1")) +
		row(t, "`*url.URL` with a user", &url.URL{Scheme: "db", User: url.User("app"), Host: "host"}) +
		row(t, "`sql.NullTime`", sql.NullTime{Time: newYear.UTC(), Valid: true}) +
		row(t, "`json.RawMessage`", json.RawMessage(`{"a":1}`)) +
		row(t, "protobuf message", durationpb.New(time.Second)) +
		row(t, "protobuf message inside a struct", struct{ D *durationpb.Duration }{}) +
		row(t, "type with only `MarshalBinary` and `UnmarshalBinary`", &bitmap{"101"}) +
		row(t, "value that its own `UnmarshalBinary` rejects", nullID{}) +
		row(t, "`any` with strings, floats, `[]any`, `map[string]any`", map[string]any{"a": []any{"b", 1.5, nil}}) +
		row[any](t, "`any` with an `int64`", int64(1)) +
		row[any](t, "`any` with an `int`", 1) +
		row[any](t, "`any` with a struct", point{}) +
		row(t, "other interfaces, such as `error`", struct{ Err error }{}) +
		row(t, "channel, function, complex number", struct{ C chan int }{}) +
		row(t, "struct with an unexported field", struct{ n int }{1}) +
		row(t, "struct that embeds `time.Time` and has other fields", struct{ stamp }{stamp{newYear, "ann"}}) +
		row(t, "struct that embeds two types with marshalers", seen{address, newYear}) +
		row(t, "value with more than 1,000 levels", nest(1001, prepend)) +
		fmt.Sprintf("| field tagged `json:\"-\" cbor:\"Hash\"` | %s | not stored | %s |\n",
			verdict(t, nil, hidden{"x"}), httpOutcome(t, hidden{"x"}))

	golden.Check(t, "testdata/types.golden", []byte(table))
}

func TestEncode_HasOnlyTheDocumentedExceptionsToEquality(t *testing.T) {
	type value struct {
		Empty   []int `json:",omitempty"`
		Zero    *int  `json:",omitempty"`
		At      time.Time
		Skipped int `json:"-" cbor:"-"`
		A, B    *point
	}
	shared := &point{1, 2}
	at := time.Date(2027, 1, 1, 0, 0, 0, 1, time.FixedZone("named", 3660))
	for _, c := range []Codec{CBOR, JSON} {
		stored := encode(t, c, value{Empty: []int{}, Zero: new(0), At: at, Skipped: 1, A: shared, B: shared})
		got := decode[value](t, c, stored)
		want := value{Zero: new(0), At: at.In(time.FixedZone("", 3660)), A: shared, B: shared}
		if !reflect.DeepEqual(got, want) || got.A == got.B {
			t.Errorf("%s: got %+v, want %+v with two points", c.Name(), got, want)
		}
	}
}

// family has a reference to itself that is not stored. Its unmarshaler restores it.
type family struct{ root *family }

func (f *family) UnmarshalJSON([]byte) error {
	f.root = f
	return nil
}

func TestEncode_ComparesReferencesThatAnUnmarshalerRestores(t *testing.T) {
	value := decode[*family](t, customCodec{}, []byte("{}"))
	_, err := mustFor[*family](t, customCodec{}).Encode(value)
	wantError(t, err, nil)
}
