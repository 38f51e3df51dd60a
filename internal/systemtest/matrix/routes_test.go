package matrix

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	// handlerWork is how long a handler works before its nested call, so that events find requests in flight.
	handlerWork = 50 * time.Millisecond
	// responseTime is how long it then takes to respond. That outlasts the detection of a failure.
	responseTime = time.Second
	// requestLimit is when a request must have ended. The route and the nested one each wait 5 s for an owner, and a
	// connection to a silent node closes after 4 s.
	requestLimit = 15 * time.Second
	firstHalf    = "the first half, "
)

// routesApp is the feature "routes". It has no data, so its partitions must never wait for a disk. Its handler begins a
// response, calls another route with the same key, and then completes the response.
type routesApp struct {
	t     *testing.T
	outer http.Handler
}

// handlerRuns counts the runs of the handler. It has an *atomic.Int32 for each request in flight, by its ID.
var (
	handlerRuns   sync.Map
	lastRequestID atomic.Int64
)

func declareRoutes(p process) app {
	keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	if p.release == largerRelease {
		workload.Route(p.node, "extra", keyOf, echo)
	}
	inner := workload.Route(p.node, "inner", keyOf, echo)
	outer := workload.Route(p.node, "outer", keyOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if runs, ok := handlerRuns.Load(r.URL.Query().Get("id")); ok {
			runs.(*atomic.Int32).Add(1)
		}
		p.holders.track(r.Context(), p.node)
		body, _ := io.ReadAll(r.Body)
		if !wakeup.Sleep(r.Context(), handlerWork) {
			return
		}
		nested, isComplete := post(r.Context(), inner, r.URL.String(), string(body))
		if !isComplete || nested.Code != http.StatusOK {
			http.Error(w, nested.Body.String(), http.StatusFailedDependency)
			return
		}
		fmt.Fprint(w, firstHalf)
		w.(http.Flusher).Flush()
		if wakeup.Sleep(r.Context(), responseTime) { // Like many handlers, it gives up silently.
			fmt.Fprint(w, nested.Body)
		}
	}), clusterkit.WithStreamGracePeriod(2*responseTime))
	return routesApp{t: p.t, outer: outer}
}

// post calls a handler like a server. ok is false if the handler has aborted the response.
func post(ctx context.Context, h http.Handler, url, body string) (response *httptest.ResponseRecorder, ok bool) {
	response = httptest.NewRecorder()
	defer func() {
		if fault := recover(); fault != nil && fault != http.ErrAbortHandler {
			panic(fault)
		}
	}()
	h.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body)))
	return response, true
}

// call sends one request, without a retry. Its client never gives up, not even if its node stops.
func (a routesApp) call(_ context.Context, key string) error {
	id, runs := fmt.Sprint(lastRequestID.Add(1)), new(atomic.Int32)
	handlerRuns.Store(id, runs)
	defer handlerRuns.Delete(id)
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	response, isComplete := post(ctx, a.outer, "/?key="+key+"&id="+id, key)

	looksSuccessful := isComplete && response.Code == http.StatusOK
	switch {
	case ctx.Err() != nil:
		a.t.Errorf("the request for %s has not ended after %v", key, requestLimit)
	case runs.Load() > 1 || (runs.Load() > 0 && response.Code == http.StatusServiceUnavailable):
		a.t.Errorf("the handler ran %d times for %s, and the status is %d", runs.Load(), key, response.Code)
	case looksSuccessful && response.Body.String() != firstHalf+key:
		a.t.Errorf("the partial response %q looks complete", response.Body)
	}
	if !looksSuccessful {
		return fmt.Errorf("status %d: %s", response.Code, response.Body)
	}
	return nil
}

// beginResponses returns while each node has half a response from each partition. The burst before an action cannot
// do that: its handlers are still at work, and a request without a status fails in another way.
func (w *world) beginResponses() {
	if w.feature.hasLongRequests {
		w.load.probe()
		time.Sleep(2 * handlerWork)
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
