package systemtest

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

// programAddr is the address of the server of a program on the first simulated host.
const programAddr = "10.0.0.1:9080"

// program is a call of Run.
type program struct {
	signal context.CancelFunc
	result chan error
}

func startProgram(ck *clusterkit.ClusterKit, server *http.Server, options ...clusterkit.WorkloadOption) program {
	ctx, signal := context.WithCancel(context.Background())
	p := program{signal: signal, result: make(chan error, 1)}
	go func() { p.result <- ck.Run(ctx, server, options...) }()
	synctest.Wait()
	return p
}

// wantExit waits until Run returns, and checks its error.
func (p program) wantExit(t *testing.T, want error) {
	t.Helper()
	if err := <-p.result; !errors.Is(err, want) {
		t.Errorf("Run = %v, want %v", err, want)
	}
}

// newLoneNode returns a node on a simulated host that has not started, and the network of that host.
func newLoneNode(t *testing.T, adjust func(*clusterkit.Options)) (*clusterkit.ClusterKit, clusterkit.Network) {
	t.Helper()
	options := clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: t.TempDir(),
		Network: simnet.New(1).Host("127.0.0.1"), Logger: slog.New(slog.DiscardHandler),
	}
	if adjust != nil {
		adjust(&options)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck, options.Network
}

func getAsync(client *http.Client, url string) <-chan reply {
	result := make(chan reply, 1)
	go func() { result <- readReply(client.Get(url)) }()
	return result
}

func wantStopped(t *testing.T, ck *clusterkit.ClusterKit) {
	t.Helper()
	select {
	case <-ck.Done():
	default:
		t.Error("the node runs after Run has returned")
	}
}

// A load balancer probes each node once a second. Each request takes 2 s, and then writes to a table.
func TestRun_RollingRestartFailsNoRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 4, func(ck *clusterkit.ClusterKit) http.HandlerFunc {
			visits := replica.New[int](ck, "visits", replica.Options{})
			return func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(2 * time.Second)
				if err := visits.Set(r.Context(), r.URL.Path, 1); err != nil {
					http.Error(w, err.Error(), http.StatusServiceUnavailable)
				}
			}
		}, func(_ int, o *clusterkit.Options) { o.Withdraw = 2 * time.Second })
		url := func(i, port int) string { return fmt.Sprintf("http://10.0.0.%d:%d", i+1, port) }
		client := clientOn(c.Network(3)) // The last node is never restarted.

		var requests sync.WaitGroup
		var sent atomic.Int64
		balance := func(i int) {
			for readReply(client.Get(url(i, 8080)+"/ready")).status == http.StatusOK {
				for range 5 {
					requests.Go(func() {
						wantReply(t, readReply(client.Get(fmt.Sprint(url(i, 9080), "/", sent.Add(1)))), 200, "")
					})
					time.Sleep(200 * time.Millisecond)
				}
			}
		}
		for i := range 3 {
			p := startProgram(c.Node(i), &http.Server{Addr: url(i, 9080)[len("http://"):], Handler: c.App(i)})
			requests.Go(func() { balance(i) })
			time.Sleep(3100 * time.Millisecond) // The signal follows a probe.
			p.signal()
			p.wantExit(t, nil)
			requests.Wait()
			c.Restart(i)
			c.WaitHealthy()
		}
		if got, want := sent.Load(), int64(3*4*5); got != want {
			t.Errorf("the load balancer sent %d requests, want %d", got, want)
		}
	})
}

func TestRun_EndsEachKindOfRequestInItsTime(t *testing.T) {
	const hour = time.Hour
	longStreams := clusterkit.WithStreamGracePeriod(5 * time.Second)
	for name, tc := range map[string]struct {
		duration, timeout time.Duration
		isStream, http2   bool
		option            clusterkit.WorkloadOption
		wantEnd           time.Duration // of the handler, after the signal
	}{
		"slow request":             {duration: 20 * time.Second, wantEnd: 20 * time.Second},
		"slow request over HTTP/2": {duration: 20 * time.Second, http2: true, wantEnd: 20 * time.Second},
		"endless request":          {duration: hour, wantEnd: 24 * time.Second},
		"longer timeout":           {duration: 50 * time.Second, timeout: time.Minute, wantEnd: 50 * time.Second},
		"stream":                   {duration: hour, isStream: true, wantEnd: 200 * time.Millisecond},
		"stream over HTTP/2":       {duration: hour, isStream: true, http2: true, wantEnd: 200 * time.Millisecond},
		"stream with a period":     {duration: hour, isStream: true, option: longStreams, wantEnd: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 1, func(*clusterkit.ClusterKit) {},
					func(_ int, o *clusterkit.Options) { o.ShutdownTimeout = tc.timeout })
				var protocols http.Protocols
				protocols.SetHTTP1(!tc.http2)
				protocols.SetUnencryptedHTTP2(tc.http2)
				var p program
				var took time.Duration
				var cause error
				handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if tc.isStream {
						_ = http.NewResponseController(w).Flush()
					}
					time.Sleep(time.Second)
					p.signal()
					signaled := time.Now()
					select {
					case <-time.After(tc.duration):
					case <-r.Context().Done():
					}
					took, cause = time.Since(signaled), context.Cause(r.Context())
				})
				p = startProgram(c.Node(0), &http.Server{Addr: programAddr, Handler: handler, Protocols: &protocols},
					tc.option)
				client := clientOn(c.Network(0))
				client.Transport.(*http.Transport).Protocols = &protocols

				got := readReply(client.Get("http://" + programAddr))
				p.wantExit(t, nil)
				if (took - tc.wantEnd).Abs() > 50*time.Millisecond {
					t.Errorf("the handler ended after %v, want %v", took, tc.wantEnd)
				}
				if tc.duration != hour {
					wantReply(t, got, 200, "")
				} else if got.status != 0 || !errors.Is(cause, clusterkit.ErrStopped) {
					t.Errorf("got status %d and the cause %v, want a broken response and ErrStopped", got.status, cause)
				}
			})
		})
	}
}

// An HTTP client may dial a connection and never use it, because another one became free first.
func TestRun_ClosesUnusedConnectionAndKeepsTheHooksOfTheServer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 1, func(*clusterkit.ClusterKit) {})
		var accepted, shutdowns atomic.Int32
		server := &http.Server{Addr: programAddr, ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				accepted.Add(1)
			}
		}}
		server.RegisterOnShutdown(func() { shutdowns.Add(1) })
		p := startProgram(c.Node(0), server)
		unused, err := c.Network(0).DialContext(t.Context(), programAddr)
		if err != nil {
			t.Fatal(err)
		}
		defer unused.Close()
		time.Sleep(time.Second)

		p.signal()
		signaled := time.Now()
		if _, err := unused.Read(make([]byte, 1)); err == nil || time.Since(signaled) > 100*time.Millisecond {
			t.Errorf("read from the unused connection = %v after %v, want it closed", err, time.Since(signaled))
		}
		p.wantExit(t, nil)
		synctest.Wait()
		if accepted.Load() != 1 || shutdowns.Load() != 1 {
			t.Errorf("the server's hooks saw %d connections and %d shutdowns, want 1 and 1",
				accepted.Load(), shutdowns.Load())
		}
	})
}

func TestRun_EndsWithTheNodeOrTheServer(t *testing.T) {
	ctx := context.Background()
	for name, end := range map[string]func(*clusterkit.ClusterKit, *http.Server) error{
		"Stop":            func(ck *clusterkit.ClusterKit, _ *http.Server) error { return ck.Stop() },
		"Leave":           func(ck *clusterkit.ClusterKit, _ *http.Server) error { return ck.Leave(ctx) },
		"server.Shutdown": func(_ *clusterkit.ClusterKit, s *http.Server) error { return s.Shutdown(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 4, func(*clusterkit.ClusterKit) {})
				entered := make(chan struct{})
				server := &http.Server{Addr: programAddr}
				server.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
					close(entered)
					time.Sleep(2 * time.Second)
				})
				p := startProgram(c.Node(0), server)
				pending := getAsync(clientOn(c.Network(1)), "http://"+programAddr)
				<-entered
				if err := end(c.Node(0), server); err != nil {
					t.Error(err)
				}
				p.wantExit(t, nil)
				wantReply(t, <-pending, 200, "")
				wantStopped(t, c.Node(0))
				if _, err := c.Network(1).DialContext(t.Context(), programAddr); err == nil {
					t.Error("the server accepts connections after Run has returned")
				}
			})
		})
	}
}

// warningLog collects the lines of a text handler, and is safe for concurrent use. It omits those of the Raft library,
// which may warn about the newer term after a transfer of the leadership.
type warningLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *warningLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !strings.Contains(string(line), "component=raft") {
		l.lines = append(l.lines, string(line))
	}
	return len(line), nil
}

// take returns the lines since the previous call.
func (l *warningLog) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := l.lines
	l.lines = nil
	return lines
}

// A node that has left closes its server, so Run stops it. The cluster no longer knows the node by then.
func TestRun_LeaveLogsNoWarning(t *testing.T) {
	for _, requestTime := range []time.Duration{0, 5 * time.Second} {
		t.Run(fmt.Sprint("request of ", requestTime), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var warnings warningLog
				c := newOwnerCluster(t, 4, func(ck *clusterkit.ClusterKit) {
					workload.Route(ck, "test", queryKey, http.NotFoundHandler())
				}, func(i int, o *clusterkit.Options) {
					if i == 0 {
						o.Logger = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
					}
				})
				server := &http.Server{Addr: programAddr}
				server.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(requestTime) })
				p := startProgram(c.Node(0), server)
				pending := getAsync(clientOn(c.Network(1)), "http://"+programAddr)
				warnings.take()
				if err := c.Node(0).Leave(t.Context()); err != nil {
					t.Error(err)
				}
				p.wantExit(t, nil)
				wantReply(t, <-pending, 200, "")
				if err := c.Node(0).Err(); !errors.Is(err, clusterkit.ErrLeft) {
					t.Errorf("Err = %v, want ErrLeft", err)
				}
				if lines := warnings.take(); len(lines) > 0 {
					t.Errorf("the node has logged %q", lines)
				}
			})
		})
	}
}

// failingStore is a store whose Run fails when the test closes the channel.
type failingStore chan struct{}

var errDiskFailed = errors.New("the disk has failed")

func (failingStore) Open() error { return nil }

func (s failingStore) Run(ctx context.Context) error {
	select {
	case <-s:
		return errDiskFailed
	case <-ctx.Done():
		return nil
	}
}

func TestRun_ReportsAFailedNodeAndEndsItsRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck, network := newLoneNode(t, nil)
		fail := make(failingStore)
		mustRegister(t, ck, "disk", fail)
		mux := http.NewServeMux()
		mux.HandleFunc("/short", func(w http.ResponseWriter, _ *http.Request) {
			<-fail
			time.Sleep(500 * time.Millisecond)
			http.Error(w, "try another node", http.StatusServiceUnavailable)
		})
		mux.HandleFunc("/endless", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		mux.HandleFunc("/hijacked", func(w http.ResponseWriter, r *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			<-r.Context().Done()
		})
		p := startProgram(ck, &http.Server{Addr: "127.0.0.1:9080", Handler: mux})
		client := clientOn(network)
		defer client.CloseIdleConnections()
		get := func(path string) <-chan reply { return getAsync(client, "http://127.0.0.1:9080"+path) }
		short, endless, hijacked := get("/short"), get("/endless"), get("/hijacked")
		time.Sleep(5 * time.Second)

		close(fail)
		failed := time.Now()
		p.wantExit(t, errDiskFailed)
		wantReply(t, <-short, 503, "try another node")
		wantReply(t, <-endless, 0, "")
		wantReply(t, <-hijacked, 0, "")
		if took := time.Since(failed); took > 2*time.Second {
			t.Errorf("the requests ended after %v, want about 1s", took)
		}
	})
}

func TestRun_ReportsWhatKeepsItFromServing(t *testing.T) {
	for name, tc := range map[string]struct {
		taken  string // an address that another process uses
		server *http.Server
		want   string
	}{
		"address of the node":   {"127.0.0.1:8080", &http.Server{Addr: "127.0.0.1:9080"}, "choose another HTTPAddr"},
		"without a server":      {"127.0.0.1:8080", nil, "choose another HTTPAddr"},
		"address of the server": {"127.0.0.1:9080", &http.Server{Addr: "127.0.0.1:9080"}, "choose another server.Addr"},
		"TLSConfig":             {"127.0.0.1:1", &http.Server{TLSConfig: &tls.Config{}}, "set Security.TLS"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ck, network := newLoneNode(t, nil)
				taken, err := network.Listen(tc.taken)
				if err != nil {
					t.Fatal(err)
				}
				defer taken.Close()
				if err := ck.Run(t.Context(), tc.server); err == nil || strings.Count(err.Error(), tc.want) != 1 {
					t.Errorf("Run = %v, want an error that says %q once", err, tc.want)
				}
				wantStopped(t, ck)
			})
		})
	}
}

// The node would close its address after ShutdownTimeout, while the load balancer still sends requests.
func TestRun_RefusesAWithdrawThatDoesNotFitIntoTheStop(t *testing.T) {
	for name, tc := range map[string]struct {
		withdraw, timeout time.Duration
		want              error
	}{
		"longer than the default": {30 * time.Second, 0, clusterkit.ErrInvalid},
		"equal":                   {time.Minute, time.Minute, clusterkit.ErrInvalid},
		"shorter":                 {30 * time.Second, time.Minute, nil},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ck, _ := newLoneNode(t, func(o *clusterkit.Options) {
					o.Withdraw, o.ShutdownTimeout = tc.withdraw, tc.timeout
				})
				p := startProgram(ck, nil)
				p.signal()
				p.wantExit(t, tc.want)
				wantStopped(t, ck)
			})
		})
	}
}

// A program that restarts its node needs a new server too. The old one is shut down, and leads to the old node.
func TestRun_RefusesAServerThatHasServed(t *testing.T) {
	var onlyHTTP1 http.Protocols
	onlyHTTP1.SetHTTP1(true)
	// net/http gives a server a TLSConfig when it sets up HTTP/2.
	for name, protocols := range map[string]*http.Protocols{"HTTP/2": nil, "HTTP/1.1": &onlyHTTP1} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				server := &http.Server{Addr: "127.0.0.1:9080", Protocols: protocols}
				first, _ := newLoneNode(t, nil)
				p := startProgram(first, server)
				p.signal()
				p.wantExit(t, nil)

				second, network := newLoneNode(t, nil)
				listener, err := network.Listen("127.0.0.1:9081")
				must(t, err)
				for _, err := range []error{second.Serve(server, listener), second.Run(t.Context(), server)} {
					if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "a new http.Server") {
						t.Errorf("got %v, want an ErrInvalid that asks for a new server", err)
					}
				}
			})
		})
	}
}

func TestRun_StopsTheNodeIfTheListenerFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck, _ := newLoneNode(t, nil)
		listener := make(chan net.Listener, 1)
		p := startProgram(ck, &http.Server{Addr: "127.0.0.1:9080", BaseContext: func(l net.Listener) context.Context {
			listener <- l
			return context.Background()
		}})
		if err := ck.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		_ = (<-listener).Close()
		p.wantExit(t, net.ErrClosed)
		wantStopped(t, ck)
		startProgram(ck, nil).wantExit(t, clusterkit.ErrStopped)
	})
}

func TestRun_ServesAndExplainsWhileTheNodeIsNotReady(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Minute} { // A signal may also interrupt Start.
		bubble.Test(t, func(t *testing.T) {
			logs, logWriter := io.Pipe()
			var explanations atomic.Int32
			go func() {
				for lines := bufio.NewScanner(logs); lines.Scan(); {
					if strings.Contains(lines.Text(), "waiting for the node to become ready") {
						explanations.Add(1)
					}
				}
			}()
			defer logWriter.Close()
			ck, network := newLoneNode(t, func(o *clusterkit.Options) {
				o.NodeID, o.JoinAddr = "node-2", "127.0.0.1:7000"
				o.Logger = slog.New(slog.NewTextHandler(logWriter, nil))
			})
			p := startProgram(ck, &http.Server{Addr: "127.0.0.1:9080", Handler: http.NotFoundHandler()})
			client := clientOn(network)
			defer client.CloseIdleConnections()
			wantReply(t, readReply(client.Get("http://127.0.0.1:9080")), 404, "")
			time.Sleep(wait)
			p.signal()
			p.wantExit(t, nil)
			if got := explanations.Load(); (got >= 5) != (wait > 0) {
				t.Errorf("Run logged its reason %d times in %v", got, wait)
			}
		})
	}
}

func TestRun_OnlyLogsAnIncompleteShutdown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck, _ := newLoneNode(t, nil)
		entered, release := make(chan struct{}), make(chan struct{})
		defer close(release)
		workload.Singleton(ck, "stubborn", func(context.Context, clusterkit.FencingToken) error {
			close(entered)
			<-release
			return nil
		})
		p := startProgram(ck, nil)
		<-entered
		p.signal()
		signaled := time.Now()
		p.wantExit(t, nil)
		took := time.Since(signaled)
		if err := ck.Stop(); !errors.Is(err, clusterkit.ErrShutdownIncomplete) || took > 30*time.Second {
			t.Errorf("Stop = %v after %v, want ErrShutdownIncomplete within 30s", err, took)
		}
	})
}

func TestServe_EndsOnANodeThatStopsBeforeItStarts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck, network := newLoneNode(t, nil)
		served := make(chan error)
		for _, addr := range []string{"127.0.0.1:9080", "127.0.0.1:9081"} { // The second server follows the stop.
			listener, err := network.Listen(addr)
			if err != nil {
				t.Fatal(err)
			}
			go func() { served <- ck.Serve(&http.Server{}, listener) }()
			synctest.Wait()
			if err := ck.Stop(); err != nil {
				t.Error(err)
			}
			if err := <-served; !errors.Is(err, http.ErrServerClosed) {
				t.Errorf("Serve on %s = %v, want ErrServerClosed", addr, err)
			}
		}
	})
}

// failingNetwork fails to listen on programAddr until a given time.
type failingNetwork struct {
	clusterkit.Network
	err   error
	until time.Time
}

func (n failingNetwork) Listen(addr string) (net.Listener, error) {
	if addr == programAddr && time.Now().Before(n.until) {
		return nil, n.err
	}
	return n.Network.Listen(addr)
}

// startWithListenError calls Run with a server whose address fails with err for a minute.
func startWithListenError(t *testing.T, err error) (*clusterkit.ClusterKit, program) {
	t.Helper()
	ck, _ := newLoneNode(t, func(o *clusterkit.Options) {
		o.Network = failingNetwork{o.Network, err, time.Now().Add(time.Minute)}
	})
	return ck, startProgram(ck, &http.Server{Addr: programAddr})
}

func TestRun_WaitsForTheAddressOfTheServer(t *testing.T) {
	for _, end := range []string{"address", "signal", "stop"} {
		t.Run(end, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				began := time.Now()
				ck, p := startWithListenError(t, &net.DNSError{Err: "no such host"})
				switch end {
				case "address":
					if err := ck.WaitReady(t.Context()); err != nil {
						t.Error(err)
					}
					p.signal()
				case "signal":
					p.signal()
				case "stop":
					_ = ck.Stop()
				}
				p.wantExit(t, nil)
				if took := time.Since(began); (took >= time.Minute) != (end == "address") {
					t.Errorf("Run returned after %v, and the address appears after a minute", took)
				}
			})
		})
	}
}

func TestRun_EscapesControlCharactersInItsError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cause := errors.New("\x1b[31mred")
		_, p := startWithListenError(t, cause)
		if err := <-p.result; !errors.Is(err, cause) || !strings.Contains(err.Error(), `\x1b[31mred`) {
			t.Errorf("Run = %q, want the cause as printable text", err)
		}
	})
}

// TestServe_RejectsForeignPages has the opposite case, a server on loopback.
func TestRun_AcceptsAnyHostNameOnlyForTheApplication(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 2, func(ck *clusterkit.ClusterKit) http.Handler {
			table := replica.New[int](ck, "visits", replica.Options{})
			transactions, err := replica.TransactionHandler(table)
			if err != nil {
				t.Fatal(err)
			}
			own := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
			key := func(*http.Request) string { return "key" }
			mux := http.NewServeMux()
			mux.Handle("/own", own)
			mux.Handle("/routed-own", workload.Route(ck, "own", key, own))
			mux.Handle("/table", table)
			mux.Handle("/routed-table", workload.Route(ck, "table", key, table))
			mux.Handle("/txn", transactions)
			mux.Handle("/", ck.Handler())
			return mux
		}, func(_ int, o *clusterkit.Options) { o.Security.HTTPNames = []string{"known.example"} })
		for i := range c.Len() { // One of the nodes forwards the routed requests.
			p := startProgram(c.Node(i), &http.Server{Addr: ":9080", Handler: c.App(i)})
			defer p.wantExit(t, nil)
			defer p.signal()
			for _, tc := range []struct {
				method, target, origin string
				known, unknown         int
			}{
				{"POST", ":9080/own", "", 200, 200},
				{"POST", ":9080/routed-own", "", 200, 200},
				{"POST", ":9080/own", "https://page.example", 403, 403},
				{"GET", ":9080/table", "", 404, 421},
				{"GET", ":9080/routed-table", "", 404, 421},
				{"POST", ":9080/txn", "", 400, 421},
				{"GET", ":9080/cluster", "", 200, 421},
				{"GET", ":9080/tables/visits/keys?key=a", "", 404, 421},
				{"GET", ":8080/cluster", "", 200, 421},
			} {
				for host, want := range map[string]int{"known.example": tc.known, "shop.example": tc.unknown} {
					url := fmt.Sprint("http://10.0.0.", i+1, tc.target)
					request, err := http.NewRequestWithContext(t.Context(), tc.method, url, nil)
					if err != nil {
						t.Fatal(err)
					}
					request.Host = host
					request.Header.Set("Origin", tc.origin)
					got := readReply(clientOn(c.Network(i)).Do(request))
					if got.status != want || (want == 421 && !strings.Contains(got.body, "HTTP_NAMES")) {
						t.Errorf("%s as %s: got %+v, want status %d, and the fix for a 421", url, host, got, want)
					}
				}
			}
		}
	})
}
