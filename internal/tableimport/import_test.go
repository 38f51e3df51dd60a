package tableimport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// recorder is a node that accepts every batch within the limits.
type recorder struct{ batches []string }

func (r *recorder) send(_ context.Context, lines []byte) (result tableapi.ImportResult, _ error) {
	r.batches = append(r.batches, string(lines))
	result.Imported = bytes.Count(lines, lineBreak)
	if len(lines) > tableapi.MaxImportBytes || result.Imported > tableapi.MaxImportLines {
		return result, errors.New("the batch is too large")
	}
	return result, nil
}

func ignoreReport(Progress, []tableapi.LeftLine) error { return nil }

func TestRun_SendsWholeLinesInUTF8(t *testing.T) {
	t.Parallel()
	utf16 := func(order unicode.Endianness) string {
		text, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String("ä\r\n😀")
		return text
	}
	blank := strings.Repeat("\n", 200_000)
	longest := strings.Repeat("a", batchBytes-2) + "\n" + strings.Repeat("b", tableapi.MaxImportLineBytes) + "\nc\n"
	for name, tc := range map[string]struct{ input, want string }{
		"empty":           {"", ""},
		"short":           {"a", "a\n"},
		"byte order mark": {"\ufeffa\n\nb\n", "a\n\nb\n"},
		"not UTF-8":       {"\ufeffa\xff\n", "a\xff\n"}, // The node refuses it. A replacement would change the data.
		"little endian":   {utf16(unicode.LittleEndian), "ä\r\n😀\n"},
		"big endian":      {utf16(unicode.BigEndian), "ä\r\n😀\n"},
		"many lines":      {blank, blank},
		"longest line":    {longest, longest},
	} {
		var node recorder
		done, err := Run(t.Context(), iotest.HalfReader(strings.NewReader(tc.input)), node.send, ignoreReport)
		got := strings.Join(node.batches, "")
		if err != nil || got != tc.want || done.Lines != strings.Count(got, "\n") {
			t.Errorf("%s: got %.50q, %+v, %v, want %.50q", name, got, done, err, tc.want)
		}
		for _, batch := range node.batches {
			if !strings.HasSuffix(batch, "\n") {
				t.Errorf("%s: a batch ends inside a line", name)
			}
		}
	}
}

// endless is an input without a line break.
type endless struct{}

func (endless) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func TestRun_NamesTheLineThatItCannotRead(t *testing.T) {
	t.Parallel()
	for want, rest := range map[string]io.Reader{
		"line 3: it has more than 8 MiB": endless{},
		"line 3: the disk has failed":    iotest.ErrReader(errors.New("the disk has failed")),
	} {
		var node recorder
		done, err := Run(t.Context(), io.MultiReader(strings.NewReader("a\nb\nc"), rest), node.send, ignoreReport)
		if err == nil || !strings.HasPrefix(err.Error(), want) || done.Imported != 2 {
			t.Errorf("got %+v, %v, want 2 lines and %q", done, err, want)
		}
	}
}

func TestRun_SendsSlowInputAndStopsWhileItWaits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		input, output := io.Pipe()
		defer output.Close()
		go func() { _, _ = io.WriteString(output, "first\nsec") }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var node recorder
		done, err := Run(ctx, input, node.send, ignoreReport)
		if !errors.Is(err, errInterrupted) || done.Imported != 1 || done.Uncertain != 0 {
			t.Errorf("got %+v, %v, want one line and an interruption", done, err)
		}
	})
}
