package clusterkit_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
)

// An export takes as long as one ordinary request for each 100 rows. The route counts it only as 1, so the handler
// reports the rest. If such tenants keep one node busier than the others, the planner moves partitions away from it.
func ExampleClusterKit_ReportLoad() {
	ck, stop := newExampleNode()
	defer stop()
	tenantOf := func(r *http.Request) string { return r.URL.Query().Get("tenant") }
	export := ck.Route("exports", tenantOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rows, err := strconv.Atoi(r.URL.Query().Get("rows"))
		if err != nil {
			http.Error(w, "rows must be a number", http.StatusBadRequest)
			return
		}
		cost := float64(rows) / 100
		ck.ReportLoad(tenantOf(r), cost)
		fmt.Fprintf(w, "exported %d rows, at the cost of %v requests\n", rows, cost)
	}))
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	response := httptest.NewRecorder()
	export.ServeHTTP(response, httptest.NewRequest("GET", "/?tenant=acme&rows=5000", nil))
	fmt.Print(response.Body)
	// Output: exported 5000 rows, at the cost of 50 requests
}
