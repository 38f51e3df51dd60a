package revert

import (
	"bytes"
	"encoding/json"
	"math"
	"math/big"
	"os/exec"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

var testTime = time.Date(2027, 1, 4, 14, 3, 7, 250e6, time.UTC)

type item struct{ Count int64 }

// update returns a change of "sku-1" in a table with values of type V.
func update[V any](t *testing.T, c codec.Codec, before, after V) archive.RowChange {
	t.Helper()
	typed, err := codec.For[V](c)
	mustSucceed(t, err)
	record := &topology.Table{Name: "stock", FormatID: 9}
	mustSucceed(t, json.Unmarshal(typed.Schema(), &record.Format))
	entry := func(value V) *tablebackup.Entry {
		stored, err := typed.Encode(value)
		mustSucceed(t, err)
		return &tablebackup.Entry{Value: stored}
	}
	return archive.RowChange{
		Time: testTime, Table: record, Key: []byte("sku-1"), Kind: tablebackup.ChangePut,
		Old: entry(before), New: entry(after), Revision: 4294967301, TransactionTables: []string{"stock"},
	}
}

func mustSucceed(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func format(change archive.RowChange) string { return string(new(Formatter).FormatLine(change, nil)) }

// An operator may keep lines in a file while the CLI is upgraded.
func TestLine_IsUnchanged(t *testing.T) {
	t.Parallel()
	var f Formatter
	change := update(t, nil, item{7}, item{0})
	change.ClusterID = "c1"
	seven, zero := change.Old, change.New
	zero.TTL, zero.Remaining, zero.Deadline, zero.InheritsTTL = time.Hour, time.Minute, 5, true
	var lines []byte
	add := func(kind tablebackup.ChangeKind, before, after *tablebackup.Entry) {
		change.Kind, change.Old, change.New = kind, before, after
		lines = append(lines, f.FormatLine(change, nil)...)
		change.OldRevision = change.Revision
		change.Revision++
	}
	add(tablebackup.ChangePut, seven, zero)
	add(tablebackup.ChangeExpire, zero, nil)
	add(tablebackup.ChangePut, nil, seven)
	change.Key, change.TransactionTables = []byte("{shop}\xff"), []string{"stock", "orders", "stock"}
	change.OldRevision = 0
	add(tablebackup.ChangeDelete, seven, nil)
	_, err := readUndos(t, string(golden.Format(t, "testdata/v1-lines.golden", lines)))
	mustSucceed(t, err)

	trail := &Trail{
		Archive: []byte("/archive"), Incarnation: 12, Next: 4294967400, Partition: 3, Partitions: 64,
		Through: position{Epoch: 1, Index: 950},
	}
	var l line
	mustSucceed(t, json.Unmarshal(golden.Format(t, "testdata/v2-lines.golden", f.FormatLine(change, trail)), &l))
	if _, got, err := unseal(&l); err != nil || !reflect.DeepEqual(got, trail) {
		t.Errorf("got %+v and %v", got, err)
	}
}

type displayCase struct {
	change archive.RowChange
	want   string
}

func displayCases(t *testing.T) []displayCase {
	huge := new(big.Int).Exp(big.NewInt(10), big.NewInt(400), nil)
	damaged := update(t, codec.JSON, item{}, item{})
	damaged.Old.Value = []byte("{")
	custom := update(t, nil, "text", "\xff")
	custom.Table.Format = topology.TableFormat{Codec: "custom"}
	return []displayCase{
		{update(t, nil, item{7}, item{math.MaxInt64}), `"old":{"Count":7},"new":{"Count":9223372036854775807}`},
		{update(t, codec.JSON, []string{"<a&b>"}, []string{`\u003c`}), `"old":["<a&b>"],"new":["\\u003c"]`},
		{update(t, nil, "é\x1b[2J\u202e\x7f\U000e0001", ""), `"old":"é\u001b[2J\u202e\u007f\udb40\udc01","new":""`},
		{update(t, nil, []byte("a\nb"), []byte{0xff}), `"old":"a\nb","new":{"base64":"/w=="}`},
		{update(t, codec.CBOR, []byte("text"), []byte{}), `"old":"text","new":""`},
		{update(t, nil, math.NaN(), math.Copysign(0, -1)), `"old":"NaN","new":-0`},
		{update(t, nil, 0.1, 5e-324), `"old":0.1,"new":5e-324`},
		{update(t, nil, []*big.Int{huge}, nil), `"old":[1000`},
		{damaged, `"old":"\"{\"","new":{"Count":0}`},
		{custom, `"old":"text","new":{"base64":"/w=="}`},
	}
}

func TestLine_ShowsValuesWithoutTheirType(t *testing.T) {
	t.Parallel()
	for _, c := range displayCases(t) {
		if got := format(c.change); !strings.Contains(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestLine_SurvivesJQ(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("jq"); err != nil {
		t.Skip("jq is not installed") // The test is about what the real program does to numbers and escapes.
	}
	var lines []byte
	for i, c := range displayCases(t) {
		c.change.Key, c.change.Revision = []byte{0xe2, 0x82, byte(i)}, math.MaxUint64
		lines = append(lines, format(c.change)...)
	}
	want, err := readUndos(t, string(lines))
	mustSucceed(t, err)
	for _, flag := range []string{"--compact-output", "--sort-keys", "--ascii-output"} {
		jq := exec.CommandContext(t.Context(), "jq", flag, `select(.op == "update" and .time >= "2027-01-04T14:03")`)
		jq.Stdin = bytes.NewReader(lines)
		output, err := jq.Output()
		mustSucceed(t, err)
		got, err := readUndos(t, string(output))
		mustSucceed(t, err)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("jq %s has changed the lines to %s", flag, output)
		}
	}
}

func TestLine_KeepsAnyBytesAndPrintsNoControlCharacter(t *testing.T) {
	t.Parallel()
	samples := displayCases(t)
	anyBytes := rapid.OneOf(rapid.SliceOf(rapid.Byte()), rapid.Map(rapid.String(), func(s string) []byte {
		return []byte(`"` + s + `"`)
	}))
	rapid.Check(t, func(t *rapid.T) {
		change := rapid.SampledFrom(samples).Draw(t, "table").change
		change.Key = anyBytes.Draw(t, "key")
		change.Old = &tablebackup.Entry{Value: anyBytes.Draw(t, "old")}
		text := format(change)
		firstControl := strings.IndexFunc(text, func(r rune) bool { return !strconv.IsPrint(r) })
		if !utf8.ValidString(text) || firstControl != len(text)-1 {
			t.Fatalf("the line %q is not printable", text)
		}
		for range 2 {
			undos, err := readUndos(t, text)
			mustSucceed(t, err)
			got := undos[0]
			if !bytes.Equal(got.Key, change.Key) || !bytes.Equal(got.Old.Value, change.Old.Value) {
				t.Fatalf("got the key %q and the value %q", got.Key, got.Old.Value)
			}
			text = leftLines(t, text)
		}
	})
}

func TestLine_ShowsTheStoredFormOfAValueThatWouldExceedTheLimit(t *testing.T) {
	t.Parallel()
	change := update(t, nil, "old", "new")
	huge := func([]byte) ([]byte, error) { return json.Marshal(strings.Repeat("x", maxLineBytes/4)) }
	f := Formatter{displays: map[string]display{"stock": {record: change.Table, toJSON: huge}}}
	text := string(f.FormatLine(change, nil))
	if _, err := readUndos(t, text); err != nil || !strings.Contains(text, `"old":{"base64":"b2xk"}`) {
		t.Errorf("got %.200s and %v", text, err)
	}
}
