package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/workload"
)

// serviceURL has a host that no node knows.
const serviceURL = "http://service.example.com"

func keyOf(r *http.Request) string { return r.URL.Query().Get("key") }

// send sends a request through the client's transport, and returns the status and the body, as in "200 hello".
func send(ctx context.Context, c *client.Client, method, path string, body io.Reader) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, serviceURL+path, body)
	if err != nil {
		return "", err
	}
	return summarize((&http.Client{Transport: c.Transport(keyOf)}).Do(request))
}

func summarize(response *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return fmt.Sprintf("%d %s", response.StatusCode, body), err
}

// service is a cluster of three nodes with mounted handlers, in virtual time.
type service struct {
	*clustertest.Cluster[*http.ServeMux]
	client *client.Client
	runs   atomic.Int64
}

func runService(t *testing.T, test func(*testing.T, *service)) {
	bubble.Test(t, func(t *testing.T) {
		s := new(service)
		s.Cluster = clustertest.NewCluster(t, 3, s.setUp)
		s.client = s.Client()
		test(t, s)
	})
}

func (s *service) setUp(ck *clusterkit.ClusterKit) *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("/echo", workload.Route(ck, "echo", keyOf, http.HandlerFunc(s.echo)))
	mux.HandleFunc("/plain", s.echo)
	mux.HandleFunc("/name", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, ck.GetMyNodeID()) })
	ck.Mount(mux)
	return mux
}

// echo responds with the body, after the duration in the parameter "wait".
func (s *service) echo(w http.ResponseWriter, r *http.Request) {
	s.runs.Add(1)
	body, _ := io.ReadAll(r.Body)
	wait, _ := time.ParseDuration(r.URL.Query().Get("wait"))
	select {
	case <-time.After(wait):
	case <-r.Context().Done():
	}
	_, _ = w.Write(body)
}

// owner returns the index of the primary of the key "k".
func (s *service) owner() (index int) {
	_, _ = fmt.Sscanf(s.client.Routes().Locate("k").Primary.ID, "node-%d", &index)
	return index
}

// refusingRoute returns a route on the owner of "k". It refuses each request until the other nodes declare it.
func (s *service) refusingRoute() http.Handler {
	routes := s.client.Routes()
	foreign := "k"
	for routes.Locate(foreign).Primary == routes.Locate("k").Primary {
		foreign += "k"
	}
	return workload.Route(s.Node(s.owner()), "late",
		func(*http.Request) string { return foreign }, http.HandlerFunc(s.echo))
}

// stream is a body without GetBody.
type stream struct {
	io.Reader
	closes atomic.Int64
}

func (s *stream) Close() error {
	s.closes.Add(1)
	return nil
}

func TestTransport_SendsToTheOwner(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		tagged := s.Client(client.WithHashTags())
		for i := range 20 {
			key := fmt.Sprintf("cart/{%d}", i)
			for c, hashed := range map[*client.Client]string{s.client: key, tagged: fmt.Sprint(i)} {
				partition, _ := s.Node(0).GetPartition(hashed)
				want := "200 " + s.Node(0).GetPrimary(partition).ID
				if got, err := send(t.Context(), c, "GET", "/name?key="+key, nil); got != want {
					t.Errorf("%s: got %q, %v; want %q", hashed, got, err, want)
				}
			}
		}
	})
}

func TestTransport_LeavesTheRequestAndClosesItsBody(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		transport := s.client.Transport(func(r *http.Request) string { return r.FormValue("key") })
		for _, test := range []struct{ method, form, want string }{
			{"POST", "key=k", "200 key=k"}, {"POST", "no=key", ""}, {"not a method", "", ""},
		} {
			body := &stream{Reader: strings.NewReader(test.form)}
			url := serviceURL + "/plain"
			if test.form == "" {
				url += "?key=k"
			}
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url, body)
			request.Method = test.method
			request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			start := time.Now()
			got, err := summarize(transport.RoundTrip(request))
			if got != test.want || body.closes.Load() != 1 || time.Since(start) > time.Second {
				t.Errorf("%+v: got %q, %v and %d closes in %v", test, got, err, body.closes.Load(), time.Since(start))
			}
			if request.URL.String() != url || len(request.Header) != 1 || request.Form != nil {
				t.Errorf("the request has changed: %+v", request)
			}
		}
	})
}

func TestTransport_ExplainsThatTheKeyIsOutOfReach(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		transport := s.client.Transport(func(r *http.Request) string { return r.FormValue("key") })
		body := &stream{Reader: strings.NewReader("key=k&fill=" + strings.Repeat("x", 2<<20))}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, serviceURL+"/plain", body)
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		_, err := summarize(transport.RoundTrip(request))
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "MiB") || body.closes.Load() != 1 {
			t.Errorf("got %v and %d closes, want ErrUnavailable with the limit, and one close", err, body.closes.Load())
		}
	})
}

func TestTransport_HasNoTimeoutButTheContext(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		if got, err := send(t.Context(), s.client, "GET", "/echo?key=k&wait=40s", nil); got != "200 " {
			t.Errorf("got %q, %v", got, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		stalled, _ := io.Pipe()
		_, err := send(ctx, s.client, "POST", "/echo?key=k", stalled)
		if !errors.Is(err, client.ErrUnknown) || !errors.Is(err, context.DeadlineExceeded) || s.runs.Load() != 2 {
			t.Errorf("got %v after %d runs, want ErrUnknown with the deadline after 2", err, s.runs.Load())
		}
	})
}

func TestTransport_StreamsAndUpgrades(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		s.App(s.owner()).HandleFunc("/duplex", func(w http.ResponseWriter, r *http.Request) {
			control := http.NewResponseController(w)
			if r.Header.Get("Upgrade") != "" {
				conn, _, _ := control.Hijack()
				defer conn.Close()
				fmt.Fprint(conn, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
				_, _ = io.Copy(conn, conn)
				return
			}
			_ = control.EnableFullDuplex()
			for err := control.Flush(); err == nil; _ = control.Flush() {
				_, err = io.CopyN(w, r.Body, 1)
			}
		})
		reader, writer := io.Pipe()
		defer writer.Close()
		streamed, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, serviceURL+"/duplex?key=k", reader)
		upgrade, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, serviceURL+"/duplex?key=k", nil)
		upgrade.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
		for _, request := range []*http.Request{streamed, upgrade} {
			response, err := s.client.Transport(keyOf).RoundTrip(request)
			if err != nil {
				t.Fatal(err)
			}
			var out io.Writer = writer
			if request == upgrade {
				out = response.Body.(io.Writer)
			}
			fmt.Fprint(out, "ping")
			if got, err := io.ReadAll(io.LimitReader(response.Body, 4)); string(got) != "ping" {
				t.Errorf("%s: got %q, %v", request.Method, got, err)
			}
			_ = response.Body.Close()
		}
	})
}

// By itself, net/http replays these requests if a reused connection breaks.
func TestTransport_NeverReplaysWhatMayHaveRun(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		s.App(s.owner()).HandleFunc("/abort", func(http.ResponseWriter, *http.Request) {
			s.runs.Add(1)
			panic(http.ErrAbortHandler)
		})
		for i := range 20 {
			s.sendConcurrently(t.Context(), t, 3)
			s.runs.Store(0)
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, serviceURL+"/abort?key=k", nil)
			if i%2 == 0 {
				request.Method = http.MethodPost
				request.Header.Set("Idempotency-Key", "1")
			}
			_, err := summarize(s.client.Transport(keyOf).RoundTrip(request))
			time.Sleep(10 * time.Millisecond)
			if !errors.Is(err, client.ErrUnknown) || s.runs.Load() != 1 {
				t.Fatalf("%s: got %v after %d runs, want ErrUnknown after 1", request.Method, err, s.runs.Load())
			}
		}
	})
}

func (s *service) sendConcurrently(ctx context.Context, t *testing.T, count int) {
	var callers sync.WaitGroup
	for range count {
		callers.Go(func() {
			if got, err := send(ctx, s.client, "GET", "/echo?key=k&wait=100ms", nil); got != "200 " {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
	callers.Wait()
}

func TestTransport_KeepsAConnectionForEachCaller(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		s.sendConcurrently(t.Context(), t, 200)
		trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
			if !got.Reused {
				t.Error("a request has opened a connection")
			}
		}}
		s.sendConcurrently(httptrace.WithClientTrace(t.Context(), trace), t, 200)
	})
}

func TestTransport_RepeatsARefusalIfItHasTheBody(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		owner := s.owner()
		s.App(owner).Handle("/late", s.refusingRoute())
		var callers sync.WaitGroup
		call := func(body io.Reader, header http.Header, want string, wantErr error) {
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, serviceURL+"/late?key=k", body)
			maps.Copy(request.Header, header)
			callers.Go(func() {
				got, err := summarize(s.client.Transport(keyOf).RoundTrip(request))
				if got != want || !errors.Is(err, wantErr) {
					t.Errorf("got %q, %v; want %q, %v", got, err, want, wantErr)
				}
			})
		}
		call(strings.NewReader("memory"), nil, "200 memory", nil)
		call(&stream{Reader: strings.NewReader("unread")}, http.Header{"Expect": {"100-continue"}}, "200 unread", nil)
		call(&stream{Reader: strings.NewReader("read")}, nil, "", client.ErrUnavailable)
		time.Sleep(7 * time.Second) // A route refuses after five.
		for i := 1; i < 3; i++ {
			workload.Route(s.Node((owner+i)%3), "late", keyOf, http.HandlerFunc(s.echo))
		}
		callers.Wait()
		if s.runs.Load() != 2 {
			t.Errorf("got %d runs, want 2", s.runs.Load())
		}
	})
}

func TestTransport_NeverRepeatsAResponseOfTheApplication(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		mux, node, refusing := s.App(s.owner()), s.Node(s.owner()), s.refusingRoute()
		relay := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.runs.Add(1)
			refusing.ServeHTTP(w, r)
		})
		mux.Handle("/nested", workload.Route(node, "outer", keyOf, relay))
		mux.HandleFunc("/proxy", func(w http.ResponseWriter, r *http.Request) {
			relay(w, r.WithContext(t.Context())) // Only the headers cross a network.
		})
		first := workload.Route(node, "first", keyOf, http.NotFoundHandler())
		mux.HandleFunc("/second", func(w http.ResponseWriter, r *http.Request) {
			first.ServeHTTP(httptest.NewRecorder(), r)
			relay(w, r)
		})
		for _, path := range []string{"/nested", "/proxy", "/second"} {
			got, err := send(t.Context(), s.client, "GET", path+"?key=k", nil)
			if runs := s.runs.Swap(0); !strings.HasPrefix(got, "503 ") || runs != 1 {
				t.Errorf("%s: got %q, %v after %d runs, want 503 after 1", path, got, err, runs)
			}
		}
		mux.Handle("/moved", http.RedirectHandler("/no-key", http.StatusSeeOther))
		if _, err := send(t.Context(), s.client, "POST", "/moved?key=k", nil); !errors.Is(err, client.ErrUnknown) {
			t.Errorf("after a redirect: got %v, want ErrUnknown", err)
		}
	})
}

func TestTransport_GivesUpOnAFailedOwner(t *testing.T) {
	for name, fail := range map[string]func(*service){
		"crash": func(s *service) { s.Kill(s.owner()) },
		"hang":  func(s *service) { simnet.Of(s.Cluster).Isolate(fmt.Sprint("10.0.0.", s.owner()+1)) },
	} {
		t.Run(name, func(t *testing.T) {
			runService(t, func(t *testing.T, s *service) {
				inFlight := make(chan error)
				go func() {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					defer cancel()
					_, err := send(ctx, s.client, "GET", "/plain?key=k&wait=1m", nil)
					inFlight <- err
				}()
				time.Sleep(time.Second)
				fail(s)
				start := time.Now()
				body := &stream{Reader: strings.NewReader("unread")}
				got, err := send(t.Context(), s.client, "POST", "/echo?key=k", body)
				if got != "200 unread" || body.closes.Load() != 1 {
					t.Errorf("new request: got %q, %v and %d closes", got, err, body.closes.Load())
				}
				if err := <-inFlight; !errors.Is(err, client.ErrUnknown) || time.Since(start) > 3*time.Second {
					t.Errorf("in flight: got %v after %v, want ErrUnknown within 3s", err, time.Since(start))
				}
			})
		})
	}
}

func TestTransport_FailsNoRequestInAJoinOrARollingRestart(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		var callers sync.WaitGroup
		var stop atomic.Bool
		var sent atomic.Int64
		simnet.Of(s.Cluster).SetSendDelay("10.0.2.1", 40*time.Millisecond) // The client learns of handovers late.
		for i := range 16 {
			path := fmt.Sprint("/echo?key=", i)
			if i >= 12 {
				path = fmt.Sprint("/plain?wait=2s&key=", i)
			}
			callers.Go(func() {
				for ; !stop.Load(); sent.Add(1) {
					if got, err := send(t.Context(), s.client, "POST", path, strings.NewReader("x")); got != "200 x" {
						t.Errorf("%s: got %q, %v", path, got, err)
						return
					}
				}
			})
		}
		s.Restart(3)
		for i := range 3 {
			s.WaitHealthy()
			if err := s.Stop(i); err != nil {
				t.Error(err)
			}
			s.Restart(i)
		}
		stop.Store(true)
		callers.Wait()
		if s.runs.Load() != sent.Load() {
			t.Errorf("%d requests ran %d times", sent.Load(), s.runs.Load())
		}
	})
}

func TestTransport_WorksThroughOneAddress(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.connect(everythingTo(refused), client.WithAuthToken(siteToken))
		for key := range strings.SplitSeq("abcdefgh", "") {
			want := "200 " + c.Routes().Locate(key).Primary.ID
			if got, err := send(t.Context(), c, "GET", "/?key="+key, nil); got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
	})
}

func TestClose_FailsCurrentAndLaterRequests(t *testing.T) {
	runService(t, func(t *testing.T, s *service) {
		time.AfterFunc(time.Second, func() { _ = s.client.Close() })
		for _, want := range []error{client.ErrUnknown, client.ErrUnavailable} {
			_, err := send(t.Context(), s.client, "GET", "/echo?key=k&wait=1m", nil)
			if !errors.Is(err, client.ErrClosed) || !errors.Is(err, want) {
				t.Errorf("got %v, want ErrClosed and %v", err, want)
			}
		}
	})
}
