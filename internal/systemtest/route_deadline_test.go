package systemtest

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// limiterTimeout is the time that a limiter gives its route before it fails open.
const limiterTimeout = 20 * time.Millisecond

// deadlineCaller is one way to give a request limiterTimeout.
type deadlineCaller struct {
	name    string
	version int
	header  map[string]string // nil if the context has the deadline
	// statuses has the HTTP status for each Grpc-Status, if the caller speaks gRPC.
	statuses map[string]int
}

var deadlineCallers = []deadlineCaller{
	{name: "HTTP/1.1", version: 1},
	{name: "Connect", version: 1, header: map[string]string{
		"Connect-Protocol-Version": "1", "Connect-Timeout-Ms": "20",
	}},
	{
		name: "gRPC", version: 2, header: map[string]string{"Content-Type": "application/grpc", "Grpc-Timeout": "20m"},
		statuses: map[string]int{"0": 200, "2": 502, "14": 503, "4": 504},
	},
}

// call returns the status of a request, and how long the route has taken.
func (d deadlineCaller) call(ctx context.Context, route http.Handler, target string) (int, time.Duration) {
	if d.header == nil {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, limiterTimeout)
		defer cancel()
	}
	r, w := httptest.NewRequestWithContext(ctx, "POST", target, nil), httptest.NewRecorder()
	r.ProtoMajor = d.version
	for name, value := range d.header {
		r.Header.Set(name, value)
	}
	began := time.Now()
	route.ServeHTTP(w, r)
	if d.statuses != nil {
		return d.statuses[w.Header().Get("Grpc-Status")], time.Since(began)
	}
	if w.Code == http.StatusInternalServerError { // Connect has this status for Unknown.
		return http.StatusBadGateway, time.Since(began)
	}
	return w.Code, time.Since(began)
}

// newDeadlineCluster returns three nodes, the route of node 1, and a query that selects a key of the given owner.
func newDeadlineCluster(t *testing.T, owner int, handler http.HandlerFunc) (ownerCluster, http.Handler, string) {
	routes := make(map[string]http.Handler)
	c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		routes[ck.GetMyNodeID()] = workload.Route(ck, "limit", queryKey, handler)
		ck.Mount(routes[ck.GetMyNodeID()])
	}, withoutStorage)
	return c, routes[nodeID(1)], "?key=" + c.keyOn(owner)
}

// Each caller keeps calling for as long as the cluster needs to get over the fault. Its requests thus meet an open
// connection, a dial, an election and a failover.
func TestRoute_ReturnsAtItsDeadline(t *testing.T) {
	tests := map[string]struct {
		owner int
		path  string
		fault func(c ownerCluster)
		want  []int // the statuses that must occur
	}{
		"owner's host lost":  {2, "/", func(c ownerCluster) { c.Partition(2) }, []int{504, 503, 200}},
		"leader's host lost": {0, "/", func(c ownerCluster) { c.Partition(0) }, []int{504, 503, 200}},
		"owner killed":       {2, "/", func(c ownerCluster) { c.Kill(2) }, []int{200}},
		"no quorum":          {2, "/", func(c ownerCluster) { c.Kill(0, 2) }, []int{503}},
		"slow link":          {2, "/", func(c ownerCluster) { c.Delay(2, 60*time.Millisecond) }, []int{504}},
		"slow handler":       {2, "/slow", func(ownerCluster) {}, []int{504}},
		"move holds requests back": {2, "/", func(c ownerCluster) {
			// The owner holds requests back between the ends of two slow ones.
			key := c.keyOn(2)
			c.move(key, 0)
			time.AfterFunc(time.Second, func() { c.send(1, "GET /slow?key="+key, "") })
		}, []int{503, 200}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var runs atomic.Int64
				c, route, query := newDeadlineCluster(t, test.owner, func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/slow" {
						time.Sleep(4 * time.Second)
					} else if r.URL.Path == "/" {
						runs.Add(1)
					}
					w.Header().Set("Grpc-Status", "0")
				})
				defer time.Sleep(4 * time.Second) // The slow handlers must end before the test.
				// The slow request delays a move, and the others open the connections.
				deadlineCallers[0].call(t.Context(), route, "/slow"+query)
				for _, caller := range deadlineCallers {
					caller.call(t.Context(), route, "/open"+query)
				}
				test.fault(c)
				seen := make(map[int]int64)
				for end := time.Now().Add(8 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
					for _, caller := range deadlineCallers {
						status, took := caller.call(t.Context(), route, test.path+query)
						if took > limiterTimeout || (status != 200 && took < limiterTimeout && status != 502) {
							t.Fatalf("%s: got status %d after %v, with %v", caller.name, status, took, limiterTimeout)
						}
						seen[status]++
					}
				}
				for _, status := range test.want {
					if seen[status] == 0 {
						t.Errorf("got the statuses %v, want %d among them", seen, status)
					}
				}
				if possible := seen[200] + seen[502] + seen[504]; runs.Load() > possible {
					t.Errorf("the handler has run %d times, but the statuses are %v", runs.Load(), seen)
				}
			})
		})
	}
}

// A handler that gives up at its deadline may respond with what it has. Its caller must then find the context expired,
// or middleware such as http.TimeoutHandler would take a truncated response for a complete one.
func TestRoute_HandlerRespondsToItsDeadlineInTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, route, _ := newDeadlineCluster(t, 2, func(w http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			w.WriteHeader(http.StatusPartialContent)
		})
		c.Delay(2, 10*time.Millisecond)
		for owner := range c.Len() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			began, w := time.Now(), httptest.NewRecorder()
			route.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/?key="+c.keyOn(owner), nil))
			took := time.Since(began)
			if w.Code != http.StatusPartialContent || took != time.Second || ctx.Err() == nil {
				t.Errorf("node %d: got status %d after %v, and the context has %v", owner, w.Code, took, ctx.Err())
			}
			cancel()
		}
	})
}

func TestRoute_StalledUploadDoesNotDelayTheDeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			route := workload.Route(ck, "upload", queryKey,
				http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
			ck.Mount(route)
		})
		for _, length := range []int64{10, 1 << 20, -1} {
			body, upload := io.Pipe()
			stall := time.AfterFunc(time.Minute, func() { _ = upload.Close() })
			r, _ := http.NewRequest("POST", "http://10.0.0.1:8080/upload?key="+c.keyOn(1), body)
			r.ContentLength = length
			r.Header.Set("Connect-Timeout-Ms", "100")
			go func() { _, _ = upload.Write([]byte("a")) }()
			began := time.Now()
			wantReply(t, readReply(clientOn(c.Network(0)).Do(r)), 504, "the deadline passed")
			if took := time.Since(began); took > 105*time.Millisecond {
				t.Errorf("length %d: the response took %v, want 100ms", length, took)
			}
			stall.Stop()
			_ = upload.Close()
		}
		time.Sleep(time.Second) // The servers' goroutines linger, and must end before the test.
	})
}
