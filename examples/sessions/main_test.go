package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
)

func TestSessions_VisibleOnEveryNodeUntilLogoutOrExpiry(t *testing.T) {
	t.Parallel()
	cluster := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) http.Handler {
		return routes(declareSessions(ck))
	})
	var session *http.Cookie
	request := func(node int, method, path, want string, status int) {
		t.Helper()
		r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
		if session != nil {
			r.AddCookie(session)
		}
		w := httptest.NewRecorder()
		cluster.App(node).ServeHTTP(w, r)
		if w.Code != status || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s %s: %d %q, want %d %q", method, path, w.Code, w.Body, status, want)
		}
		if cookies := w.Result().Cookies(); len(cookies) > 0 {
			session = cookies[0]
		}
	}
	request(0, "GET", "/", "log in", http.StatusUnauthorized)
	request(0, "POST", "/login?user=ann", "", http.StatusOK)
	request(0, "GET", "/", "ann, this is visit 1", http.StatusOK)
	request(1, "GET", "/", "ann, this is visit 2", http.StatusOK)
	request(1, "POST", "/logout", "", http.StatusOK)
	request(0, "GET", "/", "log in", http.StatusUnauthorized)

	request(0, "POST", "/login?user=bob", "", http.StatusOK)
	cluster.Kill(0)
	for range 2 { // each visit restarts the TTL
		cluster.AdvanceTime(sessionTTL * 2 / 3)
		request(1, "GET", "/", "Hello bob", http.StatusOK)
	}
	cluster.AdvanceTime(sessionTTL)
	request(2, "GET", "/", "log in", http.StatusUnauthorized)
}
