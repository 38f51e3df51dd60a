package node

import (
	"bytes"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/config"
)

func TestInsecure_ReportedInLogAndMetrics(t *testing.T) {
	t.Parallel()
	for _, insecure := range []bool{true, false} {
		var output bytes.Buffer
		node, err := newNode(config.Options{
			NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Insecure: insecure,
			Logger: slog.New(slog.NewTextHandler(&output, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		node.Handler().ServeHTTP(w, httptest.NewRequest("GET", "http://localhost/metrics", nil))
		metrics := w.Body.String()
		if err := node.Stop(); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(output.String(), "level=WARN msg=\"Security.Insecure is set"); got != insecure {
			t.Errorf("Insecure %v: log = %q", insecure, output.String())
		}
		want := "clusterkit_insecure 0"
		if insecure {
			want = "clusterkit_insecure 1"
		}
		if !strings.Contains(metrics, want) {
			t.Errorf("Insecure %v: the metrics do not contain %q", insecure, want)
		}
	}
}
