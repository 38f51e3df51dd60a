package endpoints_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// newMixedCluster starts a web pod without tables, which is the only voter and thus the leader, and a node with tables.
func newMixedCluster(t *testing.T) (web, worker *clusterkit.ClusterKit) {
	t.Helper()
	c := clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) any {
		if node.GetMyNodeID() == "node-0" {
			return nil
		}
		return declareCarts(node)
	}, withRoles, func(i int, o *clusterkit.Options) {
		o.ForwardOnly, o.NonVoter = i == 0, i != 0
		o.Config = &clusterkit.Config{PartitionCount: 2, ReplicationFactor: 1}
	})
	return c.Node(0), c.Node(1)
}

func TestWithoutTables_ReservesEveryEndpointAndNamesAnotherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		web, worker := newMixedCluster(t)
		requests := listRequests(t, worker.Handler())
		if got := listRequests(t, web.Handler()); !slices.Equal(got, requests) {
			t.Fatalf("attach.WithoutTables differs from Register:\n%q\n%q", got, requests)
		}
		advice := "node-0 has no tables: ask a node that has them, such as node-1 at " +
			web.Snapshot().Node("node-1").IP
		needsTables := regexp.MustCompile(` /(tables.*|verify|backup)$`)
		for _, request := range requests {
			if !needsTables.MatchString(request) && !strings.Contains(request, "/backup/") {
				continue
			}
			for _, caller := range callers {
				got, want := send(web.Handler(), caller, request, "{}"), send(worker.Handler(), caller, request, "{}")
				// The rules for a single table have nothing to protect here.
				isRefused := want.Code == http.StatusUnauthorized ||
					(want.Code == http.StatusForbidden && !strings.Contains(request, "{table}"))
				if isRefused && got.Code != want.Code {
					t.Errorf("%s as %s: got %d, want %d", request, caller, got.Code, want.Code)
				}
			}
			w := send(web.Handler(), "operator", request, "{}")
			saysSo := w.Code == http.StatusNotFound &&
				strings.Contains(w.Body.String(), `"no_tables","message":"`+advice)
			if saysSo != needsTables.MatchString(request) {
				t.Errorf("%s: got %d %s", request, w.Code, w.Body)
			}
		}
		for node, want := range map[*clusterkit.ClusterKit]string{web: `"no_tables":"` + advice, worker: `"carts"`} {
			if w := send(node.Handler(), "anonymous", "GET /status", ""); !strings.Contains(w.Body.String(), want) {
				t.Errorf("got the status %s, want %s", w.Body, want)
			}
		}
	})
}

func TestWithoutTables_LeaderCommitsTheOperationsOfOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		web, worker := newMixedCluster(t)
		leader := send(worker.Handler(), "operator", "GET /consensus/leader", "").Body.String()
		if !strings.Contains(leader, `"leader_id":"node-0"`) {
			t.Fatalf("got %s, want the web pod as the leader", leader)
		}
		w := send(worker.Handler(), "admin", "POST /tables/carts/alter", `{"ttl":"1m"}`)
		carts, err := replica.AdminOf(worker).DescribeTable(t.Context(), "carts")
		if w.Code != http.StatusOK || err != nil || carts.TTLSeconds != 60 {
			t.Errorf("got %d %s, and then %+v, %v", w.Code, w.Body, carts, err)
		}
		// ErrNotFound would tell the caller that the table is gone.
		err = replica.AdminOf(web).DropTable(t.Context(), "carts")
		if !errors.Is(err, replica.ErrInvalid) || errors.Is(err, clusterkit.ErrNotFound) {
			t.Errorf("a drop through the web pod returned %v, want only ErrInvalid", err)
		}
	})
}

// The catalog is in Raft, so it keeps the table of a canary that was rolled back.
func TestWithoutTables_AdviceRemovesALeftoverTable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		plain := func(*clusterkit.ClusterKit) any { return nil }
		build := plain
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) any { return build(node) }, withRoles)
		deployCanary := func(next func(*clusterkit.ClusterKit) any) {
			build = next
			if err := errors.Join(c.Stop(2), c.Start(2)); err != nil {
				t.Fatal(err)
			}
		}
		drop := func() *httptest.ResponseRecorder {
			return send(c.Node(2).Handler(), "admin", "POST /tables/carts/drop", "{}")
		}
		deployCanary(func(node *clusterkit.ClusterKit) any { return declareCarts(node) })
		deployCanary(plain)
		if w := drop(); !strings.Contains(w.Body.String(), "replica.Configure") {
			t.Errorf("got %d %s, want the advice to call replica.Configure", w.Code, w.Body)
		}
		deployCanary(func(node *clusterkit.ClusterKit) any { return replica.Configure(node, replica.NodeOptions{}) })
		if w := drop(); w.Code != http.StatusOK {
			t.Errorf("got %d %s after following the advice", w.Code, w.Body)
		}
	})
}
