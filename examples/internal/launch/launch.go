// Package launch runs an example store as a process: it reads the environment,
// starts ClusterKit and the store in the right order, stops them in the right
// order, and checks the health of a running node for a container.
package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/front"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/plain"
	"github.com/skshohagmiah/clusterkit/internal/quick"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

// Service is the service under which a node registers its KV address.
const Service = "kv"

const (
	// requestsWithin bounds what requests under way may take when the node leads nothing any more.
	requestsWithin = 2 * time.Second
	// requestsEnd is how long the node serves on when no request comes in any more: those under
	// way need it.
	requestsEnd = 300 * time.Millisecond
	// closeWithin bounds the closing of the store.
	closeWithin = 5 * time.Second
	// maxConns bounds the connections of those who have shown no certificate, and 16 KiB for
	// each what they have brought.
	maxConns = 2048
	// healthWithin bounds a health check.
	healthWithin = 2 * time.Second
)

// App is a store on one node.
type App interface {
	// Handler serves the KV address from before ClusterKit starts until others have taken
	// over from a node that stops.
	Handler() http.Handler
	// Close is called when nothing is served any more.
	Close() error
}

// FastApp is an App that answers some requests without net/http, as its Handler
// would.
type FastApp interface {
	App
	Fast() front.Fast
}

// OpenFunc opens the store and registers its hooks; ClusterKit starts after it.
type OpenFunc func(ck *clusterkit.ClusterKit, env Env, logger *slog.Logger) (App, error)

// PrepareFunc is called before ClusterKit is made, and may change what the
// environment says: add services, for example.
type PrepareFunc func(env *Env, logger *slog.Logger) error

// Main runs a node until SIGINT or SIGTERM and returns the exit code. With
// -healthcheck it asks the node of this environment whether it is well instead.
func Main(name string, open OpenFunc, prepare ...PrepareFunc) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := func(ctx context.Context) error { return Run(ctx, open, prepare...) }
	switch {
	case len(os.Args) == 2 && (os.Args[1] == "-healthcheck" || os.Args[1] == "--healthcheck"):
		run = Healthcheck
	case len(os.Args) > 1:
		fmt.Fprintf(os.Stderr, "%s: unknown argument %q: a node is configured by environment variables, "+
			"see README.md; -healthcheck asks a running one\n", name, os.Args[1])
		return 2
	}
	if err := run(ctx); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %s\n", name, plain.Lines(err.Error())) // some of it may be another node's words
		return 1
	}
	return 0
}

// Run serves until ctx ends or the node does.
func Run(ctx context.Context, open OpenFunc, prepare ...PrepareFunc) error {
	env, err := ReadEnv(os.LookupEnv)
	if err != nil {
		return err
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: env.Level}))
	env.Options.Logger = logger
	env.Options.Services = map[string]string{Service: env.KVAdvertise}
	for _, p := range prepare {
		if err := p(&env, logger); err != nil {
			return err
		}
	}
	withdraw := env.Options.Withdraw
	env.Options.Withdraw += requestsEnd
	ck, err := clusterkit.NewClusterKit(env.Options)
	if err != nil {
		return err
	}
	listener, err := listen(ctx, env.KVAddr, logger)
	if err != nil {
		return fmt.Errorf("KV_ADDR %s: %w (is another process using it? choose another KV_ADDR)", env.KVAddr, err)
	}
	guarded := strangers.New("KV_ADDR", maxConns, logger).Listener(quick.Listener(listener))
	if t := env.Options.TLS; t != nil {
		files, err := certs.Open(certs.Config{
			CA: t.CA, Cert: t.Cert, Key: t.Key, Domain: cmp.Or(t.Domain, certs.DefaultDomain),
			NodeID: env.Options.NodeID, Logger: logger,
		})
		if err != nil {
			return errors.Join(fmt.Errorf("KV_ADDR %s: %w", env.KVAddr, err), listener.Close())
		}
		guarded = files.Listener(guarded, t.HTTP == clusterkit.HTTPPlain, t.HTTP == clusterkit.HTTPSMutual)
	}
	app, err := open(ck, env, logger)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	var fast front.Fast
	if f, ok := app.(FastApp); ok {
		fast = f.Fast()
	}
	server := front.New(app.Handler(), fast, kvapi.FastLimits, logger,
		append(env.Options.HTTPNames, env.KVAdvertise, env.KVAddr)...)
	served := make(chan error, 1)
	go func() { served <- server.Serve(guarded) }()

	if err := ck.Start(); err != nil {
		return errors.Join(err, shut(server), closeApp(app))
	}
	logger.Info("serving", "node", ck.GetMyNodeID(), "kv", env.KVAddr, "http", env.Options.HTTPAddr)
	select {
	case <-ctx.Done():
	case <-ck.Done():
	case err = <-served:
	}
	stopped := make(chan error, 1)
	go func() { stopped <- ck.Stop() }()
	relieved(ck, withdraw)
	return errors.Join(err, shut(server), <-stopped, closeApp(app))
}

// relieved returns when this node, which stops, is to take no request more: others have taken
// over, partition by partition, and balancers had the time to notice. Requests under way need the
// node until they end, for which it has requestsEnd.
func relieved(ck *clusterkit.ClusterKit, withdraw time.Duration) {
	noticed := time.After(withdraw)
	ctx, cancel := context.WithTimeout(context.Background(), requestsWithin)
	defer cancel()
	leads := func(p *clusterkit.Partition) bool { return p.Primary == ck.GetMyNodeID() }
	for t := ck.Snapshot(); slices.ContainsFunc(t.Partitions, leads); t = ck.Snapshot() {
		if ck.WaitVersion(ctx, t.Version+1) != nil {
			break
		}
	}
	select {
	case <-noticed:
	case <-ck.Done():
	}
}

// listen listens at an address, and waits for DNS where that is a name.
func listen(ctx context.Context, addr string, logger *slog.Logger) (net.Listener, error) {
	var config net.ListenConfig
	for said := false; ; said = true {
		l, err := config.Listen(ctx, "tcp", addr)
		if _, unknown := errors.AsType[*net.DNSError](err); !unknown || ctx.Err() != nil {
			return l, err
		}
		if !said {
			logger.Warn("KV_ADDR is a name that DNS does not know, and is waited for", "kv", addr, "error", err)
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// closeApp closes the store, but does not wait for a disk that hangs: the
// process must end all the same, and say why.
func closeApp(app App) error {
	closed := make(chan error, 1)
	go func() { closed <- app.Close() }()
	select {
	case err := <-closed:
		return err
	case <-time.After(closeWithin):
		return fmt.Errorf("the store was not closed within %v: does its disk hang?", closeWithin)
	}
}

// shut lets requests under way end, but not for long: then they are cut off.
func shut(server *front.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestsWithin)
	defer cancel()
	if server.Shutdown(ctx) != nil {
		return server.Close()
	}
	return nil
}

// Healthcheck asks the node at HTTP_ADDR, on this machine, for GET /health: by
// HTTPS where TLS_HTTP is set, with the node's own certificate.
func Healthcheck(ctx context.Context) error {
	addr := os.Getenv("HTTP_ADDR")
	if addr == "" {
		return errors.New("HTTP_ADDR is required: the address of the node to ask")
	}
	ctx, cancel := context.WithTimeout(ctx, healthWithin)
	defer cancel()
	scheme, transport := "http", &http.Transport{DisableKeepAlives: true}
	if t := tlsFiles(os.Getenv); t != nil && t.HTTP != clusterkit.HTTPPlain {
		var err error
		scheme = "https"
		transport.TLSClientConfig, err = certs.ForClient(t.CA, t.Cert, t.Key, cmp.Or(t.Domain, certs.DefaultDomain))
		if err != nil {
			return fmt.Errorf("TLS_HTTP %s: %w", t.HTTP, err)
		}
	}
	//#nosec G704 -- whoever runs the node says where it is
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+Advertise(addr)+"/health", nil)
	if err != nil {
		return fmt.Errorf("HTTP_ADDR %q: %w", addr, err)
	}
	resp, err := (&http.Client{Transport: transport}).Do(req) //#nosec G704 -- as above
	if err != nil {
		return fmt.Errorf("no node answers at HTTP_ADDR %s: %w", addr, err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200)) // only for the message
		return fmt.Errorf("%s answers %s: %s", req.URL, resp.Status, text)
	}
	return nil
}
