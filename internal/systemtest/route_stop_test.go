package systemtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

func endPoll(w http.ResponseWriter, r *http.Request) {
	<-r.Context().Done()
	w.WriteHeader(http.StatusNoContent)
}

// stoppedRequest is a request that is in flight when its entry node stops.
type stoppedRequest struct {
	handler http.HandlerFunc
	upgrade bool
	upload  string
	status  int // 0 for a broken response
	body    string
}

var stoppedRequests = map[string]stoppedRequest{
	"poll":        {handler: endPoll, status: 204},
	"unread body": {handler: endPoll, upload: strings.Repeat("x", 100_000), status: 204},
	"bodies": {upload: "cursor", status: 200, body: "cursor", handler: func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		<-r.Context().Done()
		w.Header().Set("Content-Length", fmt.Sprint(len(body)))
		_, _ = w.Write(body)
	}},
	"no response": {status: 502, handler: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }},
	"events": {status: 200, body: "data: bye\n\n", handler: func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		fmt.Fprint(w, "data: bye\n\n")
	}},
	"upgrade": {upgrade: true, status: 101, body: "\x81\x03bye\x88\x02\x03\xe9",
		handler: func(w http.ResponseWriter, r *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			<-r.Context().Done()
			fmt.Fprint(conn, "\x81\x03bye")
		}},
	"part": {handler: func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "the first half")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}},
	"part of a hung handler": {handler: func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "the first half")
		w.(http.Flusher).Flush()
		time.Sleep(10 * time.Second)
	}},
}

// stopEntry sends the request to node-0 for a key of the given owner, and returns how long node-0 then takes to stop.
func (s stoppedRequest) stopEntry(t *testing.T, server string, owner int) time.Duration {
	causes := make(chan error, 1)
	routes := make(map[string]http.Handler)
	c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		route := workload.Route(ck, "test", queryKey, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.handler(w, r)
			causes <- context.Cause(r.Context())
		}), clusterkit.WithGracePeriod(time.Second))
		routes[ck.GetMyNodeID()] = route
		ck.Mount(route)
	}, withoutStorage)
	addr, stop := programAddr, c.Node(0).Stop
	own := &http.Server{Addr: addr, Handler: routes[nodeID(0)]}
	switch server {
	case "Mount":
		addr = "10.0.0.1:8080"
	case "Serve":
		listener, err := c.Network(0).Listen(addr)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = c.Node(0).Serve(own, listener) }()
	case "Run":
		p := startProgram(c.Node(0), own)
		stop = func() error {
			p.signal()
			return <-p.result
		}
	}
	r, _ := http.NewRequest("POST", "http://"+addr+"/poll?key="+c.keyOn(owner), strings.NewReader(s.upload))
	if s.upgrade {
		r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
	}
	pending := make(chan reply, 1)
	go func() { pending <- readReply(clientOn(c.Network(2)).Transport.RoundTrip(r)) }()
	time.Sleep(time.Second)

	started := time.Now()
	if err := stop(); err != nil {
		t.Error(err)
	}
	took := time.Since(started)
	wantReply(t, <-pending, s.status, s.body)
	if cause := <-causes; !errors.Is(cause, clusterkit.ErrNotPrimary) {
		t.Errorf("the context on node-%d ended with %v, want ErrNotPrimary", owner, cause)
	}
	return took
}

func TestRoute_StopEndsAForwardedRequestLikeALocalOne(t *testing.T) {
	for name, request := range stoppedRequests {
		for _, server := range []string{"Mount", "Run", "Serve"} {
			t.Run(name+", "+server, func(t *testing.T) {
				var local, forwarded time.Duration
				bubble.Test(t, func(t *testing.T) { local = request.stopEntry(t, server, 0) })
				bubble.Test(t, func(t *testing.T) { forwarded = request.stopEntry(t, server, 1) })
				if forwarded > local+300*time.Millisecond {
					t.Errorf("the stop took %v, but %v with a local request", forwarded, local)
				}
			})
		}
	}
}

// So many polls use both HTTP/1.1 and HTTP/2 between the nodes.
func TestRoute_StopEndsOnlyThePollsThatTheNodeForwards(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, func(ck *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/poll":
				endPoll(w, r)
			case "/hung":
				time.Sleep(5 * time.Second)
			default:
				workFor(ck, w, r)
			}
		}, clusterkit.WithGracePeriod(time.Second))
		if err := c.Node(0).Admin().PauseRebalancing(t.Context(), time.Hour, ""); err != nil {
			t.Fatal(err)
		}
		query := "?key=" + c.keyOn(1)
		var polls []<-chan reply
		for range 500 {
			polls = append(polls, c.sendAsync(0, "GET /poll"+query, ""))
			time.Sleep(time.Millisecond)
		}
		hung := c.sendAsync(0, "GET /hung"+query, "")
		brief := c.sendAsync(0, "GET /work"+query+"&for=1s", "")
		other := c.sendAsync(2, "GET /work"+query+"&for=6s", "")
		time.Sleep(100 * time.Millisecond)
		if err := shutDownWithin(c.Node(0), 3*time.Second); err != nil {
			t.Error(err)
		}
		for _, poll := range polls {
			wantReply(t, <-poll, 204, "")
		}
		wantReply(t, <-hung, 502, "may have run")
		wantReply(t, <-brief, 200, "node-1")
		wantReply(t, <-other, 200, "node-1")
	})
}

// The first declaration attaches package workload to the node, and may come after the stop has begun. The route must
// still take part in the remaining steps, or its requests would wait for a lease that the node has given up.
func TestRoute_FirstDeclaredDuringAStopOnlyForwards(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		declare := func(ck *clusterkit.ClusterKit) http.Handler {
			serve := func(w http.ResponseWriter, r *http.Request) { writeNodeID(ck, w, r) }
			return workload.Route(ck, "late", queryKey, http.HandlerFunc(serve))
		}
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			if ck.GetMyNodeID() != nodeID(0) {
				declare(ck)
			}
		}, func(_ int, o *clusterkit.Options) { o.Withdraw = 4 * time.Second })
		node, target := c.Node(0), "/late?key="+c.keyOn(1)
		stopped := make(chan error, 1)
		go func() { stopped <- node.Shutdown(t.Context()) }()
		time.Sleep(time.Second) // The node is now withdrawing.

		route := declare(node)
		send := func() reply {
			recorder, start := httptest.NewRecorder(), time.Now()
			route.ServeHTTP(recorder, httptest.NewRequest("GET", target, nil))
			if waited := time.Since(start); waited > time.Second {
				t.Errorf("a request has waited for %v", waited)
			}
			return readReply(recorder.Result(), nil)
		}
		wantReply(t, send(), 200, "node-1")
		for deadline := time.Now().Add(time.Minute); len(stopped) == 0 && time.Now().Before(deadline); {
			if got := send(); got.body != "node-1" {
				wantReply(t, got, 503, "stopping")
			}
			time.Sleep(time.Millisecond)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}
