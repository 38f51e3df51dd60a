package http

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// FuzzHandler sends arbitrary requests to three handlers: one that allows operations, one that does
// not, and one without a topology. It checks that no request panics, that every error is JSON with a
// code and a message, that only POST changes state, and that allocations are proportional to the
// request size.
func FuzzHandler(f *testing.F) {
	o := &recordingOperator{}
	bootstrapped := newFakeNode()
	bootstrapped.Operator = o
	handlers := []*Handler{
		New(Config{
			Names: allowedTestHosts, Node: bootstrapped, Started: time.Now(), Access: Access{AllowAnyone: true},
		}),
		newTestHandler(newFakeNode()), newTestHandler(newUnbootstrappedNode()),
	}
	for _, h := range handlers {
		h.Extend(Extension{Endpoints: []Endpoint{Get("/named/{name}", PermRead, serveNothing)}})
		h.Close() // so that streams and long polls return immediately
	}
	for _, r := range append(handlers[0].readRoutes(), handlers[0].operationRoutes()...) {
		for _, method := range []string{"GET", "POST", "HEAD"} {
			f.Add(method, strings.Replace(r.Path, "{id}", "node-1", 1), "", "Content-Type", "application/json", "")
		}
	}
	for _, target := range []string{"/cluster?version=4&wait=1ms", "/cluster?version=4&wait=-1s",
		"/partitions/key?key=a", "/partitions/key?key=a&key=b", "/nodes?offset=-1", "/nodes?offset=1&limit=1",
		"//", "/partitions/../x", "/%00", "/metrics?x=%zz", "*", "/events?from=4", "/ui/app.js", "/data?key=k",
		"/nodes/node-1/cordon", "/named/a", "/named/..", "/named//a"} {
		path, query, _ := strings.Cut(target, "?")
		f.Add("GET", path, query, "If-None-Match", `W/"CLUSTER7-4", "`, "")
	}
	f.Add("HEAD", "/events", "", "Last-Event-ID", "4", "")
	f.Add("GET", "/cluster", "", "Sec-Fetch-Site", "cross-site", "")
	f.Add("POST", "/nodes/node-1/drain", "", "Sec-Fetch-Site", "cross-site", "")
	f.Add("POST", "/join-info", "", "Content-Type", "application/json", `{"id":"x"}`)
	for path, bodies := range map[string][]string{
		"/nodes/node-1/restart-intent": {`{"ttl":"2m"}`, `{"ttl":"-2m"}`, `{"ttl":7}`, `{`},
		"/nodes/node-1/weight":         {`{"weight":3}`, `{"weight":1e99}`, `{"weight":-1}`, `[]`},
		"/nodes/node-1/remove":         {`{"force":true}`, `{"force":true}{}`},
		"/partitions/partition-0/move": {`{"from":"node-1","to":"node-2"}`, `{"to":""}`},
		"/rebalance/pause":             {`{"ttl":"10m","reason":"new switch"}`, `{"reason":"\u0000"}`},
		"/rebalance/plan": {`{"add":[{"id":"n","weight":2}],"remove":["node-1"],"weights":{"node-2":3}}`,
			`{"add":[{},{},{}]}`},
	} {
		for _, b := range bodies {
			f.Add("POST", path, "", "Content-Type", "application/json", b)
		}
	}
	f.Add("POST", "/data", "key=k", "Content-Type", "application/octet-stream", "value")
	f.Fuzz(func(t *testing.T, method, path, query, name, value, body string) {
		if _, err := http.NewRequest(method, "http://node", nil); err != nil {
			return
		}
		if q, err := url.ParseQuery(query); err == nil && q.Get("key") == "panic" {
			return // fakeNode panics on this key on purpose
		}
		for _, h := range handlers {
			send := func() *httptest.ResponseRecorder {
				r := httptest.NewRequest(method, "http://node", strings.NewReader(body))
				r.URL.Path, r.URL.RawQuery, r.RequestURI = path, query, path
				r.Header.Set(name, value)
				w := httptest.NewRecorder()
				h.ServeHTTP(w, r)
				return w
			}
			o.lastCall = ""
			w := send()
			if o.lastCall != "" && method != http.MethodPost {
				t.Errorf("%s %q changed state: %s", method, path, o.lastCall)
			}
			checkErrorResponse(t, w, method+" "+path+"?"+query)
			size := 512 + len(path) + len(query) + len(value) + len(body)
			if path == "/metrics" {
				size += 512 // the response has one histogram per route, regardless of the request
			}
			fuzz.CheckAllocations(t, size, 600, func() { send() })
		}
	})
}

// checkErrorResponse fails on status 500, and checks that any other error response is well formed.
func checkErrorResponse(t *testing.T, w *httptest.ResponseRecorder, what string) {
	t.Helper()
	if w.Code < 200 || w.Code == http.StatusInternalServerError {
		t.Errorf("%q: unexpected status %d: %s", what, w.Code, w.Body)
	}
	if w.Code < 400 {
		return
	}
	var e struct {
		Error *struct{ Code, Message string } `json:"error"`
		Ready *bool                           `json:"ready"`
	}
	err := json.Unmarshal(w.Body.Bytes(), &e)
	switch {
	case err != nil:
		t.Errorf("%q: %d without JSON: %s", what, w.Code, w.Body)
	case e.Error == nil && e.Ready == nil:
		t.Errorf("%q: %d without an error: %s", what, w.Code, w.Body)
	case e.Error != nil && (statusByCode[errorCode(e.Error.Code)] != w.Code || e.Error.Message == ""):
		t.Errorf("%q: %d with the error %+v", what, w.Code, *e.Error)
	}
}

// FuzzMatches checks that a header which starts with the tag matches, and that a header without the
// tag matches only if it is "*".
func FuzzMatches(f *testing.F) {
	for _, s := range []string{`*`, `"a"`, `W/"a", "b"`, `"a`, `,,"tag-1"`, `"x,\"tag-1\""`} {
		f.Add(s)
	}
	const tag = `"tag-1"`
	f.Fuzz(func(t *testing.T, header string) {
		matched := etagMatches([]string{header}, tag)
		if matched && !strings.Contains(header, tag) && strings.TrimSpace(header) != "*" {
			t.Errorf("%q matches %s", header, tag)
		}
		if !etagMatches([]string{"W/" + tag + ", " + header}, tag) ||
			!slices.ContainsFunc([]string{header, tag}, func(h string) bool { return etagMatches([]string{h}, tag) }) {
			t.Errorf("%s before %q does not match", tag, header)
		}
	})
}
