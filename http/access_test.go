package http

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
)

const testToken = "0123456789abcdef-token"

// newHandlerWithAccess returns a handler with the given operator and access rules.
func newHandlerWithAccess(o Operator, a Access) *Handler {
	f := newFakeNode()
	f.Operator = o
	return New(Config{Names: allowedTestHosts, Node: f, Started: time.Now(), Access: a})
}

// listEndpoints returns the handler's GET and POST paths, with path parameters filled in. It adds two
// GET paths that h.routes.Load().paths omits, and one path that does not exist.
func listEndpoints(h *Handler) (gets, posts []string) {
	for _, p := range h.routes.Load().paths {
		p = strings.NewReplacer("/nodes/{id}", "/nodes/node-1", "/partitions/{id}",
			"/partitions/partition-0").Replace(p)
		if path, ok := strings.CutPrefix(p, "POST "); ok {
			posts = append(posts, path)
		} else {
			gets = append(gets, p)
		}
	}
	return append(gets, "/", "/ui/app.js", "/nowhere"), posts
}

// TestAccess_OnlyPostChangesState checks that no other method reaches the Operator, on any endpoint.
func TestAccess_OnlyPostChangesState(t *testing.T) {
	t.Parallel()
	o := &recordingOperator{}
	h := newHandlerWithAccess(o, Access{AllowAnyone: true})
	gets, posts := listEndpoints(h)
	if len(gets) < 20 || len(posts) < 16 {
		t.Fatalf("got %d GET and %d POST endpoints, want at least 20 and 16", len(gets), len(posts))
	}
	for _, path := range append(gets, posts...) {
		for _, method := range []string{
			"GET", "HEAD", "OPTIONS", "PUT", "DELETE", "PATCH", "TRACE", "post", "INVENTED",
		} {
			before := h.node.Topology()
			ctx, cancel := context.WithCancel(t.Context())
			cancel() // otherwise /events would block
			r := httptest.NewRequestWithContext(ctx, method, path,
				strings.NewReader(`{"to":"node-2","node":"node-2","weight":3,"ttl":"1s"}`))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set("X-Http-Method-Override", "POST")
			h.ServeHTTP(httptest.NewRecorder(), r)
			if o.lastCall != "" || h.node.Topology() != before {
				t.Fatalf("%s %s changed state: operator call %q", method, path, o.lastCall)
			}
		}
	}
}

// TestAccess_OperationsRequireToken sends every POST with a missing, wrong or malformed token.
func TestAccess_OperationsRequireToken(t *testing.T) {
	t.Parallel()
	o := &recordingOperator{}
	h := newHandlerWithAccess(o, Access{Authorize: BearerTokens(testToken)})
	_, posts := listEndpoints(h)
	for _, path := range posts {
		for _, header := range []string{
			"", "Bearer", "Bearer ", "Bearer wrong", "Bearer " + testToken[1:], "Bearer " + testToken + "x",
			"Basic " + testToken,
			testToken, "Bearer " + testToken + ", Bearer " + testToken,
		} {
			// The request comes from loopback, which must not grant access.
			w := post(h, path+"?key=k", `{}`, "Authorization", header)
			wantError(t, "POST "+path+" "+header, w, http.StatusUnauthorized, codeUnauthorized)
			if w.Header().Get("WWW-Authenticate") != `Bearer realm="clusterkit"` ||
				!strings.Contains(w.Body.String(), "token") {
				t.Errorf("POST %s: got headers %v and body %s, want a Bearer challenge", path, w.Header(), w.Body)
			}
		}
		if o.lastCall != "" {
			t.Fatalf("POST %s reached the operator: %q", path, o.lastCall)
		}
	}
	for _, scheme := range []string{"Bearer ", "bearer ", "Bearer  "} {
		w := post(h, "/rebalance", "", "Authorization", scheme+testToken)
		if w.Code != http.StatusOK || o.lastCall != "rebalance" {
			t.Errorf("scheme %q: got %d %s, want 200", scheme, w.Code, w.Body)
		}
		o.lastCall = ""
	}
	if w := get(h, "/cluster"); w.Code != http.StatusOK {
		t.Errorf("read without a token: got %d, want 200", w.Code)
	}
	w := post(h, "/rebalance", "", "Authorization", "Bearer "+testToken, "Sec-Fetch-Site", "cross-site")
	if w.Code != http.StatusForbidden || o.lastCall != "" {
		t.Errorf("cross-site request with the token: got %d, want 403", w.Code)
	}
}

func TestBearerTokens_SupportsRotation(t *testing.T) {
	t.Parallel()
	authorize := BearerTokens("", "old", "new")
	for header, admitted := range map[string]bool{
		"Bearer old": true, "Bearer new": true, "Bearer ": false, "Bearer older": false,
	} {
		r := httptest.NewRequest("POST", "/", nil)
		r.Header.Set("Authorization", header)
		if err := authorize(r); (err == nil) != admitted {
			t.Errorf("%q: got error %v, want admitted = %t", header, err, admitted)
		}
	}
	r := httptest.NewRequest("POST", "/", nil)
	r.Header["Authorization"] = []string{"Bearer old", "Bearer x"}
	if authorize(r) == nil {
		t.Error("a request with two Authorization headers was admitted")
	}
	if BearerTokens("")(r) == nil || BearerTokens()(r) == nil {
		t.Error("an empty token list admitted a request")
	}
}

// TestAccess_ReadsOptionRequiresToken checks that only probes, /join-info and static files stay public.
func TestAccess_ReadsOptionRequiresToken(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Authorize: BearerTokens(testToken), ProtectReads: true})
	h.Close() // so that /events returns immediately
	public := map[string]bool{
		"/join-info": true, "/health": true, "/ready": true, "/openapi.yaml": true, "/ui": true, "/ui/app.js": true,
		"/identity": true,
	}
	gets, _ := listEndpoints(h)
	for _, path := range gets {
		if path == "/nowhere" {
			continue
		}
		for _, method := range []string{"GET", "HEAD"} {
			w := do(h, method, path, "")
			if (w.Code == http.StatusUnauthorized) == public[path] {
				t.Errorf("%s %s without a token: got %d, want public = %t", method, path, w.Code, public[path])
			}
			w = do(h, method, path, "", "Authorization", "Bearer "+testToken)
			if w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden {
				t.Errorf("%s %s with the token: got %d, want access", method, path, w.Code)
			}
		}
	}
}

// TestAccess_OnlyOwnerOperatesByDefault checks that, without AuthToken, operations require the token
// from the node's DataDir. The remote address and the Host header grant nothing.
func TestAccess_OnlyOwnerOperatesByDefault(t *testing.T) {
	t.Parallel()
	ownerOnly := Access{OwnerToken: func() string { return testToken }}
	for _, tc := range []struct {
		access       Access
		remote, host string
		header       []string
		admitted     bool
	}{
		{ownerOnly, "127.0.0.1:50000", "127.0.0.1:8080", nil, false},
		{ownerOnly, "[::1]:50000", "localhost", nil, false},
		{ownerOnly, "@", "localhost", nil, false},
		{ownerOnly, "10.0.0.7:50000", "localhost:8080", []string{"Authorization", "Bearer x"}, false},
		{ownerOnly, "127.0.0.1:50000", "localhost:8080", []string{"Authorization", "Bearer " + testToken}, true},
		{ownerOnly, "10.0.0.7:50000", "10.0.0.5:8080", []string{"Authorization", "Bearer " + testToken}, true},
		{Access{}, "127.0.0.1:50000", "localhost", []string{"Authorization", "Bearer "}, false},
		{Access{OwnerToken: func() string { return "" }}, "127.0.0.1:50000", "localhost", []string{"Authorization",
			"Bearer "}, false},
		{Access{AllowAnyone: true}, "10.0.0.7:50000", "10.0.0.5:8080", nil, true},
	} {
		o := &recordingOperator{}
		r := httptest.NewRequest("POST", "/rebalance", nil)
		r.RemoteAddr, r.Host = tc.remote, tc.host
		for i := 0; i < len(tc.header); i += 2 {
			r.Header.Set(tc.header[i], tc.header[i+1])
		}
		w := httptest.NewRecorder()
		newHandlerWithAccess(o, tc.access).ServeHTTP(w, r)
		if got := w.Code == http.StatusOK; got != tc.admitted || (o.lastCall != "") != tc.admitted {
			t.Errorf("from %q to %q with %v: got %d %s, want admitted = %t",
				tc.remote, tc.host, tc.header, w.Code, w.Body, tc.admitted)
		}
		if !tc.admitted {
			wantError(t, tc.remote, w, http.StatusForbidden, codeForbidden)
			if !strings.Contains(w.Body.String(), "AuthToken") ||
				!strings.Contains(w.Body.String(), localauth.TokenFile) {
				t.Errorf("got %s, want advice that names AuthToken and the token file", w.Body)
			}
		}
	}
}

// TestAccess_RejectsUnknownHost checks the protection against DNS rebinding, for reads and operations.
// Health probes may use any host name.
func TestAccess_RejectsUnknownHost(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{AllowAnyone: true})
	for path, public := range map[string]bool{
		"/cluster": false, "/metrics": false, "/": false, "/health": true, "/ready": true,
	} {
		w := get(h, "http://rebound.example:8080"+path)
		if public && w.Code != http.StatusOK {
			t.Errorf("%s: got %d %s, want 200", path, w.Code, w.Body)
		} else if !public {
			wantError(t, path, w, http.StatusMisdirectedRequest, codeMisdirected)
		}
	}
	w := do(h, "POST", "http://rebound.example/rebalance", "")
	wantError(t, "an operation", w, http.StatusMisdirectedRequest, codeMisdirected)
}

func TestAccess_AuthorizeResultSetsStatus(t *testing.T) {
	t.Parallel()
	var result error
	calls := 0
	authorize := func(*http.Request) error {
		calls++
		return result
	}
	h := newHandlerWithAccess(&recordingOperator{}, Access{AllowAnyone: true, Authorize: authorize})
	for _, tc := range []struct {
		err    error
		status int
	}{{nil, 200}, {errors.New("unknown user"), 401}, {fmt.Errorf("read-only user: %w", access.ErrDenied), 403}} {
		result = tc.err
		w := post(h, "/rebalance", "")
		if w.Code != tc.status || (tc.err != nil && !strings.Contains(w.Body.String(), tc.err.Error())) {
			t.Errorf("Authorize returned %v: got %d %s, want %d with the error text", tc.err, w.Code, w.Body, tc.status)
		}
	}
	get(h, "/cluster")
	if calls != 3 {
		t.Errorf("got %d calls of Authorize, want 3: a read needs no permission", calls)
	}
	panics := newHandlerWithAccess(&recordingOperator{}, Access{
		Authorize: func(*http.Request) error { panic("a bug") },
	})
	if w := post(panics, "/rebalance", ""); w.Code != http.StatusInternalServerError {
		t.Errorf("panic in Authorize: got %d, want 500", w.Code)
	}
}

func TestMetrics_ReportAccessRules(t *testing.T) {
	t.Parallel()
	admit := func(*http.Request) error { return nil }
	for _, tc := range []struct {
		access        Access
		read, operate string
	}{
		{Access{}, "anyone", "owner"}, {Access{AllowAnyone: true}, "anyone", "anyone"},
		{Access{Authorize: admit, AllowAnyone: true}, "anyone", "token"},
		{Access{Authorize: admit, ProtectReads: true}, "token", "token"},
	} {
		text := get(newHandlerWithAccess(nil, tc.access), "/metrics", "Authorization", "x").Body.String()
		for action, allowed := range map[string]string{"read": tc.read, "operate": tc.operate} {
			want := fmt.Sprintf(`clusterkit_http_access{may=%q,who=%q} 1`, action, allowed)
			if !strings.Contains(text, want) {
				t.Errorf("%+v: metrics do not contain %s", tc.access, want)
			}
		}
	}
}

// Neither the API nor http.DefaultServeMux reveals the internals of the process.
func TestProfiles_AreNotServed(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := New(Config{Names: allowedTestHosts, Node: f, Started: time.Now(), Access: Access{AllowAnyone: true}})
	for _, path := range []string{
		"/debug/pprof/", "/debug/pprof", "/debug/pprof/heap", "/debug/pprof/profile", "/debug/vars",
	} {
		if w := get(h, path); w.Code != http.StatusNotFound {
			t.Errorf("GET %s: got %d, want 404", path, w.Code)
		}
		w := httptest.NewRecorder()
		http.DefaultServeMux.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		// The Prometheus client imports expvar, which registers /debug/vars.
		if w.Code != http.StatusNotFound && path != "/debug/vars" {
			t.Errorf("GET %s on DefaultServeMux: got %d, want 404", path, w.Code)
		}
	}
}

// TestJoinInfo_RequiresNodeCertificate checks that the bearer token is neither sufficient nor
// necessary.
func TestJoinInfo_RequiresNodeCertificate(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.callerIsNotNode = true
	h := New(Config{
		Node: f, Started: time.Now(), Access: Access{Authorize: BearerTokens(testToken), ProtectReads: true},
	})
	w := do(h, "GET", "/join-info", "", "Authorization", "Bearer "+testToken)
	if w.Code != http.StatusForbidden || strings.Contains(w.Body.String(), "gossip_addrs") {
		t.Errorf("client with the token: got %d %s, want 403", w.Code, w.Body)
	}
	f.callerIsNotNode = false
	w = do(h, "GET", "/join-info", "")
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "gossip_addrs") {
		t.Errorf("node: got %d %s, want 200 with gossip_addrs", w.Code, w.Body)
	}
}
