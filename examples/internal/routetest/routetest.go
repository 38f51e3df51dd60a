// Package routetest checks that a route behaves alike on the owner of a key and on another node, behind a router.
//
// Each node serves the same stack: otelhttp, compression, a middleware that sets headers and a deadline, the router,
// and the route. The test sends each request to both nodes, and compares everything that the clients receive.
package routetest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/gzhttp"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/workload"
)

// Router returns a router that passes two kinds of paths to route: "/rooms/{room}/{action}" with those two path values,
// and all below "/grpc.health.v1.Health/".
type Router func(route http.Handler) http.Handler

const (
	key = "lobby"
	// serverTimeout is the ReadTimeout and the WriteTimeout of the servers.
	serverTimeout = 10 * time.Second
)

type tenantKey struct{}

// Compare runs the test. Call it in virtual time.
func Compare(t *testing.T, router Router) {
	provider := sdktrace.NewTracerProvider()
	tracing := otelhttp.NewMiddleware("entry", otelhttp.WithTracerProvider(provider), otelhttp.WithPropagators(
		propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})))
	c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) http.Handler {
		routed := router(workload.Route(ck, "rooms", func(*http.Request) string { return key }, newService()))
		return tracing(gzhttp.GzipHandler(prepare(routed)))
	}, func(_ int, o *clusterkit.Options) { o.TracerProvider, o.Storage = provider, clusterkit.StorageNone })
	partition, err := c.Node(0).GetPartition(key)
	if err != nil {
		t.Fatal(err)
	}
	owner := 0
	for !c.Node(owner).IsPrimary(partition) {
		owner++
	}
	other, successor := (owner+1)%3, c.Node((owner+2)%3).GetMyNodeID()

	var entries []entry
	for _, http2 := range []bool{false, true} {
		local := serve(t, c.Node(owner), c.Network(owner), c.App(owner), http2)
		remote := serve(t, c.Node(other), c.Network(other), c.App(other), http2)
		entries = append(entries, local, remote)
		for _, test := range exchanges {
			if test.only != "" && test.only != local.version {
				continue
			}
			atOwner, elsewhere := run(t, test.run, local), run(t, test.run, remote)
			if atOwner != elsewhere {
				t.Errorf("%s over %s:\nat the owner:    %.2000s\nat another node: %.2000s",
					test.name, local.version, atOwner, elsewhere)
			}
			for _, want := range test.want {
				if !strings.Contains(atOwner, want) {
					t.Errorf("%s over %s: want %q in %.2000s", test.name, local.version, want, atOwner)
				}
			}
		}
	}

	// The router may recover from panics, which must not make a partial response look complete.
	results := make(chan string, len(entries))
	for _, e := range entries {
		go func() { results <- run(t, get("endless?lift"), e) }()
	}
	time.Sleep(time.Second)
	if err := c.Node(0).Admin().MovePartition(t.Context(), partition.ID, "", successor); err != nil {
		t.Fatal(err)
	}
	for range entries {
		if got := <-results; !strings.Contains(got, brokenBody) {
			t.Errorf("a move interrupted a response, and the client got %.2000s", got)
		}
	}
}

func run(t *testing.T, exchange exchange, e entry) string {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	return exchange(ctx, e)
}

// prepare does what typical middleware does.
func prepare(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "public")
		w.Header().Set("X-Frame-Options", "DENY")
		w.Header().Add("Set-Cookie", "outer=1")
		if r.URL.Query().Has("lift") {
			_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
			_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
		}
		ctx := context.WithValue(r.Context(), tenantKey{}, "alice")
		if timeout, err := time.ParseDuration(r.URL.Query().Get("timeout")); err == nil {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// entry is the server of one node, and a client for it.
type entry struct {
	version string
	client  *http.Client
	dial    func(context.Context, string) (net.Conn, error)
}

// baseURL is the same for each entry, so that the handler sees the same host.
const baseURL = "http://service"

func serve(t *testing.T, ck *clusterkit.ClusterKit, network clusterkit.Network, h http.Handler, http2 bool) entry {
	host, _, _ := net.SplitHostPort(ck.Snapshot().Node(ck.GetMyNodeID()).IP)
	listener, err := network.Listen(net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	var protocols http.Protocols
	protocols.SetHTTP1(!http2)
	protocols.SetUnencryptedHTTP2(http2)
	server := &http.Server{
		Handler: h, Protocols: &protocols,
		ReadTimeout: serverTimeout, WriteTimeout: serverTimeout, IdleTimeout: time.Hour,
	}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	e := entry{version: fmt.Sprint("HTTP/", map[bool]int{false: 1, true: 2}[http2])}
	e.dial = func(ctx context.Context, _ string) (net.Conn, error) {
		return network.DialContext(ctx, listener.Addr().String())
	}
	e.client = &http.Client{Transport: &http.Transport{
		Protocols:   &protocols,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return e.dial(ctx, addr) },
	}}
	return e
}
