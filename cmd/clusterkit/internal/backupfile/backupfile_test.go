package backupfile

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

var sampleChunks = []Chunk{
	{"replica", json.RawMessage(`{"n":1}`)},
	{"replica", json.RawMessage(`{"n":2}`)},
	{"other", json.RawMessage(`"x"`)},
}

func write(t *testing.T, chunks []Chunk) string {
	t.Helper()
	var file strings.Builder
	w, err := NewWriter(&file, Header{ClusterID: "c", Data: map[string][]byte{"flag": {0, 255}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, chunk := range chunks {
		if err := w.Add(chunk); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	return file.String()
}

// read fails the test if Read delivers anything from a file that it refuses.
func read(t *testing.T, file string, allowLegacy bool) (header Header, chunks []Chunk, err error) {
	t.Helper()
	err = Read(strings.NewReader(file), allowLegacy,
		func(h Header) error { header = h; return nil },
		func(c Chunk) error { chunks = append(chunks, c); return nil })
	if err != nil && (header.ClusterID != "" || chunks != nil) {
		t.Errorf("Read delivered data before it failed with %v", err)
	}
	return header, chunks, err
}

func TestRead_ReturnsWhatWasWritten(t *testing.T) {
	for _, want := range [][]Chunk{nil, sampleChunks} {
		header, chunks, err := read(t, write(t, want), false)
		if err != nil || string(header.Data["flag"]) != "\x00\xff" || !reflect.DeepEqual(chunks, want) {
			t.Errorf("got %+v, %s, %v", header, chunks, err)
		}
	}
}

func TestFile_MatchesTheGoldenFile(t *testing.T) {
	file := golden.Format(t, "testdata/v1.golden", []byte(write(t, sampleChunks)))
	if _, chunks, err := read(t, string(file), false); err != nil || !reflect.DeepEqual(chunks, sampleChunks) {
		t.Errorf("got %s, %v", chunks, err)
	}
}

func TestRead_RefusesEveryDamage(t *testing.T) {
	file := write(t, sampleChunks)
	lines := strings.SplitAfter(strings.TrimSuffix(file, "\n"), "\n")
	files := []string{file + file, lines[0] + lines[2] + lines[1] + lines[3] + lines[4]}
	for i := range len(file) - 1 {
		flipped := []byte(file)
		flipped[i] ^= 1
		files = append(files, file[:i], string(flipped))
	}
	for i := range lines {
		files = append(files,
			strings.Join(slices.Concat(lines[:i], lines[i+1:]), ""),
			strings.Join(slices.Concat(lines[:i+1], lines[i:]), ""))
	}
	for _, file := range files {
		// Damage to the version must not turn the file into an acceptable legacy file.
		if _, _, err := read(t, file, true); !errors.Is(err, ErrDamaged) {
			t.Errorf("got %v, want ErrDamaged for:\n%s", err, file)
		}
	}
}

func TestRead_RefusesUnknownVersion(t *testing.T) {
	want := version.Only(1).Refusal("format version", 2)
	_, _, err := read(t, `{"format":2,"data":[]}`, true)
	if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want ErrUnsupported with %q", err, want)
	}
}

const (
	legacyHeader = "{\n  \"cluster_id\": \"c\",\n  \"pieces\": true\n}\n"
	legacyPage   = `{"seq":7,"keys":[{"table":"names","key":"ann","value":"YXg="}]}`
	legacyFirst  = `{"store":"replica.core","data":` + legacyPage + `,"next":"replica.core/AQ"}` + "\n"
	legacyLast   = `{"store":"replica.core","data":{"seq":0,"keys":null}}` + "\n"
)

func TestRead_WrapsLegacyChunksOnlyIfAllowed(t *testing.T) {
	const file = legacyHeader + legacyFirst + legacyLast
	if _, _, err := read(t, file, false); !errors.Is(err, ErrLegacy) {
		t.Errorf("got %v, want ErrLegacy", err)
	}
	_, chunks, err := read(t, file, true)
	want := Chunk{"replica", json.RawMessage(`{"legacy":` + legacyPage + `}`)}
	if err != nil || len(chunks) != 2 || !reflect.DeepEqual(chunks[0], want) {
		t.Errorf("got %s, %v; want two chunks that start with %s", chunks, err, want)
	}
}

func TestRead_RefusesLegacyContentByName(t *testing.T) {
	for last, want := range map[string]string{
		``:                                     "truncated",
		legacyLast + legacyLast:                "after its last chunk",
		`{"store":"engine.archive","data":{}}`: `"engine.archive", such as a replica.Log`,
		`{"store":"replica.core","data":{"keys":[{"table":"t","key":"k","maps":"AQ=="}]}}`: `"t" has a replica.Map`,
	} {
		_, _, err := read(t, legacyHeader+legacyFirst+last, true)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
