package main

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"unicode"
	"unicode/utf8"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// fakeListing serves the keys 0 to keys-1. It refuses a limit above maxLimit, and ends a page after maxEntries.
type fakeListing struct {
	keys, maxLimit, maxEntries int
	// format has the entries and the cursor of a page.
	format string

	mu     sync.Mutex
	limits []string
}

func (l *fakeListing) serve(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limits = append(l.limits, r.FormValue("limit"))
	w.Header().Set("Value-Type", "string")
	first, _ := strconv.Atoi(r.FormValue("cursor"))
	limit, _ := strconv.Atoi(r.FormValue("limit"))
	if limit < 1 || limit > l.maxLimit {
		respondWith(http.StatusBadRequest, "application/json", `{"error":{"code":"invalid_request"}}`)(w, r)
		return
	}
	var entries []string
	end := min(first+min(limit, l.maxEntries), l.keys)
	for i := first; i < end; i++ {
		entries = append(entries, fmt.Sprintf(`{"key":"%d","value":"v","revision":"1"}`, i))
	}
	cursor := ""
	if end < l.keys {
		cursor = strconv.Itoa(end)
	}
	respondWith(http.StatusOK, "application/json", fmt.Sprintf(l.format, strings.Join(entries, ","), cursor))(w, r)
}

func TestTableScan_PrintsEachKeyOnceWhateverThePagesAre(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		keys, maxLimit, maxEntries, limit int
		format, wantLimits                string
	}{
		"full pages":           {10_001, 10_000, 10_000, 0, "", "10000 10000"},
		"release 0.1.0":        {2500, 1000, 1000, 0, "", "10000 1000 1000 1000"},
		"0.1.0 with a limit":   {2500, 1000, 1000, 2100, "", "2100 1000 1000 100"},
		"short pages":          {7, 10_000, 3, 0, "", "10000 10000 10000"},
		"short pages, a limit": {20, 10_000, 3, 7, "", "7 4 1"},
		"the cursor first":     {7, 10_000, 3, 0, `{"cursor":%[2]q,"entries":[%[1]s]}`, "10000 10000 10000"},
	} {
		listing := &fakeListing{
			keys: test.keys, maxLimit: test.maxLimit, maxEntries: test.maxEntries,
			format: cmp.Or(test.format, `{"entries":[%s],"cursor":%q}`),
		}
		addr, limit := startFakeTable(t, listing.serve), fmt.Sprint(test.limit)
		code, out, stderr := runCLI(t.Context(), "table", "scan", "t", "--limit", limit, "--addr", addr)
		var want strings.Builder
		for i := range cmp.Or(test.limit, test.keys) {
			fmt.Fprintf(&want, "%d\tv\n", i)
		}
		if code != exitOK || out != want.String() {
			t.Errorf("%s: got exit %d, %d lines and %q", name, code, strings.Count(out, "\n"), stderr)
		}
		listing.mu.Lock()
		if got := strings.Join(listing.limits, " "); got != test.wantLimits {
			t.Errorf("%s: got the limits %s, want %s", name, got, test.wantLimits)
		}
		listing.mu.Unlock()
	}
}

func TestTableScan_PrintsNothingOfAMalformedPage(t *testing.T) {
	t.Parallel()
	const entry = `{"key":"a","value":"v","revision":"1"}`
	for _, page := range []string{`{"entries":[` + entry, `{"entries":[` + entry + `,7]}`, `{"entries":{}}`, ``} {
		addr := startFakeTable(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Value-Type", "string")
			respondWith(http.StatusOK, "application/json", page)(w, r)
		})
		code, out, stderr := runCLI(t.Context(), "table", "scan", "t", "--addr", addr)
		if code != exitFailed || out != "" || !strings.Contains(stderr, "unexpected JSON") {
			t.Errorf("%s: got exit %d, %q and %q", page, code, out, stderr)
		}
	}
}

// modelText is what a line shows for a key or a string.
func modelText(s string) string {
	if s == "" || s[0] == '"' || s != strings.TrimSpace(s) || s != textcheck.Escape(s) {
		return strconv.Quote(s)
	}
	return s
}

func TestTableScan_ShowsAnyKeyAndValueOnOneSafeLine(t *testing.T) {
	t.Parallel()
	texts := rapid.Map(rapid.SliceOfN(rapid.OneOf(
		rapid.SampledFrom([]string{"a plain run", " ", `"`, "\x7f", "\x1f", "é", "\u202e", "\ufffd", "\U000e0001"}),
		rapid.Map(rapid.Byte(), func(c byte) string { return string([]byte{c}) }),
	), 0, 5), func(parts []string) string { return strings.Join(parts, "") })
	rapid.Check(t, func(t *rapid.T) {
		kind := rapid.SampledFrom([]valueType{typeString, typeBytes}).Draw(t, "kind")
		var entries []tableEntry
		var want string
		for range 2 {
			key, value := texts.Draw(t, "key"), texts.Draw(t, "value")
			entry, shown := tableEntry{Key: key}, modelText(value)
			if !utf8.ValidString(key) {
				entry.KeyBase64 = []byte(key)
			}
			if entry.Value, _ = json.Marshal(value); kind == typeBytes {
				entry.Value, _ = json.Marshal([]byte(value))
				spaced := strings.NewReplacer("\t", " ", "\r", " ", "\n", " ").Replace(value)
				if spaced != textcheck.Escape(spaced) {
					shown = "0x" + hex.EncodeToString([]byte(value))
				}
			} else if !utf8.ValidString(value) {
				entry.ValueBase64 = []byte(value)
			}
			entries = append(entries, entry)
			want += modelText(key) + "\t" + shown + "\n"
		}
		body, _ := json.Marshal(map[string][]tableEntry{"entries": entries})
		var page scanPage
		page.body.Write(body)
		var text, lines []byte
		_, err := page.parse(func(entry *tableEntry) (err error) {
			text, _ = new(tableScanCmd).appendLine(text, entry, kind)
			lines, err = appendJSONLine(lines, entry)
			return err
		})
		if err != nil || string(text) != want {
			t.Fatalf("got %q, %v; want %q", text, err, want)
		}
		array := "[" + strings.Replace(strings.TrimSpace(string(lines)), "\n", ",", 1) + "]"
		isUnsafe := strings.ContainsFunc(array, func(r rune) bool { return !unicode.IsPrint(r) })
		got := parseJSON([]byte(`{"entries":` + array + `}`))
		if isUnsafe || fmt.Sprint(got) != fmt.Sprint(parseJSON(body)) {
			t.Fatalf("got %q for %q", lines, body)
		}
	})
}
