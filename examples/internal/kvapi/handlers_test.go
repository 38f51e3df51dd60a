package kvapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// memoryStore is a Store in memory. The keys of storeErrors fail.
type memoryStore struct {
	mu     sync.Mutex
	values map[string]string
}

var storeErrors = map[string]error{
	"unknown":     clusterkit.ErrUnknown,
	"unavailable": fmt.Errorf("%w: timeout", clusterkit.ErrUnavailable), "busy": ErrBusy,
	"broken": errors.New("disk failure"),
}

func (s *memoryStore) Set(_ context.Context, key string, value []byte) (WriteResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.values[key] = string(value)
	return WriteResponse{Role: "primary", Node: "n", Partition: "p"}, storeErrors[key]
}

func (s *memoryStore) Delete(_ context.Context, key string) (WriteResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.values, key)
	return WriteResponse{Role: "primary", Node: "n", Partition: "p"}, storeErrors[key]
}

func (s *memoryStore) Get(_ context.Context, key string) ([]byte, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, found := s.values[key]
	return []byte(value), found, storeErrors[key]
}

func (s *memoryStore) Stats() (any, error) { return map[string]int{"keys": len(s.values)}, nil }

var largeValue = strings.Repeat("v", maxBody-100)

// newTestMux returns the API of a store with the keys "small" and "large".
func newTestMux() *http.ServeMux {
	store := &memoryStore{values: map[string]string{"small": "v", "large": largeValue}}
	return NewMux(store, slog.New(slog.DiscardHandler))
}

func record(h http.Handler, method, target, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(body)))
	return w
}

func TestMux_Responses(t *testing.T) {
	t.Parallel()
	mux := newTestMux()
	for _, tc := range []struct {
		method, target, body string
		status               int
		want                 string
	}{
		{"POST", "/kv/set", `{"key":"a","value":"<b>"}`, 200, `{"status":"ok","role":"primary","node":"n"`},
		{"GET", "/kv/get?key=a", "", 200, `{"key":"a","value":"<b>"}`},
		{"GET", "/kv/stats", "", 200, `{"keys":3}`},
		{"POST", "/kv/delete", `{"key":"a"}`, 200, `"ok"`},
		{"GET", "/kv/get?key=a", "", 404, "key_not_found"},
		{"POST", "/kv/set", `{"key":"a","value":"` + largeValue + `"}`, 200, `"ok"`},
		{"GET", "/kv/get?key=a", "", 200, largeValue},
		{"POST", "/kv/set", strings.Repeat(" ", maxBody+1), 413, "body_too_large"},
		{"POST", "/kv/set", `{"key":"a"}`, 400, "invalid_body"},
		{"GET", "/kv/get", "", 400, "invalid_parameter"},
		{"GET", "/kv/set", "", 405, "method_not_allowed"},
		{"GET", "/kv/get?key=unknown", "", 503, CodeUnknown},
		{"GET", "/kv/get?key=unavailable", "", 503, `"unavailable"`},
		{"GET", "/kv/get?key=busy", "", 503, `"busy"`},
		{"GET", "/kv/get?key=broken", "", 500, `"internal"`},
	} {
		w := record(mux, tc.method, tc.target, tc.body)
		if w.Code != tc.status || !strings.Contains(w.Body.String(), tc.want) {
			t.Errorf("%s %s = %d %.100s, want %d %.100s", tc.method, tc.target, w.Code, w.Body, tc.status, tc.want)
		}
	}
}

// connWriter is a ResponseWriter that writes its body to a connection and supports deadlines.
type connWriter struct {
	net.Conn
	header http.Header
}

func (w connWriter) Header() http.Header { return w.header }
func (w connWriter) WriteHeader(int)     {}

func TestMux_StalledDownloadsReleaseTheirSlots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mux := newTestMux()
		for range transferSlots {
			conn, _ := net.Pipe() // the client never reads
			go mux.ServeHTTP(connWriter{conn, http.Header{}}, httptest.NewRequest("GET", "/kv/get?key=large", nil))
		}
		synctest.Wait()
		start := time.Now()
		if w := record(mux, "GET", "/kv/get?key=small", ""); w.Code != 200 || time.Since(start) != 0 {
			t.Errorf("small read: status %d after %v, want 200 immediately", w.Code, time.Since(start))
		}
		if w := record(mux, "GET", "/kv/get?key=large", ""); w.Code != 200 || time.Since(start) != chunkTimeout {
			t.Errorf("large read: status %d after %v, want 200 after %v", w.Code, time.Since(start), chunkTimeout)
		}
	})
}

func TestMux_LimitsLargeUploads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mux := newTestMux()
		for range transferSlots {
			rest, client := io.Pipe()
			defer func() { _ = client.Close() }()
			body := io.MultiReader(strings.NewReader(largeValue), rest)
			go mux.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/kv/set", body))
		}
		synctest.Wait()
		if w := record(mux, "POST", "/kv/set", `{"key":"a","value":"v"}`); w.Code != 200 {
			t.Errorf("small write: status %d, want 200", w.Code)
		}
		if w := record(mux, "POST", "/kv/set", `{"key":"a","value":"`+largeValue+`"}`); w.Code != 503 {
			t.Errorf("large write: status %d, want 503", w.Code)
		}
	})
}
