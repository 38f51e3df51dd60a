package systemtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// ownerCluster is a cluster in virtual time, with helpers for the tests of routes and jobs.
type ownerCluster struct {
	*clustertest.Cluster[struct{}]
	t *testing.T
}

func newOwnerCluster(
	t *testing.T, nodes int, setup func(*clusterkit.ClusterKit), options ...clustertest.Option,
) ownerCluster {
	return ownerCluster{t: t, Cluster: clustertest.NewCluster(t, nodes, func(ck *clusterkit.ClusterKit) struct{} {
		setup(ck)
		return struct{}{}
	}, options...)}
}

const formHeader = "Content-Type: application/x-www-form-urlencoded"

func nodeID(i int) string { return fmt.Sprintf("node-%d", i) }

func queryKey(r *http.Request) string { return r.URL.Query().Get("key") }

// newRouteCluster returns three nodes that route all requests to the handler, by the query parameter "key".
func newRouteCluster(
	t *testing.T, handler func(*clusterkit.ClusterKit, http.ResponseWriter, *http.Request),
	options ...clusterkit.WorkloadOption,
) ownerCluster {
	return newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		serve := func(w http.ResponseWriter, r *http.Request) { handler(ck, w, r) }
		ck.Mount(workload.Route(ck, "test", queryKey, http.HandlerFunc(serve), options...))
	}, withoutStorage)
}

func writeNodeID(ck *clusterkit.ClusterKit, w http.ResponseWriter, _ *http.Request) {
	fmt.Fprint(w, ck.GetMyNodeID())
}

func (c ownerCluster) partitionOf(key string) *clusterkit.Partition {
	c.t.Helper()
	p, err := c.Node(0).GetPartition(key)
	if err != nil {
		c.t.Fatal(err)
	}
	return p
}

// keyOn returns a key whose primary is node i.
func (c ownerCluster) keyOn(i int) string {
	c.t.Helper()
	for n := range 1000 {
		if key := fmt.Sprint("key", n); c.partitionOf(key).Primary == nodeID(i) {
			return key
		}
	}
	c.t.Fatalf("%s is the primary of no key", nodeID(i))
	return ""
}

// move starts to move the primary role of a key to node i, and keeps the planner from moving other keys.
func (c ownerCluster) move(key string, i int) {
	c.t.Helper()
	admin := c.Node(0).Admin()
	if err := admin.PauseRebalancing(c.t.Context(), time.Hour, ""); err != nil {
		c.t.Fatal(err)
	}
	if err := admin.MovePartition(c.t.Context(), c.partitionOf(key).ID, "", nodeID(i)); err != nil {
		c.t.Fatal(err)
	}
}

// clientOn returns a new HTTP client on a simulated host.
func clientOn(network clusterkit.Network) *http.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.DialContext(ctx, addr) }
	transport := &http.Transport{DialContext: dial, IdleConnTimeout: time.Second}
	return &http.Client{Timeout: 5 * time.Minute, Transport: transport}
}

// open sends a request such as "GET /path" to node i, from the same host. Headers have the form "Name: value".
func (c ownerCluster) open(i int, request string, body io.Reader, headers ...string) (*http.Response, error) {
	method, target, _ := strings.Cut(request, " ")
	r, err := http.NewRequest(method, fmt.Sprintf("http://10.0.0.%d:8080%s", i+1, target), body)
	if err != nil {
		return nil, err
	}
	r.Host = "service"
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	return clientOn(c.Network(i)).Do(r)
}

// reply is a complete response. After an error, the status is 0 and the body has the error's text.
type reply struct {
	status int
	header http.Header
	body   string
}

func readReply(response *http.Response, err error) reply {
	if err != nil {
		return reply{body: err.Error()}
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return reply{body: err.Error()}
	}
	return reply{status: response.StatusCode, header: response.Header, body: string(body)}
}

// send is like open, and reads the response.
func (c ownerCluster) send(i int, request, body string, headers ...string) reply {
	return readReply(c.open(i, request, strings.NewReader(body), headers...))
}

// sendAsync calls send in another goroutine.
func (c ownerCluster) sendAsync(i int, request, body string) <-chan reply {
	result := make(chan reply, 1)
	go func() { result <- c.send(i, request, body) }()
	return result
}

// wantReply checks the status, and that the body contains the text.
func wantReply(t *testing.T, got reply, status int, text string) {
	t.Helper()
	if got.status != status || !strings.Contains(got.body, text) {
		t.Errorf("got status %d and %.500q, want %d and %.500q", got.status, got.body, status, text)
	}
}

func TestRoute_HandlerSeesTheSameRequestFromEveryNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			describe := func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				w.Header().Set("Remote", r.RemoteAddr)
				fmt.Fprintln(w, ck.GetMyNodeID(), r.Method, r.Host, r.URL, r.RequestURI, r.PathValue("rest"),
					r.Header.Get("X-Forwarded-For"), string(body))
			}
			room := func(r *http.Request) string { return r.PathValue("room") }
			mux := http.NewServeMux()
			mux.Handle("/rooms/{room}/{rest...}",
				http.StripPrefix("/rooms/", workload.Route(ck, "rooms", room, http.HandlerFunc(describe))))
			ck.Mount(mux)
		})
		target := c.keyOn(1) + "/a%2Fb/c?x=1&y=%20"
		for i := range c.Len() {
			// The envelope of a client must have no effect.
			got := c.send(i, "PUT /rooms/"+target, "text", "X-Forwarded-For: 192.0.2.1",
				"Clusterkit-Route: route=rooms&version=1&key="+c.keyOn(2))
			wantReply(t, got, 200, fmt.Sprintf("node-1 PUT service %s /rooms/%[1]s a/b/c 192.0.2.1 text", target))
			if remote := got.header.Get("Remote"); !strings.HasPrefix(remote, fmt.Sprintf("10.0.0.%d:", i+1)) {
				t.Errorf("through node %d, RemoteAddr is %q", i, remote)
			}
		}
		wantReply(t, c.send(0, "GET /metrics", ""), 200, `route_requests_total{outcome="forwarded",route="rooms"} 1`)
		wantReply(t, c.send(1, "GET /metrics", ""), 200, `route_requests_total{outcome="local",route="rooms"} 3`)
	})
}

func TestRoute_FindsKeys(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				fmt.Fprint(w, ck.GetMyNodeID(), " ", r.FormValue("text"))
			})
			mux := http.NewServeMux()
			mux.Handle("/whole", workload.Route(ck, "whole", queryKey, echo))
			mux.Handle("/tags", workload.Route(ck, "tags", queryKey, echo, workload.WithHashTags()))
			mux.Handle("/form", workload.Route(ck, "form",
				func(r *http.Request) string { return r.FormValue("key") }, echo))
			ck.Mount(mux)
		})
		for i := range 9 {
			key := fmt.Sprintf("cart/{%s}/%d", c.keyOn(1), i)
			wantReply(t, c.send(i%3, "GET /tags?key="+key, ""), 200, "node-1")
			wantReply(t, c.send(i%3, "GET /whole?key="+key, ""), 200, c.partitionOf(key).Primary)
			wantReply(t, c.send(i%3, "POST /form", "text=hello&key="+c.keyOn(2), formHeader), 200, "node-2 hello")
		}
		wantReply(t, c.send(0, "GET /whole", ""), 400, "no valid key")
		wantReply(t, c.send(0, "GET /whole?key="+strings.Repeat("k", 4097), ""), 400, "no valid key")

		formOf := func(prefix string, size int) string { return prefix + strings.Repeat("x", size-len(prefix)) }
		wantReply(t, c.send(0, "POST /form", formOf("key=a&fill=", 1<<20), formHeader), 200, "")
		wantReply(t, c.send(0, "POST /form", formOf("fill=", 1<<20), formHeader), 400, "no valid key")
		wantReply(t, c.send(0, "POST /form", formOf("key=a&fill=", 1<<20+1), formHeader), 413, "in a header")
		wantReply(t, c.send(0, "POST /whole", formOf("fill=", 2<<20), formHeader), 400, "no valid key")
	})
}

func TestRoute_KeepsTheRoleOfTheClient(t *testing.T) {
	const token = "reader-token-0123456789abcdef0123456789"
	withRole := func(i int, o *clusterkit.Options) {
		o.Security.AuthToken = "operator-token-0123456789abcdef01234567"
		if i < 2 {
			grants := []clusterkit.Grant{{Table: "notes"}}
			o.Security.Roles = []clusterkit.ClientRole{{Name: "reader", Tokens: []string{token}, Grants: grants}}
		}
	}
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			check := func(w http.ResponseWriter, r *http.Request) {
				if err := clusterkit.CheckAccess(r.Context(), "notes", queryKey(r), r.Method != "GET"); err != nil {
					http.Error(w, err.Error(), http.StatusForbidden)
				}
			}
			ck.Mount(ck.Authenticate(workload.Route(ck, "notes", queryKey, http.HandlerFunc(check))))
		}, withRole)
		const bearer = "Authorization: Bearer " + token
		wantReply(t, c.send(0, "GET /notes?key="+c.keyOn(1), ""), 401, "")
		wantReply(t, c.send(0, "GET /notes?key="+c.keyOn(1), "", bearer), 200, "")
		wantReply(t, c.send(0, "PUT /notes?key="+c.keyOn(1), "", bearer), 403, "may not write")
		wantReply(t, c.send(0, "GET /notes?key="+c.keyOn(2), "", bearer), 403, "does not define the role")
	})
}

func TestRoute_StreamsInBothDirections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newServedCluster(t, func(w http.ResponseWriter, r *http.Request) {
			controller := http.NewResponseController(w)
			for err := controller.EnableFullDuplex(); err == nil; {
				_ = controller.Flush()
				_, err = io.CopyN(w, r.Body, 1)
			}
		})
		body, upload := io.Pipe()
		defer upload.Close()
		response, err := c.newClient(0, 2)(t.Context(), "/echo", body)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		for _, sent := range []byte("abc") {
			time.Sleep(12 * time.Second) // The route has no timeout of its own.
			_, writeErr := upload.Write([]byte{sent})
			var received [1]byte
			_, readErr := io.ReadFull(response.Body, received[:])
			if err := errors.Join(writeErr, readErr); err != nil || received[0] != sent {
				t.Fatalf("sent %q, received %q: %v", sent, received, err)
			}
		}
	})
}

func TestRoute_UploadOutlastsTheTimeoutsOfTheAPI(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(w, r.Body)
		})
		body, upload := io.Pipe()
		time.AfterFunc(time.Minute, func() {
			fmt.Fprint(upload, "late")
			_ = upload.Close()
		})
		wantReply(t, readReply(c.open(0, "POST /echo?key="+c.keyOn(1), body)), 200, "late")
	})
}

func TestRoute_NeverRepeatsASentRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, _ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/abort" {
				calls.Add(1)
				panic(http.ErrAbortHandler)
			}
		})
		query := "?key=" + c.keyOn(1)
		for _, method := range []string{"GET", "POST"} {
			wantReply(t, c.send(0, "GET /connect"+query, ""), 200, "") // The next request reuses this connection.
			got := c.send(0, method+" /abort"+query, "", "Idempotency-Key: 1", "X-Idempotency-Key: 1")
			wantReply(t, got, 502, "may have run")
			if n := calls.Swap(0); n != 1 {
				t.Errorf("the handler of a %s request ran %d times", method, n)
			}
		}
	})
}

func TestRoute_CanBeDeclaredAfterStart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		declare := func(ck *clusterkit.ClusterKit) http.Handler {
			serve := func(w http.ResponseWriter, r *http.Request) { writeNodeID(ck, w, r) }
			return workload.Route(ck, "late", queryKey, http.HandlerFunc(serve))
		}
		// Without a pause, the primary roles would follow the route to the first node that declares it.
		if err := c.Node(0).Admin().PauseRebalancing(t.Context(), time.Hour, ""); err != nil {
			t.Fatal(err)
		}
		c.Node(0).Mount(declare(c.Node(0)))
		target := "/late?key=" + c.keyOn(1)
		wantReply(t, c.send(0, "GET "+target, ""), 503, "does not declare this route")
		unmounted := declare(c.Node(1))
		wantReply(t, c.send(0, "GET "+target, ""), 200, "node-1")

		c.Kill(1)
		recorder := httptest.NewRecorder()
		unmounted.ServeHTTP(recorder, httptest.NewRequest("GET", target, nil))
		wantReply(t, readReply(recorder.Result(), nil), 503, "stopping")
	})
}

func TestDeclarations_PanicOnMisuse(t *testing.T) {
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: "127.0.0.1:8080"})
	if err != nil {
		t.Fatal(err)
	}
	handler := http.NotFoundHandler()
	job := func(context.Context, clusterkit.FencingToken) error { return nil }
	ck.Mount(workload.Route(ck, "taken", queryKey, handler))
	workload.Singleton(ck, "taken", job)
	misuses := map[error][]func(){
		clusterkit.ErrConflict: {
			func() { ck.Mount(handler) },
			func() { workload.Route(ck, "taken", queryKey, handler) },
			func() { workload.Singleton(ck, "taken", job) },
		},
		clusterkit.ErrInvalid: {
			func() { ck.Mount(nil) },
			func() { workload.Route(ck, "", queryKey, handler) },
			func() { workload.Route(ck, "new", nil, handler) },
			func() { workload.Singleton(ck, "two words", job) },
			func() { workload.Singleton(ck, "new", nil) },
			func() { workload.RunOnPrimary(ck, "new", nil) },
			func() {
				for i := range 255 {
					workload.Singleton(ck, fmt.Sprint(i), job)
				}
			},
		},
	}
	for want, calls := range misuses {
		for i, call := range calls {
			if got := panicOf(call); !errors.Is(got, want) {
				t.Errorf("call %d panicked with %v, want %v", i, got, want)
			}
		}
	}
}

func panicOf(f func()) (err error) {
	defer func() { err, _ = recover().(error) }()
	f()
	return nil
}
