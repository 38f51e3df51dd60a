package bearer

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestDo asks nodes that want a token and such that do not, at addresses of this
// machine and of others, all of which lead to the same server.
func TestDo(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		url   string
		wants bool
		clear bool
		told  string // what the node has seen
		err   error
	}{
		{"http://127.0.0.1:1/", true, false, "- secret", nil},
		{"http://[::1]:1/", true, false, "- secret", nil},
		{"http://localhost:1/", true, false, "- secret", nil},
		{"http://127.0.0.1:1/", false, false, "-", nil},
		{"http://10.0.0.1:1/", true, false, "-", ErrClear},
		{"http://localhost.example.com:1/", true, false, "-", ErrClear},
		{"http://10.0.0.1:1/", true, true, "- secret", nil},
		{"http://10.0.0.1:1/", false, true, "-", nil},
	} {
		var told []string
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if b, err := io.ReadAll(r.Body); err != nil || string(b) != "what" {
				t.Errorf("%s: the body is %q, %v", tc.url, b, err)
			}
			_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
			if token == "" {
				token = "-"
			}
			if told = append(told, token); token == "-" && tc.wants {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}))
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", s.Listener.Addr().String())
			}}}
		req, err := http.NewRequest(http.MethodPost, tc.url, strings.NewReader("what"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := Do(client, req, "secret", tc.clear)
		if err == nil {
			_ = resp.Body.Close()
		}
		if got := strings.Join(told, " "); got != tc.told || !errors.Is(err, tc.err) {
			t.Errorf("%+v: told %q, %v", tc, got, err)
		}
		s.Close()
	}
}

// TestTLSIsPrivate, whoever is asked.
func TestTLSIsPrivate(t *testing.T) {
	t.Parallel()
	req, err := http.NewRequest(http.MethodGet, "https://10.0.0.1:1/", nil)
	if err != nil || !private(req.URL) {
		t.Errorf("%v", err)
	}
}
