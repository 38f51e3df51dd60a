package replica

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestHTTP: other languages read and change values on any node, only if they are what these
// have read, and once.
func TestHTTP(t *testing.T) {
	type stock struct {
		Cups int `json:"cups"`
	}
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[stock]]) {
		asked, tag := 0, ""
		ask := func(method, body string, status int, header ...string) string {
			l.T.Helper()
			r := httptest.NewRequestWithContext(l.T.Context(), method, "/berlin", strings.NewReader(body))
			for i := 0; i < len(header); i += 2 {
				r.Header.Set(header[i], header[i+1])
			}
			w := httptest.NewRecorder()
			asked++
			l.Running()[1+asked%3].App.ServeHTTP(w, r)
			if w.Code != status {
				l.T.Errorf("%s %s %v: %d %s, want %d", method, body, header, w.Code, w.Body, status)
			}
			if w.Header().Get("ETag") != "" {
				tag = w.Header().Get("ETag")
			}
			return w.Body.String()
		}
		cups := func(want int) {
			l.T.Helper()
			if got := ask("GET", "", 200); got != fmt.Sprintf(`{"cups":%d}`, want) {
				l.T.Errorf("it says %s, want %d cups", got, want)
			}
		}
		ask("GET", "", 404)
		ask("PUT", `{"cups":5}`, 412, "If-Match", "*")
		ask("PUT", `{"cups":5}`, 204, "If-None-Match", "*")
		ask("PUT", `{"cups":6}`, 412, "If-None-Match", "*")
		cups(5)
		read := tag
		ask("PUT", `{"cups":4}`, 204, "If-Match", read)
		ask("PUT", `{"cups":3}`, 412, "If-Match", read)
		cups(4)
		date := time.Now().UTC().Format(http.TimeFormat)
		first := []string{"Idempotency-Key", "a", "Date", date, "If-Match", tag}
		ask("PUT", `{"cups":2}`, 204, first...)
		ask("PUT", `{"cups":2}`, 204, first...)
		ask("PUT", `{"cups":1}`, 409, first...)
		cups(2)
		ask("PUT", `{"cups":1}`, 400, "Idempotency-Key", "b")
		ask("PUT", `{"cup":1}`, 400)
		ask("PUT", `{"cups":"many"}`, 400)
		ask("PUT", `{"cups":1} {"cups":7}`, 400)
		ask("PUT", strings.Repeat(" ", 5<<20)+`{"cups":1}`, 413)
		ask("PUT", `{"cups":1}`, 412, "If-None-Match", tag)
		ask("PUT", `{"cups":1}`, 204, "If-Match", read+", "+tag)
		cups(1)
		ask("POST", "", 405)
		ask("DELETE", "", 412, "If-Match", read)
		ask("DELETE", "", 204, "If-Match", tag)
		ask("GET", "", 404)
		l.Net.Isolate(lab.IP(1 + (asked+1)%3))
		time.Sleep(5 * time.Second)
		ask("GET", "", 503) // though the request has no deadline
		l.Net.Heal()
		l.Healthy()
	})
}

// TestKeyOfPath: the prefix may be stripped with its slash or without.
func TestKeyOfPath(t *testing.T) {
	for path, want := range map[string]string{"/t/x": "x", "/t/a/b": "a/b", "/t/%2Fx": "/x", "/t/": ""} {
		for _, prefix := range []string{"/t", "/t/"} {
			http.StripPrefix(prefix, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if got := keyOf(r.URL); got != want {
					t.Errorf("%s without %s names %q, want %q", path, prefix, got, want)
				}
			})).ServeHTTP(nil, httptest.NewRequestWithContext(t.Context(), "GET", path, nil))
		}
	}
}

// TestReplacingIgnoresWhatWas: Set with an ID, PUT and DELETE leave no field of another program behind, and
// do not mind how much a Map had. Other elements with the same ID are no repeat. A PUT of what was read
// keeps the field.
func TestReplacingIgnoresWhatWas(t *testing.T) {
	type newer struct {
		Stock Map[string, int]
		City  string
	}
	type shop struct{ Stock Map[string, int] }
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[shop]]) {
		t, table, c := l.T, l.Running()[1].App, outsider(l)
		defer c.Close()
		other, _ := Dial[newer](c, "table", Options{})
		ask := func(method, body string, status int, match ...string) {
			t.Helper()
			r := httptest.NewRequestWithContext(t.Context(), method, "/k", strings.NewReader(body))
			w := httptest.NewRecorder()
			r.Header["If-Match"] = match
			r.Header.Set("Idempotency-Key", fmt.Sprint(method, match))
			r.Header.Set("Date", time.Now().UTC().Format(http.TimeFormat))
			if table.ServeHTTP(w, r); w.Code != status {
				t.Errorf("%s %s: %d %s, want %d", method, body, w.Code, w.Body, status)
			}
		}
		for _, remove := range []func(){
			func() { ask("DELETE", "", 204) },
			func() { is(t, "Set", table.Set(t.Context(), "k", shop{}, ID("set", time.Now())), nil) },
			func() { ask("PUT", `{"Stock":{"a":1}}`, 204); is(t, "Set", table.Set(t.Context(), "k", shop{}), nil) },
		} {
			for i := range 4 {
				is(t, "Update", errorOf(other.Update(t.Context(), "k", func(s *newer, _ *Tx) error {
					s.City = "Oslo"
					s.Stock.Set(fmt.Sprint(i, strings.Repeat("x", 500<<10)), 1)
					return nil
				})), nil)
			}
			remove()
			ask("GET", "", 404)
		}
		ask("PUT", `{"Stock":{"b":9}}`, 409)
		is(t, "Set", other.Set(t.Context(), "k", newer{City: "Oslo"}), nil)
		ask("PUT", `{"Stock":{"a":1}}`, 204, "*")
		ask("PUT", `{"Stock":{"b":9}}`, 409, "*")
		if s, err := other.Get(t.Context(), "k"); s.City != "Oslo" || s.Stock.Len() != 1 {
			t.Errorf("after a PUT with If-Match: %+v, %v", s, err)
		}
		ask("DELETE", "", 204, "*")
		ask("GET", "", 404)
	})
}
