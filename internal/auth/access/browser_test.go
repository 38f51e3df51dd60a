package access_test

import (
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

func TestBrowserGuard_AllowsHost(t *testing.T) {
	t.Parallel()
	g := access.NewBrowserGuard(":8080", "Node-1.example.com:9001", "api.example.com", "", "10.0.0.1:80")
	for host, want := range map[string]bool{
		"127.0.0.1:8080": true, "10.9.8.7": true, "[::1]:8080": true, "[fe80::1%25eth0]:80": true, "": true,
		"localhost:8080": true, "LOCALHOST.": true, "node-1.example.com:8080": true, "API.example.com.": true,
		"node-2:8080": true, "rebound.example:8080": false, "localhost.example": false, "example.com": false,
		"127.0.0.1.example":    false,
		"1.node-1.example.com": false, "node-1.example.com.example": false, "api.example.com:x:y": false,
	} {
		if got := g.AllowsHost(host); got != want {
			t.Errorf("AllowsHost(%q) = %v, want %v", host, got, want)
		}
	}
}

func TestBrowserGuard_RejectsCrossOriginAndRebinding(t *testing.T) {
	t.Parallel()
	g := access.NewBrowserGuard()
	for _, c := range []struct {
		method, host, header, value string
		encrypted                   bool
		want                        error
	}{
		{method: "POST", host: "127.0.0.1:80"},
		{"POST", "127.0.0.1:80", "Sec-Fetch-Site", "same-origin", false, nil},
		{"POST", "127.0.0.1:80", "Sec-Fetch-Site", "cross-site", false, access.ErrCrossOrigin},
		{"POST", "127.0.0.1:80", "Origin", "https://page.example", false, access.ErrCrossOrigin},
		{"POST", "127.0.0.1:80", "Origin", "null", false, access.ErrCrossOrigin},
		{"POST", "127.0.0.1:80", "Origin", "http://127.0.0.1:80", false, nil},
		{"GET", "127.0.0.1:80", "Sec-Fetch-Site", "cross-site", false, nil},
		{"GET", "page.example:80", "", "", false, access.ErrUnknownHost},
		{"POST", "page.example:80", "Origin", "http://page.example:80", false, access.ErrUnknownHost},
		{"POST", "page.example:80", "Origin", "https://page.example:80", true, nil},
		{"POST", "page.example:80", "Origin", "https://other.example", true, access.ErrCrossOrigin},
	} {
		r := httptest.NewRequest(c.method, "/", nil)
		r.Host = c.host
		if c.header != "" {
			r.Header.Set(c.header, c.value)
		}
		if err := g.Check(r, c.encrypted); !errors.Is(err, c.want) || (err == nil) != (c.want == nil) {
			t.Errorf("%+v: got %v, want %v", c, err, c.want)
		}
	}
}

func TestCheckOrigin_AcceptsOnlyWhatBrowsersSend(t *testing.T) {
	t.Parallel()
	for origin, valid := range map[string]bool{
		"https://app.example.com": true, "http://localhost:5173": true, "http://[::1]:3000": true,
		"capacitor://localhost": true, "app.example.com": false, "https://app.example.com/": false, "": false,
		"https://App.example.com": false, "https://*.example.com": false, "*": false, "null": false,
		"https://app.example.com:443": false, "https://user@app.example.com": false,
	} {
		if err := access.CheckOrigin(origin); (err == nil) != valid {
			t.Errorf("CheckOrigin(%q) = %v, want valid = %v", origin, err, valid)
		}
	}
}
