package tablehttp

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/apipb"
	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// modelEntry is the entry that appendEntry must write, in terms of encoding/json.
type modelEntry struct {
	Key         string          `json:"key"`
	Value       json.RawMessage `json:"value,omitempty"`
	KeyBase64   []byte          `json:"key_base64,omitempty"`
	ValueBase64 []byte          `json:"value_base64,omitempty"`
	Text        string          `json:"text,omitempty"`
	Revision    uint64          `json:"revision,string"`
	TTL         string          `json:"ttl,omitempty"`
	Error       *errorJSON      `json:"error,omitempty"`
	Incomplete  bool            `json:"incomplete,omitempty"`
	TTLSetting  string          `json:"ttl_setting,omitempty"`
}

func modelOf(ctx context.Context, t *Table, record *protocol.Record, withValue bool) modelEntry {
	entry := modelEntry{Key: record.Name, Revision: record.Revision}
	if record.Exists {
		entry.TTL = formatTTL(record.Remaining)
	}
	if setting := record.TTLSetting(); setting > 0 && isNodeAPI(ctx) {
		entry.TTLSetting = formatTTL(setting)
	}
	if !utf8.ValidString(record.Name) {
		entry.KeyBase64 = []byte(record.Name)
	}
	if !withValue {
		return entry
	}
	value, err := t.decode(record.Name, record.Value)
	if err == nil {
		if text := value.asString(); !utf8.ValidString(text) {
			entry.ValueBase64 = []byte(text)
		}
		entry.Value, err = value.toJSON()
		entry.Incomplete = err == nil && t.encodePlain == nil && isNodeAPI(ctx) && !value.isShownWhole()
	}
	if errors.Is(err, codec.ErrNoJSON) && isNodeAPI(ctx) {
		entry.Text = value.toText()
	}
	if err != nil {
		_, described := describeError(err)
		entry.Error = &described
	}
	return entry
}

// anyText has long plain runs, every character that JSON escapes, and bytes that are not UTF-8.
var anyText = rapid.Map(rapid.SliceOfN(rapid.OneOf(
	rapid.SampledFrom([]string{"plain", "a plain run of some words", "\u2028", "\u2029", "\ufffd", "é", "\xe2\x80"}),
	rapid.Map(rapid.Byte(), func(c byte) string { return string([]byte{c}) }),
	rapid.StringN(0, 2, -1),
), 0, 6), func(parts []string) string { return strings.Join(parts, "") })

// spacedJSON has a marshaler whose output is neither compact nor safe in HTML.
type spacedJSON struct{ N int }

func (spacedJSON) MarshalJSON() ([]byte, error) { return []byte("{\n \"N\": \"<\" }"), nil }

type shownStruct struct {
	Name   string
	Score  float64
	Hidden int `cbor:"hidden" json:"-"`
}

func TestAppendEntry_WritesWhatEncodingJSONWould(t *testing.T) {
	anyBytes := rapid.Map(anyText, func(text string) []byte { return []byte(text) })
	structs := rapid.Custom(func(t *rapid.T) shownStruct {
		score := rapid.SampledFrom([]float64{0, 0.1, math.Inf(1)}).Draw(t, "score")
		return shownStruct{anyText.Draw(t, "name"), score, rapid.IntRange(0, 1).Draw(t, "hidden")}
	})
	checkEntries(t, "raw string", nil, anyText)
	checkEntries(t, "raw bytes", nil, anyBytes)
	checkEntries(t, "CBOR string", codec.CBOR, anyText)
	checkEntries(t, "JSON bytes", codec.JSON, anyBytes)
	checkEntries(t, "CBOR struct", nil, structs)
	checkEntries(t, "JSON map", codec.JSON, rapid.MapOfN(anyText, anyText, 0, 3))
	checkEntries(t, "marshaler", nil, rapid.Make[spacedJSON]())
	checkEntries(t, "protobuf", nil, rapid.Map(anyText, func(text string) *apipb.Method {
		return &apipb.Method{Name: text, RequestStreaming: true}
	}))
}

// checkEntries checks a table of V on a node that declares it, and on one that has only its record.
func checkEntries[V any](t *testing.T, name string, c codec.Codec, values *rapid.Generator[V]) {
	t.Helper()
	typed, err := codec.For[V](c)
	if err != nil {
		t.Fatal(err)
	}
	tables := []*Table{
		NewTable(nil, rawtable.Values[V]{Table: "t", Codec: typed}),
		newRecordedTable(nil, &topology.Table{Name: "t", Format: typed.Format()}, nil),
	}
	durations := rapid.SampledFrom([]time.Duration{0, 1, 1500 * time.Millisecond, time.Hour})
	t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
		stored, err := typed.Encode(values.Draw(t, "value"))
		if err != nil || rapid.IntRange(0, 9).Draw(t, "damage") == 9 {
			stored = []byte(anyText.Draw(t, "stored"))
		}
		record := &protocol.Record{
			Name: anyText.Draw(t, "key"), Value: stored, Revision: rapid.Uint64().Draw(t, "revision"),
			Exists: rapid.Bool().Draw(t, "exists"), InheritsTTL: rapid.Bool().Draw(t, "inherits"),
			TTL: durations.Draw(t, "TTL"), Remaining: durations.Draw(t, "remaining"),
		}
		for _, ctx := range []context.Context{t.Context(), context.WithValue(t.Context(), nodeAPIKey{}, true)} {
			for _, table := range tables {
				for _, withValue := range []bool{false, true} {
					want, err := json.Marshal(modelOf(ctx, table, record, withValue))
					got, _ := table.appendEntry(ctx, []byte("before"), record, withValue)
					if err != nil || string(got) != "before"+string(want) {
						t.Fatalf("got  %s\nwant before%s, %v", got, want, err)
					}
				}
			}
		}
	}))
}

func TestNewTable_AcceptsATableWithoutACodec(t *testing.T) {
	if table := NewTable(nil, rawtable.Values[string]{}); table.valueType != "string" {
		t.Errorf("got the type %q, want string", table.valueType)
	}
}
