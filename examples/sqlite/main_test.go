package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/clustertest"
)

func TestService_RespondsAlikeOnEveryNode(t *testing.T) {
	cluster := clustertest.NewCluster(t, 3, newHandler)
	expect := func(node int, request, idempotencyKey string, status int, want string) {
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
	expect(0, "GET /acme", "", http.StatusOK, `{"balance":0,"entries":[]}`)
	expect(0, "PUT /acme/entries/sale?amount=100", "first", http.StatusOK, `{"outcome":"accepted","balance":100}`)
	expect(1, "PUT /acme/entries/sale?amount=100", "", http.StatusConflict, `"duplicate-entry"`)
	expect(1, "PUT /acme/entries/sale?amount=200", "first", http.StatusUnprocessableEntity, "")
	expect(2, "PUT /acme/entries/rent?amount=-130", "second", http.StatusConflict, `{"outcome":"overdraft","balance":100}`)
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
