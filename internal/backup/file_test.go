package backup

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

var sampleChunks = []Chunk{
	{"replica", json.RawMessage(`{"n":1}`)},
	{"replica", json.RawMessage(`{"n":2}`)},
	{"other", json.RawMessage(`"x"`)},
}

func encodeBackup(t *testing.T, chunks []Chunk) string {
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

func decodeBackup(t *testing.T, file string) (header Header, chunks []Chunk, err error) {
	t.Helper()
	header, _, err = Read(strings.NewReader(file), func(c Chunk) error {
		chunks = append(chunks, Chunk{c.Store, slices.Clone(c.Data)})
		return nil
	})
	return header, chunks, err
}

func TestRead_ReturnsWhatWasWritten(t *testing.T) {
	for _, want := range [][]Chunk{nil, sampleChunks} {
		header, chunks, err := decodeBackup(t, encodeBackup(t, want))
		if err != nil || string(header.Data["flag"]) != "\x00\xff" || !reflect.DeepEqual(chunks, want) {
			t.Errorf("got %+v, %s, %v", header, chunks, err)
		}
	}
}

func TestFile_MatchesTheGoldenFile(t *testing.T) {
	file := golden.Format(t, "testdata/backup_v2.golden", []byte(encodeBackup(t, sampleChunks)))
	if _, chunks, err := decodeBackup(t, string(file)); err != nil || !reflect.DeepEqual(chunks, sampleChunks) {
		t.Errorf("got %s, %v", chunks, err)
	}
}

func TestRead_RefusesEveryDamage(t *testing.T) {
	file := encodeBackup(t, sampleChunks)
	lines := strings.SplitAfter(strings.TrimSuffix(file, "\n"), "\n")
	files := []string{lines[0] + lines[2] + lines[1] + lines[3] + lines[4]}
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
		want := ErrDamaged
		if strings.HasPrefix(file, `{"format":3`) { // A flipped bit has made it look like a file of a later release.
			want = ErrUnsupported
		}
		if _, _, err := decodeBackup(t, file); !errors.Is(err, want) {
			t.Errorf("got %v, want %v for:\n%s", err, want, file)
		}
	}
}

func TestRead_TakesAFileAsPeopleSaveIt(t *testing.T) {
	file := encodeBackup(t, sampleChunks)
	header, rest, _ := strings.Cut(file, "\n")
	crlf := strings.ReplaceAll(file, "\n", "\r\n")
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(crlf)
	if err != nil {
		t.Fatal(err)
	}
	const lastLine = `pod "backup" deleted` + "\n"
	for name, saved := range map[string]string{
		"last line":            file + lastLine,
		"last line of JSON":    file + `{"level":"info"}` + "\n",
		"last line after gzip": compress(t, file) + lastLine,
		"long last line":       file + `{"trace":"` + strings.Repeat("0a", 200) + `"}` + "\n",
		"progress bar":         file + strings.Repeat("█", 100) + "\n",
		"one word after gzip":  compress(t, file) + "ok\n",
		"gzip in two parts":    compress(t, header+"\n") + compress(t, rest),
		"padding":              file + strings.Repeat("\x00", 1024),
		"empty lines":          "\n" + file + "\n\n",
		"first line":           "If you don't see a command prompt, try pressing enter.\n" + file,
		"first line of JSON":   `{"level":"info"}` + "\nW0104 v1.Pod{} is old\n" + file,
		"progress in a log":    header + "\nexported 1.0 MiB in 5s\n" + rest,
		"progress on a screen": header + "\r\n\rexported 1.0 MiB in 1s" + rest,
		"two terminals":        strings.ReplaceAll(file, "\n", "\r\r\n"),
		"byte order mark":      "\uFEFF" + crlf,
		"UTF-16":               utf16,
		"UTF-16 in gzip":       compress(t, utf16),
	} {
		if _, chunks, err := decodeBackup(t, saved); err != nil || !reflect.DeepEqual(chunks, sampleChunks) {
			t.Errorf("%s: got %s, %v", name, chunks, err)
		}
	}
}

func TestRead_RefusesToChooseBetweenTwoBackups(t *testing.T) {
	file := encodeBackup(t, sampleChunks)
	forms := []string{file, compress(t, file), "\xff\xfe" + strings.Join(strings.Split(file, ""), "\x00") + "\x00"}
	for _, between := range []string{"", "done\n", "{}\n", strings.Repeat("a message\n", 2*maxSkippedLines)} {
		for _, first := range forms {
			for i, second := range forms {
				_, _, err := decodeBackup(t, first+between+second)
				if !errors.Is(err, errSeveralBackups) || !strings.Contains(err.Error(), "ends with line 5") {
					t.Errorf("%.9q, %.9q and form %d: got %v, want errSeveralBackups", first, between, i, err)
				}
			}
		}
	}
}

func TestRead_NamesTheTextBeforeACompressedBackup(t *testing.T) {
	_, _, err := decodeBackup(t, "Defaulted container\n"+compress(t, encodeBackup(t, sampleChunks)))
	if !errors.Is(err, errTextBeforeGzip) || !strings.Contains(err.Error(), "N is 2") {
		t.Errorf("got %v, want errTextBeforeGzip with the first line to keep", err)
	}
}

func TestRead_NamesUTF16WithoutAByteOrderMark(t *testing.T) {
	_, _, err := decodeBackup(t, strings.Join(strings.Split(encodeBackup(t, sampleChunks), ""), "\x00"))
	if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "UTF-16") {
		t.Errorf("got %v, want ErrDamaged with the encoding", err)
	}
}

func TestRead_RefusesALongTextAtItsStart(t *testing.T) {
	text := strings.NewReader(strings.Repeat("a line of a log\n", 100*maxSkippedLines))
	_, _, err := Read(text, nil)
	if !errors.Is(err, errNoRecord) || int64(text.Len()) < text.Size()/2 {
		t.Errorf("got %v with %d of %d bytes unread, want errNoRecord", err, text.Len(), text.Size())
	}
}

func compress(t *testing.T, content string) string {
	t.Helper()
	var file strings.Builder
	w := gzip.NewWriter(&file)
	_, err := io.WriteString(w, content)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return file.String()
}

func TestRead_ReadsGzipUnlessItIsDamaged(t *testing.T) {
	file := compress(t, encodeBackup(t, sampleChunks))
	if _, chunks, err := decodeBackup(t, file); err != nil || !reflect.DeepEqual(chunks, sampleChunks) {
		t.Errorf("got %s, %v", chunks, err)
	}
	for i := range len(file) {
		if _, _, err := decodeBackup(t, file[:i]); !errors.Is(err, ErrDamaged) {
			t.Errorf("got %v for %d of %d bytes, want ErrDamaged", err, i, len(file))
		}
	}
}

func TestRead_RefusesUnknownVersion(t *testing.T) {
	want := version.Only(2).Refusal("format version", 3)
	_, _, err := decodeBackup(t, `{"format":3,"data":[]}`)
	if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want ErrUnsupported with %q", err, want)
	}
}

func TestRead_RefusesFileWithoutVersion(t *testing.T) {
	_, _, err := decodeBackup(t, `{"cluster_id":"c"}`)
	if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "no format version") {
		t.Errorf("got %v, want ErrDamaged because of the missing version", err)
	}
}
