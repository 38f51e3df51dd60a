package main

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// TestQueue: jobs are given out in their order, each to one worker, and again when that has
// not done it in time. Then its word counts no more.
func TestQueue(t *testing.T) {
	t.Parallel()
	var on [2]*replica.Table[[]job]
	declare := func(i int) func(*clusterkit.ClusterKit) {
		return func(ck *clusterkit.ClusterKit) { on[i] = replica.New[[]job](ck, "queues", replica.Options{}) }
	}
	first := nodetest.Start(t, clusterkit.Options{}, declare(0))
	nodetest.Start(t, clusterkit.Options{NodeID: "node-2", JoinAddr: first.Snapshot().Nodes[0].IP}, declare(1))
	ask := func(node int, method, path string, status int) (try, work string) {
		t.Helper()
		w := httptest.NewRecorder()
		routes(on[node]).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, nil))
		if w.Code != status && status != 0 {
			t.Errorf("%s %s: %d %s, want %d", method, path, w.Code, w.Body, status)
		}
		try, work, _ = strings.Cut(w.Body.String(), " ")
		return try, work
	}
	ask(0, "POST", "/mail?work=a", 200)
	ask(1, "POST", "/mail?work=b", 200)
	ask(1, "POST", "/mail?work="+strings.Repeat("c", 1001), 507)
	slow, a := ask(0, "POST", "/mail/take?hold=100ms", 200)
	quick, b := ask(1, "POST", "/mail/take?hold=1h", 200)
	if a != "a" || b != "b" {
		t.Errorf("the jobs are %q and %q, want a and b", a, b)
	}
	ask(1, "POST", "/mail/take?hold=soon", 400)
	ask(1, "DELETE", "/mail/"+quick, 200)
	ask(1, "DELETE", "/mail/"+quick, 409)
	next, again := "", ""
	for end := time.Now().Add(time.Minute); again == "" && time.Now().Before(end); {
		next, again = ask(1, "POST", "/mail/take?hold=1h", 0)
	}
	if again != "a" {
		t.Fatalf("what the slow worker had is given out as %q", again)
	}
	ask(0, "DELETE", "/mail/"+slow, 409)
	ask(0, "POST", "/mail/take?hold=1h", 204)
	ask(0, "DELETE", "/mail/"+next, 200)
}
