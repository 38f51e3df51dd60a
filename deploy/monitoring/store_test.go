package monitoring

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

func TestDashboard_NamesTheMetricsOfAStore(t *testing.T) {
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:8080",
	})
	must(t, err)
	_, err = store.New(node, struct{ store.Backend }{}, store.Options{}) // The node never starts, so nothing calls it.
	must(t, err)
	metrics := httptest.NewRecorder()
	node.Handler().ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "http://localhost/metrics", nil))
	dashboard, err := os.ReadFile("dashboard.json")
	must(t, err)

	namesIn := func(text string) []string {
		names := regexp.MustCompile(`clusterkit_store_\w+`).FindAllString(text, -1)
		slices.Sort(names)
		return slices.Compact(names)
	}
	if got, want := namesIn(string(dashboard)), namesIn(metrics.Body.String()); !slices.Equal(got, want) {
		t.Errorf("dashboard.json has %q, and the node exports %q", got, want)
	}
}
