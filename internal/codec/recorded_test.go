package codec

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/topology"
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

// lenientNumber has only a decoder, so its kind is that of a plain integer.
type lenientNumber int

func (*lenientNumber) UnmarshalJSON([]byte) error { return nil }
func (*lenientNumber) UnmarshalCBOR([]byte) error { return nil }

type recordedOddities struct {
	Order    recordedOrder
	At       time.Time
	Big      *big.Int
	Any      any
	Addr     netip.Addr
	Quoted   int `json:",string"`
	Numbered int `cbor:"1,keyasint"`
	Lenient  lenientNumber
	Pointers []*uint8
	Next     *recordedOddities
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
			if err := recorded.CheckReplaceable(stored); err != nil {
				t.Fatalf("%s: %s: %v", c.Name(), shown, err)
			}
			read, err := typed.Decode(must(recorded.FromJSON(shown)))
			if path, differs := typed.difference(&value, &read); err != nil || differs {
				t.Fatalf("%s: %s comes back with another %q: %v", c.Name(), shown, path, err)
			}
		})
	}
}

// The test tries every sample in every position. The program must read whatever Recorded accepts.
func TestRecorded_StoresOnlyWhatTheProgramReads(t *testing.T) {
	samples := []string{
		`null`, `true`, `0`, `-0.0`, `7`, `300`, `0.1`, `16777217`, `18446744073709551616`, `""`, `"7"`, `"AQI="`,
		`"<é>"`, `"10.0.0.1"`, `"2020-01-02T03:04:05.60+01:00"`, `"0001-01-01T00:00:00Z"`, `[]`, `[1]`, `[1, 2]`,
		`[null,null]`, `[{}]`, `{}`, `{"7":["a"]}`, `{"07":[]}`, `{"70000":[]}`, `{"a":null}`, `{"Price":-0.0}`,
		`{"Price":0.1,"Note":null}`, `{"Quoted":7}`,
	}
	var bodies []string
	for _, sample := range samples {
		bodies = append(bodies, sample, `{"1":`+sample+`}`, `{"Order.Count":`+sample+`}`)
		for f := range reflect.TypeFor[recordedOddities]().Fields() {
			bodies = append(bodies, `{"`+f.Name+`": `+sample+` }`)
		}
		for f := range reflect.TypeFor[recordedOrder]().Fields() {
			bodies = append(bodies, `{"Order":{"`+f.Name+`":`+sample+`}}`)
		}
	}
	for _, c := range []Codec{CBOR, JSON} {
		typed, recorded := recordedFor[recordedOddities](t, c)
		accepted := 0
		for _, body := range bodies {
			stored, err := recorded.FromJSON([]byte(body))
			if err != nil {
				continue
			}
			accepted++
			var want struct {
				recordedOddities
				Quoted int // CBOR ignores the option.
			}
			parseErr := unmarshalKnown([]byte(body), &want)
			want.recordedOddities.Quoted = want.Quoted
			got, err := typed.Decode(stored)
			if err != nil || parseErr != nil ||
				checkShown(typed.jsonShape, must(json.Marshal(want.recordedOddities)), must(json.Marshal(got))) != nil {
				t.Errorf("%s: %s is read as %+v: %v, %v", c.Name(), body, got, err, parseErr)
			}
		}
		if accepted < 70 {
			t.Errorf("%s: accepted only %d bodies", c.Name(), accepted)
		}
	}
}

func TestRecorded_SaysWhetherTheTypeWouldHelp(t *testing.T) {
	_, recorded := recordedFor[recordedOddities](t, CBOR)
	for body, needsType := range map[string]bool{
		``: false, `{"Any":1,"Any":2}`: false, `{"any":1}`: false, `{"Order":{"Count":128}}`: false,
		`{"Order":{"ByName":{"\ud800":{}}}}`: false, `{"Order":{"Gift":{"Price":16777217}}}`: false,
		`null`: true, `{"Addr":"10.0.0.1"}`: true, `{"1":1}`: true, `{"Next":{"Any":1}}`: true,
	} {
		_, err := recorded.FromJSON([]byte(body))
		if !errors.Is(err, ErrInvalidJSON) || errors.Is(err, ErrNeedsType) != needsType {
			t.Errorf("%s: got %v, want an error with ErrNeedsType = %t", body, err, needsType)
		}
	}
}

func TestRecorded_DoesNotReplaceWhatItCannotWriteBack(t *testing.T) {
	_, recorded := recordedFor[recordedLine](t, CBOR)
	for _, value := range []map[string]any{{"Price": math.NaN()}, {"Note": "\xff"}, {"Newer": 1}} {
		if err := recorded.CheckReplaceable(must(CBOR.Marshal(value))); !errors.Is(err, ErrNeedsType) {
			t.Errorf("%v: got %v, want ErrNeedsType", value, err)
		}
	}
}

func TestRecorded_OnlyReadsAfterAReset(t *testing.T) {
	recorded, _ := ForRecord(topology.TableFormat{Codec: "cbor"})
	const want = `{"a":[18446744073709551615]}`
	got, err := recorded.ToJSON(must(CBOR.Marshal(map[string][]uint64{"a": {math.MaxUint64}})))
	if string(got) != want {
		t.Errorf("ToJSON = %s, %v; want %s", got, err, want)
	}
	if _, err := recorded.FromJSON(got); !errors.Is(err, ErrNeedsType) {
		t.Errorf("FromJSON: got %v, want ErrNeedsType", err)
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
