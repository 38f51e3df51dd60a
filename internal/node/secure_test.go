package node

import (
	"bytes"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/config"
)

func TestInsecureIsSaidAtEveryStart(t *testing.T) {
	t.Parallel()
	for _, insecure := range []bool{true, false} {
		var said bytes.Buffer
		c, err := newNode(config.Options{
			NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Insecure: insecure,
			Logger: slog.New(slog.NewTextHandler(&said, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		c.Handler().ServeHTTP(w, httptest.NewRequest("GET", "http://localhost/metrics", nil))
		metrics := w.Body.String()
		if err := c.Stop(); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(said.String(), "level=WARN msg=\"Options.Insecure is set"); got != insecure {
			t.Errorf("Insecure %v: the log says %q", insecure, said.String())
		}
		if want := map[bool]string{true: "clusterkit_insecure 1",
			false: "clusterkit_insecure 0"}[insecure]; !strings.Contains(metrics, want) {
			t.Errorf("Insecure %v: the metrics do not say %q", insecure, want)
		}
	}
}
