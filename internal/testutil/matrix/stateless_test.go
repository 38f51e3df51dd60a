package matrix

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// statelessApp is a program without data. It declares only a route, so its partitions must never wait for a disk.
type statelessApp struct{ route http.Handler }

func declareStateless(p process) app {
	keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
	respond := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	if p.release == largerRelease {
		p.node.Route("extra", keyOf, respond)
	}
	return statelessApp{route: p.node.Route("calls", keyOf, respond)}
}

// call sends a request through the route, and retries until the owner of the key has responded.
func (a statelessApp) call(ctx context.Context, key string) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptLimit)
		response := httptest.NewRecorder()
		a.route.ServeHTTP(response, httptest.NewRequestWithContext(attempt, http.MethodGet, "/?key="+key, nil))
		cancel()
		if response.Code == http.StatusNoContent {
			return nil
		}
		if !wakeup.Sleep(ctx, retryPause) {
			return fmt.Errorf("status %d: %s", response.Code, response.Body)
		}
	}
}

// expectNoLoss checks that the cluster has not reported a loss of data that the program never had.
func expectNoLoss(w *world) {
	for _, p := range w.topology().Partitions {
		if p.Losses > 0 {
			w.fatalf("%s has recorded %d losses", p.ID, p.Losses)
		}
	}
}
