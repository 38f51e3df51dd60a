package http

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// newKeysHandler returns a handler whose tables respond with a description of the request.
func newKeysHandler(access Access) *Handler {
	f := newFakeNode()
	f.keys = func(w http.ResponseWriter, r *http.Request, table string) {
		body, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprintf(w, "served %s %s %d %d", r.Method, table, len(r.URL.Query().Get("key")), len(body))
	}
	return New(Config{Names: allowedTestHosts, Node: f, Started: time.Now(), Access: access})
}

func TestKeys_RequireAuthorizationEvenIfReadsAreOpen(t *testing.T) {
	t.Parallel()
	for _, access := range []Access{{}, {Authorize: BearerTokens("secret")}} {
		h := newKeysHandler(access)
		for _, method := range []string{"GET", "HEAD", "PUT", "DELETE", "POST"} {
			for _, target := range []string{"/tables/t/keys", "/tables/t/keys?key=k", "/tables/a%2Fb/keys?prefix=k"} {
				for _, headers := range [][]string{nil, {"Authorization", "Bearer wrong"}} {
					if w := do(h, method, target, "", headers...); w.Code < 400 {
						t.Errorf("%s %s with %q: got %d %s, want a refusal", method, target, headers, w.Code, w.Body)
					}
				}
			}
		}
	}
}

func TestKeys_PassNamesKeysAndBodiesUnchanged(t *testing.T) {
	t.Parallel()
	h := newKeysHandler(Access{Authorize: BearerTokens("secret")})
	longest := "/tables/" + strings.Repeat("%3F", 128) + "/keys?key=" + strings.Repeat("%FF", maxKeyBytes)
	for _, tc := range []struct{ method, target, body, want string }{
		{"GET", "/tables/carts/keys?key=a/../b", "", "served GET carts 6 0"},
		{"DELETE", "/tables/a%2F%2Fb/keys", "", "served DELETE a//b 0 0"},
		{"GET", "/tables/%2E%2E/keys", "", "served GET .. 0 0"},
		{"GET", longest, "", "served GET " + strings.Repeat("?", 128) + " 4096 0"},
		{"PUT", "/tables/carts/keys?key=k", strings.Repeat("x", 1<<20), "served PUT carts 1 1048576"},
	} {
		if w := do(h, tc.method, tc.target, tc.body, "Authorization", "Bearer secret"); w.Body.String() != tc.want {
			t.Errorf("%s %.80s: got %d %s, want %s", tc.method, tc.target, w.Code, w.Body, tc.want)
		}
	}
	wantError(t, "unclean path", get(h, "/tables/../keys", "Authorization", "Bearer secret"), 404, codeNotFound)
}

func TestKeys_CloseEndsWatches(t *testing.T) {
	t.Parallel()
	h := newKeysHandler(Access{AllowAnyone: true})
	h.node.(*fakeNode).keys = func(_ http.ResponseWriter, r *http.Request, _ string) {
		h.Close()
		<-r.Context().Done()
	}
	get(h, "/tables/t/keys?watch=true")
	wantError(t, "watch after Close", get(h, "/tables/t/keys?watch=true"), 503, codeNotReady)
}

func TestDashboard_TrailingSlashRedirects(t *testing.T) {
	t.Parallel()
	h := New(Config{Names: allowedTestHosts, Node: newFakeNode(), Access: Access{ProtectReads: true}})
	if w := get(h, "/ui/"); w.Code != http.StatusFound || w.Header().Get("Location") != "../ui" {
		t.Errorf("got %d with Location %q, want a redirect to ../ui", w.Code, w.Header().Get("Location"))
	}
}

func TestCatalog_NeedsCredentialsEvenIfReadsAreOpen(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Policy: rolePolicy()})
	wantError(t, "describe", get(h, "/tables/carts"), http.StatusUnauthorized, codeUnauthorized)
	wantError(t, "alter without a grant", post(h, "/tables/carts/alter", `{"ttl":"1s"}`, "Authorization", "Bearer ops"),
		http.StatusForbidden, codeDenied)
}
