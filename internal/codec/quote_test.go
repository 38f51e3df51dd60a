package codec

import (
	"encoding/json"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// anyText generates strings with long plain runs, every kind of escape, and invalid UTF-8.
var anyText = rapid.Map(rapid.SliceOfN(rapid.OneOf(
	rapid.SampledFrom([]string{"plain text", "<", "&", `"`, `\`, "\n", "\x7f", "\u2028", "\u2029", "\ufffd", "😀", "é"}),
	rapid.StringN(0, 3, -1),
	rapid.Map(rapid.Byte(), func(c byte) string { return string([]byte{c}) }),
), 0, 5), func(parts []string) string { return strings.Join(parts, "") })

func TestAppendJSON_AppendsWhatTheLibraryWrites(t *testing.T) {
	texts, blobs := mustFor[string](t, nil), mustFor[[]byte](t, nil)
	rapid.Check(t, func(t *rapid.T) {
		text := anyText.Draw(t, "text")
		for want, results := range map[string][][]byte{
			"x" + string(must(json.Marshal(text))): {
				must(texts.AppendJSON([]byte("x"), text)), must(texts.AppendStoredJSON([]byte("x"), []byte(text))),
				AppendString([]byte("x"), text), AppendString([]byte("x"), []byte(text)),
			},
			"y" + string(must(json.Marshal([]byte(text)))): {
				must(blobs.AppendJSON([]byte("y"), []byte(text))),
				must(blobs.AppendStoredJSON([]byte("y"), []byte(text))),
			},
		} {
			for _, got := range results {
				if string(got) != want {
					t.Fatalf("got %s, want %s", got, want)
				}
			}
		}
	})
}
