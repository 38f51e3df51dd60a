package codec

import (
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

type recordedLine struct {
	Price float32 `json:",omitempty"`
	Note  *string
}

type recordedOrder struct {
	Name   string `json:"name,omitempty"`
	Count  int8
	Total  uint64
	Paid   bool
	Blob   []byte
	Digest [2]byte
	Point  [2]int
	Lines  []recordedLine
	ByID   map[int16][]string
	ByName map[string]recordedLine
	Gift   *recordedLine
}

func recordedFor[V any](t *testing.T, c Codec) (*Typed[V], Recorded) {
	t.Helper()
	typed := mustFor[V](t, c)
	recorded, ok := ForRecord(typed.Format())
	if !ok {
		t.Fatalf("ForRecord refuses %s", typed.Schema())
	}
	return typed, recorded
}

func TestRecorded_AgreesWithTheProgram(t *testing.T) {
	for _, c := range []Codec{CBOR, JSON} {
		typed, recorded := recordedFor[recordedOrder](t, c)
		rapid.Check(t, func(t *rapid.T) {
			value := rapid.Make[recordedOrder]().Draw(t, "value")
			stored := must(typed.Encode(value))
			shown := must(recorded.ToJSON(stored))
			if want := must(typed.ToJSON(value)); !reflect.DeepEqual(parseTree(shown), parseTree(want)) {
				t.Fatalf("%s: ToJSON = %s, want %s", c.Name(), shown, want)
			}
		})
	}
}

func TestRecorded_ShowsTypesWithTheirOwnForm(t *testing.T) {
	type oddities struct {
		Any  any
		At   time.Time
		Big  *big.Int
		None *big.Int
	}
	value := oddities{
		Any: []any{"a", true}, At: time.Date(2020, 1, 2, 3, 4, 5, 6, time.FixedZone("", 3600)),
		Big: new(big.Int).Lsh(big.NewInt(1), 70),
	}
	for _, c := range []Codec{CBOR, JSON} {
		typed, recorded := recordedFor[oddities](t, c)
		got, err := recorded.ToJSON(must(typed.Encode(value)))
		if want := must(typed.ToJSON(value)); string(got) != string(want) {
			t.Errorf("%s: ToJSON = %s, %v; want %s", c.Name(), got, err, want)
		}
	}
}

func TestRecorded_ReadsAfterAReset(t *testing.T) {
	recorded, _ := ForRecord(topology.TableFormat{Codec: "cbor"})
	const want = `{"a":[18446744073709551615]}`
	got, err := recorded.ToJSON(must(CBOR.Marshal(map[string][]uint64{"a": {math.MaxUint64}})))
	if string(got) != want {
		t.Errorf("ToJSON = %s, %v; want %s", got, err, want)
	}
}

func TestForRecord_RefusesOtherEncodings(t *testing.T) {
	customNamedJSON := mustFor[string](t, struct{ Codec }{JSON}).Format()
	selfEncoded := mustFor[netip.Addr](t, CBOR).Format()
	for _, record := range []topology.TableFormat{{}, {Codec: "protobuf"}, customNamedJSON, selfEncoded} {
		_, isPlain := PlainForRecord[string](record)
		if _, ok := ForRecord(record); ok || isPlain {
			t.Errorf("%v has a conversion", record)
		}
	}
}
