// Package launch runs an example store as a process. It reads the configuration from the
// environment, and starts and stops ClusterKit and the store in the required order.
// It also provides the health check for containers.
package launch

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/skshohagmiah/clusterkit"
)

// Service is the service under which a node registers its KV address.
const Service = "kv"

// healthTimeout limits a health check.
const healthTimeout = 2 * time.Second

// Limits of the HTTP server at KV_ADDR.
const (
	readHeaderTimeout = 5 * time.Second
	readTimeout       = 30 * time.Second
	writeTimeout      = 30 * time.Second
	idleTimeout       = time.Minute
	maxHeaderBytes    = 16 << 10 // fits a 4 KiB key in which every byte is escaped
)

// OpenFunc opens the store and registers its hooks; ClusterKit starts after it. It returns the handler for KV_ADDR,
// which receives requests from before that start until other nodes have taken over during a shutdown.
// A request's context may carry a role, so the handler must pass it to a table or to clusterkit.CheckAccess.
type OpenFunc func(ck *clusterkit.ClusterKit, env Env, logger *slog.Logger) (http.Handler, error)

// Main runs a node until SIGINT or SIGTERM and returns the exit code. With
// -healthcheck it checks the health of a running node instead.
func Main(name string, storage clusterkit.Storage, open OpenFunc) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := func(ctx context.Context) error { return Run(ctx, storage, open) }
	switch {
	case len(os.Args) == 2 && (os.Args[1] == "-healthcheck" || os.Args[1] == "--healthcheck"):
		run = Healthcheck
	case len(os.Args) > 1:
		fmt.Fprintf(os.Stderr, "%s: unknown argument %q: a node is configured by environment variables, "+
			"see README.md; -healthcheck checks a running node\n", name, os.Args[1])
		return 2
	}
	if err := run(ctx); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %s\n", name, printable(err.Error()))
		return 1
	}
	return 0
}

// printable replaces the control characters in text, except for newlines. An error may quote
// another node, which must not be able to send escape sequences to the terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}

// Run serves until ctx is done or the node stops.
func Run(ctx context.Context, storage clusterkit.Storage, open OpenFunc) error {
	env, err := ReadEnv(os.LookupEnv)
	if err != nil {
		return err
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: env.Level}))
	env.Options.Logger = logger
	env.Options.Services = map[string]string{Service: env.KVAdvertise}
	env.Options.Storage = storage
	ck, err := clusterkit.NewClusterKit(env.Options)
	if err != nil {
		return err
	}
	listener, err := listen(ctx, env.KVAddr, logger)
	if err != nil {
		if ctx.Err() != nil {
			return nil // a signal interrupted the wait for DNS
		}
		return fmt.Errorf("KV_ADDR %s: %w (is another process using it? choose another KV_ADDR)", env.KVAddr, err)
	}
	handler, err := open(ck, env, logger)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	if len(env.Options.Security.Roles) > 0 {
		handler = ck.Authenticate(handler) // Otherwise a client could escape its role by sending no credentials.
	}
	server := &http.Server{
		Addr:              env.KVAddr,
		Handler:           handler,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelWarn),
	}

	// Run would not wait for DNS, so the server has its own listener. The node stops it all the same.
	ctx, stop := context.WithCancel(ctx)
	served := make(chan error, 1)
	go func() {
		defer stop()
		served <- ck.Serve(server, listener)
	}()
	err = ck.Run(ctx, nil)
	_ = server.Close() // It is still open if the node did not stop in time.
	if serveErr := <-served; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, serveErr)
	}
	return err
}

// errWindowsAddrUnavailable is WSAEADDRNOTAVAIL, which Windows returns instead of EADDRNOTAVAIL.
const errWindowsAddrUnavailable = syscall.Errno(10049)

// listen listens on addr. While addr is not an address of this machine, for example because DNS is
// stale, it retries every second until ctx is done.
func listen(ctx context.Context, addr string, logger *slog.Logger) (net.Listener, error) {
	var config net.ListenConfig
	for logged := false; ; logged = true {
		l, err := config.Listen(ctx, "tcp", addr)
		_, isDNSError := errors.AsType[*net.DNSError](err)
		mayChange := isDNSError || errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, errWindowsAddrUnavailable)
		if !mayChange || ctx.Err() != nil {
			return l, err
		}
		if !logged {
			logger.Warn("KV_ADDR is not an address of this machine yet; retrying", "kv", addr, "error", err)
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// Healthcheck sends GET /health to the local node at HTTP_BIND_ADDR or HTTP_ADDR, and returns an error
// unless the status is 200. If TLS_HTTP is set, it uses HTTPS and presents the node's own certificate.
func Healthcheck(ctx context.Context) error {
	addr := cmp.Or(os.Getenv("HTTP_BIND_ADDR"), os.Getenv("HTTP_ADDR"))
	if addr == "" {
		return errors.New("HTTP_ADDR is required: set it to the address of the node to check")
	}
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	scheme, transport := "http", &http.Transport{DisableKeepAlives: true}
	if t := tlsFiles(os.Getenv); t != nil && t.HTTP != clusterkit.HTTPPlain {
		var err error
		scheme = "https"
		transport.TLSClientConfig, err = clientTLS(t)
		if err != nil {
			return fmt.Errorf("TLS_HTTP %s: %w", t.HTTP, err)
		}
	}
	//#nosec G704 -- the operator chooses the address
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+Advertise(addr)+"/health", nil)
	if err != nil {
		return fmt.Errorf("HTTP_ADDR %q: %w", addr, err)
	}
	resp, err := (&http.Client{Transport: transport}).Do(req) //#nosec G704 -- as above
	if err != nil {
		return fmt.Errorf("no response from HTTP_ADDR %s: %w", addr, err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200)) // only for the message
		return fmt.Errorf("%s returned %s: %s", req.URL, resp.Status, text)
	}
	return nil
}

// clientTLS returns a configuration that presents the certificate in files, if there is one,
// and accepts only nodes of the cluster. Every node's certificate has the name node.<Domain>.
func clientTLS(files *clusterkit.TLS) (*tls.Config, error) {
	authorities, err := os.ReadFile(files.CA)
	if err != nil {
		return nil, fmt.Errorf("TLS_CA: %w", err)
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS13,
		RootCAs:    x509.NewCertPool(),
		ServerName: "node." + cmp.Or(files.Domain, "clusterkit"),
	}
	if !config.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("TLS_CA %s contains no PEM certificate", files.CA)
	}
	if files.Cert != "" {
		pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
		if err != nil {
			return nil, fmt.Errorf("TLS_CERT and TLS_KEY: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
