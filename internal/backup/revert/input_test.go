package revert

import (
	"context"
	"errors"
	"io"
	"os"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
	"pgregory.net/rapid"
)

// readUndos returns the distinct changes in a text.
func readUndos(t rapid.TB, text string) (undos []undo, _ error) {
	input, err := Read(context.Background(), strings.NewReader(text), func(int) {})
	if err != nil {
		return nil, err
	}
	defer input.Close()
	for c, err := range input.store.changes(context.Background(), spaceInput.key(), nil) {
		mustSucceed(t, err)
		l, err := input.store.lineOf(c)
		mustSucceed(t, err)
		u, _, err := decodeUndo(&l)
		mustSucceed(t, err)
		undos = append(undos, u)
	}
	return undos, nil
}

// leftLines returns the report of a revert in an empty cluster.
func leftLines(t rapid.TB, text string) string {
	input, err := Read(context.Background(), strings.NewReader(text), func(int) {})
	mustSucceed(t, err)
	defer input.Close()
	m := newModel()
	_, err = Run(context.Background(), input, modelCluster{model: m, send: m.send}, Options{})
	mustSucceed(t, err)
	var report strings.Builder
	mustSucceed(t, input.WriteLeft(context.Background(), &report))
	return report.String()
}

func TestRead_RefusesTheWholeInput(t *testing.T) {
	t.Parallel()
	good := format(update(t, nil, item{7}, item{0}))
	edit := func(from, to string) string { return good + "\n" + strings.Replace(good, from, to, 1) }
	otherType := update(t, nil, 1, 2)
	otherType.Table.FormatID++
	for _, c := range []struct{ input, want string }{
		{" \n", "has no changes"},
		{good + good[:len(good)-9], "line 2: the input is cut off"},
		{good + "changes.json:" + good, "line 2: this is not a line"},
		{"[" + good + "]", "line 1: this is not a line"},
		{edit(`"undo"`, `"other"`), `line 3: the field "undo" is missing`},
		{edit(`"undo":"A`, `"undo":"B`), "format version"},
		{edit(`"sku-1"`, `"sku-2"`), "line 3: the line was edited"},
		{edit(`"sku-1"`, "\"sk\xfc-1\""), "saved in another encoding"},
		{good + strings.Join(strings.Split(good, ""), "\x00"), "UTF-16 without a byte order mark"},
		{edit(`"stock"`, `"stock2"`), "was edited"},
		{edit(`"Count":7`, `"Count":8`), "was edited"},
		{edit(`{"Count":0}`, `null`), "was edited"},
		{edit(`"update"`, `"create"`), "was edited"},
		{good + format(update(t, nil, item{8}, item{0})), "different changes with revision"},
		{good + format(otherType), "has had another type"},
	} {
		if _, err := readUndos(t, c.input); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.input, err, c.want)
		}
	}
}

func TestRead_TakesAFileAsPeopleSaveIt(t *testing.T) {
	t.Parallel()
	clean := strings.Join(play("!x=é !y=\U0001f600").lines, "")
	want, err := readUndos(t, clean)
	mustSucceed(t, err)
	windows := strings.ReplaceAll(clean, "\n", "\r\n") + "\r\n\r\n"
	joined := strings.ReplaceAll(windows, "\n", "\n\ufeff\ufeff") // Every second file is empty.
	texts := []string{windows, "\ufeff" + windows, joined, strings.TrimSpace(clean), "\n" + clean + " \n"}
	for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
		text, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(joined)
		mustSucceed(t, err)
		texts = append(texts, text)
	}
	for _, text := range texts {
		if got, err := readUndos(t, text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %v and %v", text, got, err)
		}
	}
}

// jq prints the escape of a byte order mark as the character. It may begin any read of a line that exceeds the buffer.
func TestRead_KeepsAByteOrderMarkInAValue(t *testing.T) {
	t.Parallel()
	text := strings.ReplaceAll(format(update(t, nil, "", strings.Repeat("\ufeff", bufferBytes))), `\ufeff`, "\ufeff")
	if got, err := readUndos(t, text); err != nil || len(got) != 1 {
		t.Errorf("got %d changes and %v, want one", len(got), err)
	}
}

func TestRead_RefusesAnEndlessLine(t *testing.T) {
	t.Parallel()
	for start, want := range map[string]string{
		"\x00": "line 1: this is not a line", " ": "more than 32 MiB", "\n" + `{"key":"a`: "line 2: this is not a line",
	} {
		read := 0
		endless := readerFunc(func(p []byte) (int, error) {
			read += len(p)
			return copy(p, strings.Repeat(start[len(start)-1:], len(p))), nil
		})
		_, err := Read(t.Context(), io.MultiReader(strings.NewReader(start), endless), func(int) {})
		if err == nil || !strings.Contains(err.Error(), want) || read > maxLineBytes+2*bufferBytes {
			t.Errorf("%q: got %v after %d bytes, want %q", start, err, read, want)
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestRead_StopsWithItsContextAndLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := Read(ctx, strings.NewReader(strings.Repeat(play("!x=1").lines[0], 9)), func(lines int) {
		if lines == 2 {
			cancel()
		} else if lines > 2 {
			t.Errorf("it has gone on to line %d", lines)
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if files, err := os.ReadDir(dir); len(files) > 0 || err != nil {
		t.Errorf("got the files %v and %v", files, err)
	}
}
