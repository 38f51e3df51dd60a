package codec

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/typepb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// wrapped encodes itself like its field.
type wrapped[T any] struct{ V T }

func (w wrapped[T]) MarshalJSON() ([]byte, error)     { return json.Marshal(w.V) }
func (w *wrapped[T]) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &w.V) }
func (w wrapped[T]) MarshalCBOR() ([]byte, error)     { return CBOR.Marshal(w.V) }
func (w *wrapped[T]) UnmarshalCBOR(data []byte) error { return CBOR.Unmarshal(data, &w.V) }

// checkBodies checks which bodies FromJSON accepts. Each list is separated by "|". An accepted body must also be
// able to replace its own value.
func checkBodies[V any](t *testing.T, c Codec, accepted, refused string) {
	t.Helper()
	typed := mustFor[V](t, c)
	for body := range strings.SplitSeq(accepted, "|") {
		v, err := typed.FromJSON([]byte(body), nil)
		if err == nil {
			_, err = typed.FromJSON([]byte(body), &v)
		}
		if err != nil {
			t.Errorf("%T: %s as %T: %v", c, body, v, err)
		}
	}
	for body := range strings.SplitSeq(refused, "|") {
		v, err := typed.FromJSON([]byte(body), nil)
		if !errors.Is(err, ErrInvalidJSON) {
			t.Errorf("%T: %s as %T: got %v, %v; want ErrInvalidJSON", c, body, v, v, err)
		}
	}
}

func TestFromJSON_StoresExactlyOrRefuses(t *testing.T) {
	type optional struct {
		N    float64        `json:"n,omitempty"`
		ID   int64          `json:"id,omitempty,string"`
		List []int          `json:"list,omitempty"`
		Map  map[string]int `json:"map,omitempty"`
		Ptr  *int           `json:"ptr,omitempty"`
		At   time.Time      `json:"at,omitzero"`
		Pair [2]int         `json:"pair,omitzero"`
		Data []byte         `json:"data,omitempty"`
	}
	for _, c := range []Codec{nil, CBOR, JSON, customCodec{}} {
		checkBodies[any](t, c, `9007199254740992|1.50|1E2|-0.0|0.00000010|null|{"a": [1, {"b": null}]}`,
			`9007199254740993|{"a":[1234567890123456789]}|1e-400|{"a":1,"a":2}|[{"a":1,"\u0061":1}]`)
		checkBodies[float32](t, c, `0.1|16777216`, `16777217|0.123456789|1e-60|null`)
		checkBodies[uint64](t, c, `18446744073709551615`, `18446744073709551616|null|1.5`)
		checkBodies[string](t, c, `"<\u00e9>"|"\ud83d\ude00"|"\ufffd"|"\\ud83d"|"a\":"`,
			`null|"\ud83d"|"\ude00\ud83d"|"\ud83dx"|"`+"\xff"+`"`)
		checkBodies[[]byte](t, c, `""|"AP8="`, `"AP9="`)
		checkBodies[[2]int](t, c, `[1, 2]`, `[1,2,3]|[1]|[]|null|[1,null]`)
		checkBodies[[]*point](t, c, `null|[]|[null,{"Y":1}]`, `[{"X":null}]|[{"X":1,"x":2}]|[{"x":0}]`)
		checkBodies[map[int]bool](t, c, `{"1": true}|{}`, `{"1":true,"01":false}|{"1":null}`)
		checkBodies[time.Time](t, c, `"2027-01-01T00:00:00.000Z"|"2027-01-01T00:00:00.1234567890+00:00"`,
			`null|"2027-01-01T00:00:00.1234567891Z"`)
		checkBodies[*big.Int](t, c, `123456789012345678901234567890|null`, `1.5`)
		checkBodies[netip.Addr](t, c, `"0:0::1"`, `null`)
		checkBodies[struct{ R json.RawMessage }](t, c, `{}|{"R": {"id": 1234567890123456789, "s": "<"}}`, `null`)
		checkBodies[wrapped[optional]](t, c, `{"n": 0, "at": "2027-01-01T00:00:00.0Z"}`,
			`{"n":9007199254740993}|{"pair":[1,2,3]}|{"other":1}`)
		checkBodies[optional](t, c,
			`{"n":0,"id":"0","list":[],"map":{},"ptr":null,"at":"0001-01-01T00:00:00Z","pair":[0,0],"data":""}|{"ptr":0}`,
			`{"n":null}|{"n":1e-400}|{"pair":[0,0,0]}`)
	}
	checkBodies[[]byte](t, nil, `""`, `null`)
	checkBodies[struct {
		Cache int `cbor:"-"`
	}](t, CBOR, `{"Cache":0}`, `{"Cache":1}`)
	checkBodies[*structpb.Struct](t, nil, `{"a":1.50,"b":"1234567890123456789","c":0}`,
		`{"id":1234567890123456789}|{"a":"9007199254740993","b":9007199254740993}|{"a":1,"a":2}`)
	checkBodies[*wrapperspb.FloatValue](t, nil, `0.1|"0.1"|"NaN"`, `16777217|"16777217"|1e-60`)
	checkBodies[*wrapperspb.Int64Value](t, nil, `1234567890123456789|"1e2"`, `1.5`)
	checkBodies[*typepb.Field](t, nil, `{"kind":3,"type_url":"a","number":0}|{"kind":"TYPE_BOOL"}|{"kind":99}`, `null`)
}

func TestFromJSON_NamesTheEncodingOfABody(t *testing.T) {
	for _, body := range []string{"\ufeff1", "\xff\xfe1\x00"} {
		if _, err := mustFor[int](t, nil).FromJSON([]byte(body), nil); !strings.Contains(fmt.Sprint(err), "UTF-8") {
			t.Errorf("%q: got %v, want an error that names the encoding", body, err)
		}
	}
}

func TestToJSON_ShowsNoBytesAsAnEmptyString(t *testing.T) {
	body, err := mustFor[[]byte](t, nil).ToJSON(nil)
	if err != nil || string(body) != `""` {
		t.Errorf("got %s, %v; want an empty string", body, err)
	}
}

func TestFromJSON_RefusesLargeValuesBeforeComparingThem(t *testing.T) {
	_, err := mustFor[string](t, nil).FromJSON([]byte(`"`+strings.Repeat("x", 1<<20+1)+`"`), nil)
	wantError(t, err, ErrTooLarge)
	_, err = mustFor[[1]int](t, nil).FromJSON([]byte("[0"+strings.Repeat(",0", 1<<20+1)+"]"), nil)
	wantError(t, err, ErrTooLarge)
}
