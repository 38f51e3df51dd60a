package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica"
)

type expectFunc func(node int, request, idempotencyKey string, status int, want string)

// newCluster returns three nodes, each with the version that it finds when it starts, and a function to check requests.
func newCluster(t *testing.T, version *int) (*clustertest.Cluster[http.Handler], expectFunc) {
	cluster := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) http.Handler {
		return newHandler(ck, *version)
	})
	return cluster, func(node int, request, idempotencyKey string, status int, want string) {
		t.Helper()
		method, target, _ := strings.Cut(request, " ")
		r := httptest.NewRequestWithContext(t.Context(), method, target, nil)
		r.Header.Set("Idempotency-Key", idempotencyKey)
		w := httptest.NewRecorder()
		cluster.App(node).ServeHTTP(w, r)
		if w.Code != status || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s on node %d: got %d %s, want %d with %s", request, node, w.Code, w.Body, status, want)
		}
	}
}

func TestService_RollsOutRollsBackAndUpgrades(t *testing.T) {
	version, balance := 1, 0
	cluster, expect := newCluster(t, &version)
	deploy := func(next int, nodes ...int) {
		version = next
		for _, node := range nodes {
			if err := cluster.Stop(node); err != nil {
				t.Fatal(err)
			}
			cluster.Restart(node)
			cluster.WaitHealthy()
			balance++
			expect(node, fmt.Sprintf("PUT /acme/entries/sale-%d?amount=1", balance), "", http.StatusOK, "")
			expect(node, "GET /acme", "", http.StatusOK, fmt.Sprintf(`"balance":%d,`, balance))
		}
	}
	upgrade := func() error {
		return replica.AdminOf(cluster.Node(0)).AlterTable(t.Context(), "ledger", replica.TableChange{Version: new(2)})
	}
	const addFee = "PUT /acme/entries/fee?amount=-1&parent=sale-1"

	deploy(2, 0, 1, 2)
	expect(0, addFee, "", http.StatusNotImplemented, "machine upgrade")
	deploy(1, 0, 1, 2)
	deploy(2, 0, 1)
	if err := upgrade(); !errors.Is(err, clusterkit.ErrConflict) {
		t.Fatalf("an upgrade with an old node returned %v, want ErrConflict", err)
	}
	deploy(2, 2)
	if err := upgrade(); err != nil {
		t.Fatal(err)
	}
	expect(1, addFee, "", http.StatusOK, `"balance":8`)
	expect(2, "DELETE /acme/entries/sale-1", "", http.StatusConflict, `{"outcome":"missing-parent","balance":8}`)

	cluster.Restart(0, 1, 2)
	cluster.WaitHealthy()
	expect(0, "GET /acme", "", http.StatusOK, `"parent":"sale-1"`)
	if report, err := replica.Verify(t.Context(), cluster.Node(0), nil); err != nil || len(report.Findings) > 0 {
		t.Errorf("Verify returned %+v and %v, want no findings", report.Findings, err)
	}
}

func TestService_RespondsAlikeOnEveryNode(t *testing.T) {
	cluster, expect := newCluster(t, new(ledger.LatestVersion))
	expect(0, "GET /acme", "", http.StatusOK, `{"balance":0,"entries":[]}`)
	expect(0, "PUT /acme/entries/sale?amount=100", "first", http.StatusOK, `{"outcome":"accepted","balance":100}`)
	expect(1, "PUT /acme/entries/sale?amount=100", "", http.StatusConflict, `"duplicate-entry"`)
	expect(1, "PUT /acme/entries/sale?amount=200", "first", http.StatusUnprocessableEntity, "")
	expect(2, "PUT /acme/entries/rent?amount=-130", "second", http.StatusConflict,
		`{"outcome":"overdraft","balance":100}`)
	expect(2, "PUT /acme/entries/gift?amount=50", "", http.StatusOK, `"balance":150`)
	expect(0, "DELETE /acme/entries/rent", "", http.StatusNotFound, `"unknown-entry"`)
	expect(0, "PUT /acme/entries/rent?amount=1.5", "", http.StatusBadRequest, "invalid amount")
	expect(0, "PUT /acme/entries/%ff?amount=1", "", http.StatusBadRequest, "invalid entry ID")
	expect(0, "PUT /acme/entries/rent?amount=1", strings.Repeat("long", 100), http.StatusBadRequest, "")
	for _, tenant := range []string{"%7Bacme%7Dsales", "%7Bbank%7Dsales", "a%00b", "%ff"} {
		expect(0, "PUT /"+tenant+"/entries/sale?amount=7", "", http.StatusOK, `"balance":7`)
		expect(1, "GET /"+tenant, "", http.StatusOK, `"balance":7`)
	}

	// A repetition gets the first result, even a rejection, and even after the primary has failed.
	for node := range 3 {
		cluster.Kill(node)
		cluster.WaitHealthy()
		other := (node + 1) % 3
		expect(other, "PUT /acme/entries/sale?amount=100", "first", http.StatusOK, `"accepted","balance":100`)
		expect(other, "PUT /acme/entries/rent?amount=-130", "second", http.StatusConflict, `"overdraft","balance":100`)
		cluster.Restart(node)
		cluster.WaitHealthy()
	}
	expect(1, "DELETE /acme/entries/sale", "", http.StatusOK, `{"outcome":"accepted","balance":50}`)
	for node := range 3 {
		expect(node, "GET /acme", "", http.StatusOK, `{"balance":50,"entries":[{"id":"gift","amount":50,"time":`)
	}
}
