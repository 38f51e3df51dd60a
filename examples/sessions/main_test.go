package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// TestSessions: who has logged in at one node is known at the other, until he logs out.
func TestSessions(t *testing.T) {
	t.Parallel()
	var on []*replica.Table[session]
	declare := func(ck *clusterkit.ClusterKit) {
		on = append(on, replica.New[session](ck, "sessions", replica.Options{}))
	}
	first := nodetest.Start(t, clusterkit.Options{}, declare)
	nodetest.Start(t, clusterkit.Options{NodeID: "node-2", JoinAddr: first.Snapshot().Nodes[0].IP}, declare)
	var session *http.Cookie
	ask := func(node int, method, path, want string, status int) {
		t.Helper()
		r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
		if session != nil {
			r.AddCookie(session)
		}
		w := httptest.NewRecorder()
		routes(on[node]).ServeHTTP(w, r)
		if w.Code != status || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s %s: %d %q, want %d %q", method, path, w.Code, w.Body, status, want)
		}
		if cookies := w.Result().Cookies(); len(cookies) > 0 {
			session = cookies[0]
		}
	}
	ask(0, "GET", "/", "log in", http.StatusUnauthorized)
	ask(0, "POST", "/login?user=ann", "", http.StatusOK)
	ask(0, "GET", "/", "ann, this is visit 1", http.StatusOK)
	ask(1, "GET", "/", "ann, this is visit 2", http.StatusOK)
	ask(1, "POST", "/logout", "", http.StatusOK)
	ask(0, "GET", "/", "log in", http.StatusUnauthorized)
}
