package kvapi

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// FuzzBody checks that an accepted body has all required fields, and that a rejection has a message.
func FuzzBody(f *testing.F) {
	for _, s := range []string{`{"key":"k","value":"v"}`, ` { "value" : "v" , "key" : "k" } `, `{"key":"k"}`,
		`{"key":""}`, `{"key":7}`, `{"key":"a","key":"b"}`, `{"key":"\u00e9\ud800"}`,
		`{"key":"k","value":"v"}x`, `{"key":"k","more":1}`, `{"key":null}`, "{\"key\":\"\xff\"}", `[]`, ``,
		`{"KEY":"k"}`, "{\"key\":\"a\x01\"}"} {
		f.Add([]byte(s), true)
		f.Add([]byte(s), false)
	}
	f.Fuzz(func(t *testing.T, b []byte, set bool) {
		req, bad := decodeBody(b, set)
		fuzz.CheckAllocations(t, len(b), 100, func() { _, _ = decodeBody(b, set) })
		switch {
		case bad != nil && (bad.message == "" || bad.status != http.StatusBadRequest):
			t.Errorf("%q: got %+v, want status 400 with a message", b, bad)
		case bad == nil &&
			(req.Key == nil || !validKey(*req.Key) || !utf8.ValidString(*req.Key) || set != (req.Value != nil)):
			t.Errorf("%q: accepted as %+v, want an error", b, req)
		}
	})
}

// FuzzAPI sends arbitrary requests. Every response must be JSON, every error must have a code and
// a message, and every stored key must be readable.
func FuzzAPI(f *testing.F) {
	for _, target := range []string{
		"/kv/set", "/kv/get?key=k", "/kv/get?key=", "/kv/get?key=%zz", "/kv/get?key=%ff", "/kv/delete", "/kv/stats",
		"/", "/kv/get?key=busy", "/kv/get?key=a&key=b",
	} {
		path, query, _ := strings.Cut(target, "?")
		for _, method := range []string{"GET", "POST"} {
			f.Add(method, path, query, `{"key":"k","value":"v"}`)
			f.Add(method, path, query, `{"key":"k"}`)
		}
	}
	f.Fuzz(func(t *testing.T, method, path, query, body string) {
		if _, err := http.NewRequest(method, "http://h", nil); err != nil {
			return
		}
		s := &memoryStore{values: make(map[string]string)}
		mux := NewMux(s, slog.New(slog.DiscardHandler))
		send := func(method, path, query, body string) *httptest.ResponseRecorder {
			r := httptest.NewRequest(method, "http://h", strings.NewReader(body))
			r.URL.Path, r.URL.RawQuery = path, query
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, r)
			return w
		}
		w := send(method, path, query, body)
		if w.Code >= 300 && w.Code < 400 {
			return // the mux redirects to the cleaned path
		}
		var e struct {
			Error *struct{ Code, Message string }
		}
		if err := json.Unmarshal(w.Body.Bytes(), &e); err != nil ||
			(w.Code >= 400 && (e.Error == nil || e.Error.Code == "" || e.Error.Message == "")) {
			t.Errorf("%s %q?%q %q: %d %s", method, path, query, body, w.Code, w.Body)
		}
		for key, value := range s.values {
			if storeErrors[key] != nil {
				continue
			}
			var got struct{ Key, Value string }
			w := send("GET", "/kv/get", "key="+url.QueryEscape(key), "")
			if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || got.Key != key || got.Value != value {
				t.Errorf("get %q = %s, want value %q", key, w.Body, value)
			}
		}
	})
}
