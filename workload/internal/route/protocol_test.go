package route

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestFailure_HasStatus200OnlyIfAnEventSourceShouldReconnect(t *testing.T) {
	const events = "text/event-stream"
	tests := []struct {
		method       string
		accept       []string
		status, want int
	}{
		{"GET", []string{events}, 502, 200},
		{"GET", []string{events}, 503, 200},
		{"GET", []string{events}, 504, 200},
		{"GET", []string{events}, 400, 400},
		{"GET", []string{events}, 403, 403},
		{"GET", []string{events}, 500, 500},
		{"POST", []string{events}, 503, 503},
		{"HEAD", []string{events}, 503, 503},
		{"POST", []string{"application/json, " + events}, 503, 503},
		{"GET", []string{events + ", application/json"}, 503, 503},
		{"GET", []string{events, "application/json"}, 503, 503},
		{"GET", []string{"*/*"}, 503, 503},
		{"GET", nil, 503, 503},
	}
	for _, test := range tests {
		r, w := httptest.NewRequest(test.method, "/", nil), httptest.NewRecorder()
		r.Header["Accept"] = test.accept
		failure{test.status, "text"}.respond(w, r)
		if w.Code != test.want {
			t.Errorf("%+v: got status %d", test, w.Code)
		}
	}
}

func TestFailure_IsNoEventAndIsNotCached(t *testing.T) {
	r, w := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
	r.Header.Set("Accept", "text/event-stream")
	w.Header().Set("Cache-Control", "max-age=60")
	failure{http.StatusBadGateway, "a\ndata: b\r"}.respond(w, r)
	if got, want := w.Body.String(), ": 502 clusterkit: a data: b\n\n"; got != want {
		t.Errorf("got the body %q, want %q", got, want)
	}
	if got := w.Header().Get("Cache-Control"); got != "no-store" {
		t.Errorf("got Cache-Control %q, want no-store", got)
	}
}
