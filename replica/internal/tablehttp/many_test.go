package tablehttp

import (
	"context"
	"encoding/json/jsontext"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

func TestWriteMany_ReportsAnUnknownOutcomeBeforeARefusal(t *testing.T) {
	keys := []string{"a", "b", "c"}
	failures := tableerr.KeyErrors{
		"b": tableerr.Outcome(false, context.DeadlineExceeded), "c": tableerr.Outcome(true, context.DeadlineExceeded),
	}
	if status, described := describeError(summarize(keys, failures)); status != 504 {
		t.Errorf("got %d %v, want 504", status, described)
	}
	results := string(appendOutcomes(nil, keys, failures))
	for _, want := range []string{`"a","outcome":"written"}`, `"b","outcome":"refused"`, `"c","outcome":"unknown"`} {
		if !strings.Contains(results, want) {
			t.Errorf("got %s, want %s", results, want)
		}
	}
}

func TestReadMany_FailsForAValueWithoutJSON(t *testing.T) {
	typed, err := codec.For[float64](nil)
	if err != nil {
		t.Fatal(err)
	}
	read := newManyRead(NewTable(nil, rawtable.Values[float64]{Codec: typed}), []string{"infinite", "one"}, nil)
	for i, value := range []float64{math.Inf(1), 1} {
		stored, err := typed.Encode(value)
		if err != nil {
			t.Fatal(err)
		}
		read.records[i] = protocol.Record{Name: read.keys[i], Exists: true, Value: stored}
	}
	results := "[" + string(read.appendResults(t.Context(), nil)) + "]"
	if !jsontext.Value(results).IsValid() || strings.Count(results, `"key"`) != 2 {
		t.Errorf("got %s, want one result for each key", results)
	}
	if err := summarize(read.keys, read.failures); !errors.Is(err, codec.ErrNoJSON) || len(read.failures) != 1 {
		t.Errorf("got %v, want ErrNoJSON for one key", err)
	}
}

func TestParseKeys_ReadsFilesAsEditorsSaveThem(t *testing.T) {
	keys, values, err := parseKeys([]byte("\ufeff{\r\n\t\"a\": 1\r\n}\r\n"), '{')
	if err != nil || !slices.Equal(keys, []string{"a"}) || string(values[0]) != "1" {
		t.Errorf("with a byte order mark: got %q, %q and %v", keys, values, err)
	}
	for _, body := range []string{"\xff\xfe[\x00]\x00", "[\"caf\xe9\"]"} {
		if _, _, err := parseKeys([]byte(body), '['); err == nil || !strings.Contains(err.Error(), "not UTF-8") {
			t.Errorf("%q: got %v, want an error that names the encoding", body, err)
		}
	}
}
