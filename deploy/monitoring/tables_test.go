package monitoring

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// loadKeys is the number of keys that startLoad writes. It is small enough for an exact count.
const loadKeys = 48

// startLoad keeps writing the table of examples/tableserver through one node, until the test ends.
func startLoad(t *testing.T, ctx context.Context, n *cluster.Node) {
	ctx, cancel := context.WithCancel(ctx)
	var writers sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		writers.Wait()
	})
	const writerCount = 4
	for writer := range writerCount {
		writers.Go(func() {
			for i := writer; ctx.Err() == nil; i += writerCount {
				body := map[string]string{"key": strconv.Itoa(i % loadKeys), "value": "value"}
				_ = n.Do(ctx, http.MethodPost, cluster.KV, "/kv/set", body, nil) // The test causes failures.
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
}

// checkTables waits until Prometheus has the right size of the table, and a result for every query of
// the dashboard about tables.
func (prom *promServer) checkTables() {
	prom.t.Helper()
	prom.awaitQuery(`sum(clusterkit_table_keys{table="kv"}) == ` + strconv.Itoa(loadKeys))
	for _, expr := range prom.dashboardQueries() {
		isAboutTables := strings.Contains(expr, "clusterkit_table_") || strings.Contains(expr, "clusterkit_replica_")
		if !isAboutTables || strings.Contains(expr, "_reconcile_") { // The example has no Reconcile function.
			expr = "(" + expr + ") or vector(0)" // It must be valid, but may be empty in this cluster.
		}
		prom.awaitQuery(expr)
	}
}

// dashboardQueries returns the queries of the Grafana dashboard, with values for its variables.
func (prom *promServer) dashboardQueries() (queries []string) {
	prom.t.Helper()
	text, err := os.ReadFile("dashboard.json")
	if err != nil {
		prom.t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		prom.t.Fatal(err)
	}
	variables := strings.NewReplacer("$job", "clusterkit", "$table", ".*", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	return queries
}
