package systemtest

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// Nodes 1 and 2 keep their leases, so the topology never shows the fault.
func TestRoute_CutLinkEndsEveryRequest(t *testing.T) {
	for name, cuts := range map[string][][2]int{"both ways": {{1, 2}, {2, 1}}, "out": {{1, 2}}, "back": {{2, 1}}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { testCutLink(t, cuts) })
		})
	}
}

func testCutLink(t *testing.T, cuts [][2]int) {
	var running atomic.Int64
	serve := func(w http.ResponseWriter, r *http.Request) {
		running.Add(1)
		defer running.Add(-1)
		switch r.URL.Path {
		case "/silent":
			<-r.Context().Done()
		case "/socket":
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: test\r\n\r\n")
			_, _ = io.Copy(io.Discard, conn)
		}
	}
	var routes sync.Map
	c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		route := workload.Route(ck, "test", queryKey, http.HandlerFunc(serve))
		routes.Store(ck.GetMyNodeID(), route)
		ck.Mount(route)
	})
	query := "?key=" + c.keyOn(2)
	sendHTTP2 := func(path string) reply {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path+query, nil)
		r.ProtoMajor, r.ProtoMinor = 2, 0
		route, _ := routes.Load(nodeID(1))
		w := httptest.NewRecorder()
		route.(http.Handler).ServeHTTP(w, r)
		return reply{status: w.Code, body: w.Body.String()}
	}

	var inFlight sync.WaitGroup
	inFlight.Go(func() { wantReply(t, c.send(1, "GET /silent"+query, ""), 502, "may have run") })
	inFlight.Go(func() { wantReply(t, sendHTTP2("/silent"), 502, "may have run") })
	inFlight.Go(func() { c.send(1, "GET /socket"+query, "", "Connection: Upgrade", "Upgrade: test") })
	time.Sleep(time.Minute)
	wantReply(t, c.send(1, "GET /quick"+query, ""), 200, "") // It leaves an idle connection.
	if running.Load() != 3 {
		t.Errorf("%d of 3 silent requests have lasted for a minute", running.Load())
	}

	for _, cut := range cuts {
		c.Cut(cut[0], cut[1])
	}
	started := time.Now()
	inFlight.Go(func() { wantReply(t, c.send(1, "GET /quick"+query, ""), 502, "may have run") })
	inFlight.Wait()
	if took := time.Since(started); took > 3500*time.Millisecond {
		t.Errorf("the requests in flight ended after %v, want 3 s", took)
	}
	wantReply(t, c.send(1, "GET /quick"+query, ""), 503, "unreachable")
	wantReply(t, sendHTTP2("/quick"), 503, "unreachable")
	if running.Load() != 0 {
		t.Errorf("%d handlers still run for callers that have given up", running.Load())
	}

	c.Heal()
	wantReply(t, c.send(1, "GET /quick"+query, ""), 200, "")
	wantReply(t, sendHTTP2("/quick"), 200, "")
}
