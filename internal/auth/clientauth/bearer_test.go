package clientauth

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
)

// The client dials the same test server for every URL, so the URL only selects the policy.
func TestBearerToken_SentOnlyWhenRequiredAndSafe(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		url            string
		requiresToken  bool
		allowPlaintext bool
		wantTokens     string // the token in each request that the server receives; "-" means none
		wantErr        error
	}{
		{"http://127.0.0.1:1/", true, false, "- secret", nil},
		{"http://[::1]:1/", true, false, "- secret", nil},
		{"http://localhost:1/", true, false, "- secret", nil},
		{"http://127.0.0.1:1/", false, false, "-", nil},
		{"http://10.0.0.1:1/", true, false, "-", ErrPlaintext},
		{"http://localhost.example.com:1/", true, false, "-", ErrPlaintext},
		{"http://10.0.0.1:1/", true, true, "- secret", nil},
		{"http://10.0.0.1:1/", false, true, "-", nil},
	} {
		var tokens []string
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if b, err := io.ReadAll(r.Body); err != nil || string(b) != "payload" {
				t.Errorf("%s: body = %q, %v; want payload", tc.url, b, err)
			}
			_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
			if token == "" {
				token = "-"
			}
			tokens = append(tokens, token)
			if token == "-" && tc.requiresToken {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}))
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", s.Listener.Addr().String())
			}}}
		req, err := http.NewRequest(http.MethodPost, tc.url, strings.NewReader("payload"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := DoWithToken(client, req, "secret", tc.allowPlaintext)
		if err == nil {
			_ = resp.Body.Close()
		}
		if got := strings.Join(tokens, " "); got != tc.wantTokens || !errors.Is(err, tc.wantErr) {
			t.Errorf("%+v: got tokens %q and error %v", tc, got, err)
		}
		s.Close()
	}
}

func TestBearerToken_IsNotSentThroughARemoteProxy(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer server.Close()
	for proxy, want := range map[string]error{"127.0.0.1:1": nil, "proxy.example:1": ErrPlaintext} {
		client := &http.Client{Transport: &http.Transport{
			DisableKeepAlives: true,
			Proxy:             http.ProxyURL(&url.URL{Scheme: "http", Host: proxy}),
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", server.Listener.Addr().String())
			},
		}}
		req, err := http.NewRequest(http.MethodGet, "http://localhost:1/", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := DoWithToken(client, req, "secret", false)
		if err == nil {
			_ = resp.Body.Close()
		}
		if !errors.Is(err, want) {
			t.Errorf("through %s: got %v, want %v", proxy, err, want)
		}
	}
}

func TestIsConfidential_AcceptsRemoteHTTPS(t *testing.T) {
	t.Parallel()
	req, err := http.NewRequest(http.MethodGet, "https://10.0.0.1:1/", nil)
	if err != nil {
		t.Fatal(err)
	}
	if !IsConfidential(http.DefaultClient, req) {
		t.Errorf("IsConfidential(%s) = false, want true", req.URL)
	}
}

// A node dies during a long poll, and another server has its address by the time that the client notices.
func TestDoWithToken_DoesNotRepeatTheTokenOnAnotherConnection(t *testing.T) {
	t.Parallel()
	var tokensSent atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		tokensSent.Add(1)
		if len(r.TransferEncoding) > 0 {
			t.Error("the GET request has a body")
		}
		panic(http.ErrAbortHandler)
	}))
	defer server.Close()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	if response, err := DoWithToken(server.Client(), request, "token", false); err == nil {
		_ = response.Body.Close()
	}
	if got := tokensSent.Load(); got != 1 {
		t.Errorf("the token was sent %d times, want once", got)
	}
}
