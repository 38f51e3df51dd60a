package systemtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/workload"
)

func TestRoute_WorksBehindMiddleware(t *testing.T) {
	replaceBody := func(body string) http.HandlerFunc {
		return func(_ http.ResponseWriter, r *http.Request) { r.Body = io.NopCloser(strings.NewReader(body)) }
	}
	tests := map[string]struct {
		middleware http.HandlerFunc
		status     int
		body       string
	}{
		"/limit": {func(w http.ResponseWriter, r *http.Request) {
			r.Body = http.MaxBytesReader(w, r.Body, 3)
		}, 413, ""},
		"/form":    {func(_ http.ResponseWriter, r *http.Request) { _ = r.ParseForm() }, 200, "hello"},
		"/longer":  {replaceBody("text=hello-again"), 500, "ContentLength"},
		"/shorter": {replaceBody("text=h"), 500, "ContentLength"},
		"/unknown-length": {func(w http.ResponseWriter, r *http.Request) {
			replaceBody("text=hello-again")(w, r)
			r.ContentLength = -1
		}, 200, "hello-again"},
		"/multipart": {func(_ http.ResponseWriter, r *http.Request) {
			r.MultipartForm = new(multipart.Form)
		}, 500, "inside"},
		"/pattern": {func(_ http.ResponseWriter, r *http.Request) {
			r.Pattern = "/{id:[0-9]+}"
			r.SetPathValue("id", "7")
		}, 200, "hello7"},
	}
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			route := workload.Route(ck, "form", queryKey,
				http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("Cache-Control", "private")
					w.Header().Add("Set-Cookie", "b=2")
					fmt.Fprint(w, r.FormValue("text"), r.PathValue("id"))
				}))
			ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Cache-Control", "public")
				w.Header().Set("Content-Type", "application/json")
				w.Header().Add("Set-Cookie", "a=1")
				tests[r.URL.Path].middleware(w, r)
				route.ServeHTTP(w, r)
			}))
		})
		wantHeader := http.Header{
			"Cache-Control": {"private"}, "Content-Type": {"application/json"}, "Set-Cookie": {"a=1", "b=2"},
		}
		for path, test := range tests {
			got := c.send(0, "POST "+path+"?key="+c.keyOn(1), "text=hello", formHeader)
			wantReply(t, got, test.status, test.body)
			for name, want := range wantHeader {
				if got.status == 200 && !slices.Equal(got.header[name], want) {
					t.Errorf("%s: %s is %q, want %q", path, name, got.header[name], want)
				}
			}
		}
	})
}

func TestRoute_PassesOnlyThePathValuesOfThePattern(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			route := workload.Route(ck, "files", queryKey,
				http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					fmt.Fprintf(w, "%q %q %q", r.PathValue("tenant"), r.PathValue("*"), r.PathValue("other"))
				}))
			mux := http.NewServeMux()
			mux.HandleFunc("/{tenant}/", func(w http.ResponseWriter, r *http.Request) {
				r.Pattern = "/files/*"
				r.SetPathValue("*", "a/b")
				r.SetPathValue("other", "c")
				route.ServeHTTP(w, r)
			})
			ck.Mount(mux)
		})
		for node := range c.Len() {
			wantReply(t, c.send(node, "GET /alice/files/a/b?key="+c.keyOn(1), ""), 200, `"" "a/b" ""`)
		}
	})
}

// The middleware recovers from every panic, and its writer has no Unwrap method.
func TestRoute_NodeAbortsAResponseThatMiddlewareWouldComplete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			route := workload.Route(ck, "export", queryKey,
				http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					_, _ = w.Write(make([]byte, 100_000))
					panic(http.ErrAbortHandler)
				}))
			ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer func() { _ = recover() }()
				route.ServeHTTP(struct{ http.ResponseWriter }{w}, r)
			}))
		})
		for node := range c.Len() {
			wantReply(t, c.send(node, "GET /export?key="+c.keyOn(1), ""), 0, "unexpected EOF")
		}
	})
}

// The burst needs more than one connection, and its unread bodies fill the windows of their streams.
// The test runs in real time, because the HTTP/2 client holds a mutex while it waits for the network.
func TestRoute_HTTP2RequestsDoNotBlockEachOther(t *testing.T) {
	const burst = 130
	body := strings.Repeat("x", 150_000)
	// A busy machine must not cancel the requests by delaying a lease.
	longLease := func(_ int, o *clusterkit.Options) { o.Failover.MinLease = 1500 * time.Millisecond }
	var routes []http.Handler
	waiting := make(chan struct{}, burst)
	proceed := make(chan struct{})
	c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
		count := func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/wait" {
				waiting <- struct{}{}
				<-proceed
			}
			size, _ := io.Copy(io.Discard, r.Body)
			fmt.Fprint(w, r.Proto, " ", size)
		}
		routes = append(routes, workload.Route(ck, "count", queryKey, http.HandlerFunc(count)))
	}, longLease)
	key := c.keyOn(1)
	send := func(path string) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r := httptest.NewRequestWithContext(ctx, "POST", path+"?key="+key, strings.NewReader(body))
		r.ProtoMajor = 2
		recorder := httptest.NewRecorder()
		routes[0].ServeHTTP(recorder, r)
		wantReply(t, readReply(recorder.Result(), nil), 200, "HTTP/2.0 150000")
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	defer close(proceed)
	for range burst {
		requests.Go(func() { send("/wait") })
	}
	for range burst {
		select {
		case <-waiting:
		case <-time.After(time.Minute):
			t.Fatal("a request has not reached its handler")
		}
	}
	send("/now")
}

func TestRoute_ForwardsOverTLSWithoutExposingTheNodeCertificate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		files := certstest.New(t, nodeID(0), nodeID(1))
		var routes []http.Handler
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			describe := func(w http.ResponseWriter, r *http.Request) {
				fmt.Fprintf(w, "%s HTTP/%d TLS=%t", ck.GetMyNodeID(), r.ProtoMajor, r.TLS != nil)
			}
			routes = append(routes, workload.Route(ck, "describe", queryKey, http.HandlerFunc(describe)))
		}, func(i int, o *clusterkit.Options) {
			o.Security = clusterkit.Security{
				TLS: files.TLS(nodeID(i), clusterkit.HTTPSMutual), GossipKeys: [][]byte{make([]byte, 32)},
			}
		})
		for _, version := range []int{1, 2} {
			r := httptest.NewRequest("GET", "/?key="+c.keyOn(1), nil)
			r.ProtoMajor = version
			recorder := httptest.NewRecorder()
			routes[0].ServeHTTP(recorder, r)
			wantReply(t, readReply(recorder.Result(), nil), 200, fmt.Sprintf("node-1 HTTP/%d TLS=false", version))
		}
	})
}

// newWrappedCluster mounts a route behind the usual logging middleware, whose writer has no Unwrap method.
func newWrappedCluster(t *testing.T, handler http.HandlerFunc) ownerCluster {
	return newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		route := workload.Route(ck, "test", queryKey, handler, clusterkit.WithGracePeriod(time.Second))
		ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			route.ServeHTTP(struct{ http.ResponseWriter }{w}, r)
		}))
	}, withoutStorage)
}

// pausedUpload returns a body of 1,000,000 bytes, whose sender pauses after 50,000. The test must call finish.
func pausedUpload(pause time.Duration) (_ io.Reader, finish func()) {
	body, upload := io.Pipe()
	var sender sync.WaitGroup
	sender.Go(func() {
		_, _ = upload.Write(make([]byte, 50_000))
		time.Sleep(pause)
		_, _ = upload.Write(make([]byte, 950_000))
		_ = upload.Close()
	})
	return body, sender.Wait
}

func TestRoute_MoveEndsAStalledUploadBehindAWrapper(t *testing.T) {
	for entry := range 2 {
		bubble.Test(t, func(t *testing.T) {
			c := newWrappedCluster(t, func(_ http.ResponseWriter, r *http.Request) { _, _ = io.ReadAll(r.Body) })
			key, began := c.keyOn(1), time.Now()
			body, finish := pausedUpload(time.Minute)
			defer finish()
			time.AfterFunc(time.Second, func() { c.move(key, 2) })
			wantReply(t, readReply(c.open(entry, "POST /upload?key="+key, body)), 502, "may have run")
			if took := time.Since(began); took > 10*time.Second {
				t.Errorf("node-%d has responded after %v", entry, took)
			}
		})
	}
}

func TestRoute_ResponseOutlastsAPauseOfTheUpload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWrappedCluster(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Connection", "close") // The server would otherwise discard the upload.
			_, _ = io.Copy(w, r.Body)
		})
		for entry := range 2 {
			body, finish := pausedUpload(5 * time.Second)
			if got := readReply(c.open(entry, "POST /echo?key="+c.keyOn(1), body)); len(got.body) != 1_000_000 {
				t.Errorf("node-%d has responded with status %d and %d bytes", entry, got.status, len(got.body))
			}
			finish()
		}
	})
}

func TestRoute_WarnsOnceIfMiddlewareHidesTheConnection(t *testing.T) {
	var log warningLog
	var route http.Handler
	newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
		route = workload.Route(ck, "test", queryKey, http.NotFoundHandler())
	}, func(_ int, o *clusterkit.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wrapped" {
			w = struct{ http.ResponseWriter }{w}
		}
		route.ServeHTTP(w, r)
	}))
	defer server.Close()
	for i, path := range []string{"/plain", "/wrapped", "/wrapped"} {
		wantReply(t, readReply(server.Client().Get(server.URL+path+"?key=k")), 404, "")
		if got, want := strings.Count(fmt.Sprint(log.take()), "middleware hides"), i%2; got != want {
			t.Errorf("request %d has caused %d warnings, want %d", i, got, want)
		}
	}
}
