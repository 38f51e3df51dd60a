package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/rawconn"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/resources"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
	"github.com/skshohagmiah/clusterkit/internal/util/switches"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const defaultPollInterval = 30 * time.Second

// Settings of the HTTP transport.
const (
	dialTimeout         = time.Second
	tcpKeepAlive        = 15 * time.Second
	tlsHandshakeTimeout = 5 * time.Second
	idleConnTimeout     = 90 * time.Second
	// maxIdleConns is the limit for each node. A pool grows only to the number of concurrent requests.
	maxIdleConns = 1024
)

// Client routes requests to the nodes of one cluster. Create it with New and release it with
// Close. Its methods may be called concurrently.
type Client struct {
	// sharedResources holds the connections of the tables that package replica has dialed through this client.
	sharedResources //nolint:unused // package resources uses it through a promoted method

	opts      options
	logQueue  *guard.Queue   // between opts.logger and the application's logger
	dnsCache  *dial.Resolver // remembers resolved addresses, in case DNS fails
	seeds     []string
	routes    atomic.Pointer[Routes]
	refresh   chan struct{} // capacity 1; tells pollLoop that the routes are stale
	createdAt time.Time

	http            *http.Client // for the application; it uses DialContext
	plain           apiClient    // dials an address without a check: for seeds, and for the check itself
	verified        apiClient    // dials a node's advertised address after a check
	tunneled        apiClient    // reaches a node through a seed
	firstSeed       atomic.Int64 // the index of the seed to ask for the next tunnel
	reachedDirectly atomic.Bool  // a node has responded at its advertised address
	checks          identityChecks

	clusterChanged atomic.Pointer[ClusterChangedError] // see Err

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup // background goroutines and dials

	mu       sync.Mutex
	changed  chan struct{}         // closed and replaced by notifyWaiters
	fetchErr error                 // the result of the last fetch in pollLoop
	inFlight map[*attempt]struct{} // the attempts of Transport, until their responses end
	watches  [2]watch              // the long polls, one for each watchLoop
	// forwarded has the nodes whose latest connection was forwarded, by ID. The value is the time from
	// which direct connections get their head start again.
	forwarded map[string]time.Duration
}

// options holds the values that Option functions set.
type options struct {
	service        string
	tls            *tls.Config
	loadTLS        func() (*tls.Config, error) // reads the files of WithCertificates
	secret         *string                     // nil without WithSecret
	token          string
	insecureToken  bool // allows sending the token over plain HTTP
	logger         *slog.Logger
	pollInterval   time.Duration
	hashTags       bool
	dial           func(ctx context.Context, network, addr string) (net.Conn, error)
	pollOnly       bool
	tracerProvider trace.TracerProvider
	forwarding     Forwarding
}

// Option configures a Client. Pass options to New.
type Option func(*options)

// WithService selects the entry of the nodes' Options.Services that becomes Node.Addr. Default: the entry "http",
// which ClusterKit.Run publishes for its server, or else the node's HTTPAddr, which ClusterKit.Mount serves.
func WithService(name string) Option { return func(o *options) { o.service = name } }

// WithSecret takes the cluster's Security.Secret, in the same form. The client uses HTTPS, verifies that each server is
// a node, and has the rights of an operator. It never sends the secret. Give it both secrets throughout a rotation.
//
// A holder of the secret can also act as a node. For a program that must not, use WithCertificates with the output of
// "clusterkit keys show ca", and WithAuthToken with the token of a role. WithSecret excludes both, and WithTLS.
//
// Transport uses TLS too, which the servers of Run and Mount accept. With WithService it follows the request's URL,
// because the secret does not change the program's other servers.
func WithSecret(secret string) Option { return func(o *options) { o.secret = &secret } }

// WithTLS uses HTTPS with the given configuration for the nodes' HTTP API, Transport and Client.HTTP.
// Do not modify the configuration afterwards. Certificates from "clusterkit cert" may not contain
// the nodes' addresses, so use WithCertificates for those.
func WithTLS(c *tls.Config) Option { return func(o *options) { o.tls = guardTLS(c) } }

// WithCertificates uses HTTPS with files from "clusterkit keys show ca" or "clusterkit cert". The server must present a
// node certificate from a CA in the PEM file ca. The client does not check its host name.
//
// cert and key are the PEM files of the client's own certificate, or both empty if the cluster
// requires none. domain is the cluster's TLS.Domain, or empty for the default. New reads the files
// once.
func WithCertificates(ca, cert, key, domain string) Option {
	load := func() (*tls.Config, error) {
		if (cert == "") != (key == "") {
			return nil, errors.New("only one of cert and key is set: pass both files or neither")
		}
		return clientauth.LoadTLS(ca, cert, key, cmp.Or(domain, credential.DefaultDomain))
	}
	return func(o *options) { o.loadTLS = load }
}

// WithAuthToken sets the operators' token. The client sends it only to a node's HTTP API,
// only when the node requires it, and only over TLS or to the local machine. It may also be the token of a role.
// If a node rejects it, calls fail with ErrDenied, and the client tries no other credentials. Default: none.
func WithAuthToken(token string) Option { return func(o *options) { o.token = setting.Trim(token) } }

// WithInsecureToken also allows sending the token to other machines over plain HTTP.
// An eavesdropper on the network can then read it.
func WithInsecureToken() Option { return func(o *options) { o.insecureToken = true } }

// WithLogger sets the logger, which must not be nil. Default: the client does not log.
// A handler that blocks delays the client by 10 ms, and Close by 1 s.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.logger = l } }

// WithTracerProvider turns on OpenTelemetry tracing for the tables that replica.Dial creates with this client.
// Default: no tracing, even if the program has set a global provider.
func WithTracerProvider(p trace.TracerProvider) Option {
	return func(o *options) { o.tracerProvider = p }
}

// TracerProvider returns the argument of WithTracerProvider, or nil.
func (c *Client) TracerProvider() trace.TracerProvider { return c.opts.tracerProvider }

// WithPollInterval sets how often the client fetches the topology, in addition to long polling.
// The client adds up to 20% of jitter. Default: 30 s.
func WithPollInterval(d time.Duration) Option { return func(o *options) { o.pollInterval = d } }

// WithHashTags makes Transport hash only the hash tag of a key. Use it if the route has workload.WithHashTags.
func WithHashTags() Option { return func(o *options) { o.hashTags = true } }

// WithDialer replaces the function that opens TCP connections. The client calls it concurrently.
func WithDialer(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// WithoutEvents disables long polling, for networks whose proxies abort long requests. The client
// then refreshes its routes only at the poll interval and after a failed attempt.
func WithoutEvents() Option { return func(o *options) { o.pollOnly = true } }

// New returns a client for the cluster that the seeds belong to. A seed is the host:port of any
// node's HTTP API, or of a load balancer or port mapping that leads to one; see [Forwarding].
//
// New does not wait for a connection; Ready and the first request do. The error
// describes an invalid argument. The caller must close the client.
func New(seeds []string, opts ...Option) (*Client, error) {
	o := options{
		pollInterval: defaultPollInterval,
		logger:       slog.New(slog.DiscardHandler),
	}
	for _, opt := range opts {
		opt(&o)
	}
	seeds = setting.List(strings.Join(seeds, ",")) // The program may have split a variable with a last comma.
	if len(seeds) == 0 {
		return nil, errors.New("client: seeds is empty: pass the HTTP address of at least one node, " +
			"for example 10.0.0.1:8080")
	}
	for _, s := range seeds {
		if _, port, err := net.SplitHostPort(s); err != nil || port == "" {
			return nil, fmt.Errorf("client: seed %q: use host:port, for example 10.0.0.1:8080", s)
		}
	}
	if err := o.validate(); err != nil {
		return nil, err
	}
	if err := switches.Check(); err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	if err := o.prepareTLS(); err != nil {
		return nil, err
	}
	c := &Client{
		opts:      o,
		dnsCache:  dial.NewResolver(dial.SystemLookup),
		seeds:     seeds,
		refresh:   make(chan struct{}, 1),
		createdAt: time.Now(),
		changed:   make(chan struct{}),
		checks:    identityChecks{byNode: make(map[string]*identityCheck)},
		inFlight:  make(map[*attempt]struct{}),
		forwarded: make(map[string]time.Duration),
	}
	c.opts.logger, c.logQueue = guard.Logger(o.logger)
	c.http = c.newServiceClient()
	c.plain = c.newAPIClient(c.dialTCP, false)
	c.verified = c.newAPIClient(c.dialVerified, false)
	c.tunneled = c.newAPIClient(c.dialTunneled, true)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.tasks.Go(c.pollLoop)
	return c, nil
}

// apiClient is a pool of HTTP connections that are all opened in the same way.
type apiClient struct {
	*http.Client
	// isTunnel is true if the connections are tunnels through a seed.
	isTunnel bool
}

// newServiceClient returns the application's pool. It avoids HTTP/2, which repeats requests by rules of its own.
func (c *Client) newServiceClient() *http.Client {
	// A dial sends requests of its own. With the attempt's context, they would trigger the attempt's trace.
	dial := func(_ context.Context, network, addr string) (net.Conn, error) {
		return c.DialContext(c.ctx, network, addr)
	}
	pool := c.newAPIClient(dial, false).Client
	transport := pool.Transport.(*http.Transport)
	transport.ExpectContinueTimeout = ownerTimeout
	if transport.TLSClientConfig != nil {
		transport.TLSClientConfig.NextProtos = nil
	}
	return pool
}

// newAPIClient returns a pool that opens its connections with dial. It speaks HTTP/1.1, which can upgrade a connection.
func (c *Client) newAPIClient(
	dial func(ctx context.Context, network, addr string) (net.Conn, error), isTunnel bool,
) apiClient {
	transport := &http.Transport{
		TLSClientConfig: c.opts.tls.Clone(), DialContext: dial,
		MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout,
		TLSHandshakeTimeout: tlsHandshakeTimeout,
	}
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return apiClient{&http.Client{Transport: transport, CheckRedirect: noRedirects}, isTunnel}
}

// dialTCP opens a direct connection. If the dial or the connection fails, the address needs a new check.
func (c *Client) dialTCP(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := c.dialSocket(ctx, network, addr)
	if err == nil {
		return observe(conn, func() { c.checks.forgetAddr(addr) }), nil
	}
	if !errors.Is(ctx.Err(), context.Canceled) {
		c.checks.forgetAddr(addr)
	}
	return nil, err
}

// dialSocket dials with the function of WithDialer, or with the default.
func (c *Client) dialSocket(ctx context.Context, network, addr string) (net.Conn, error) {
	if c.opts.dial != nil {
		return callOption(func() (net.Conn, error) { return c.opts.dial(ctx, network, addr) })
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	dialer := net.Dialer{KeepAlive: tcpKeepAlive}
	conn, err := c.dnsCache.Dial(ctx, dialer.DialContext, network, addr)
	if err != nil {
		return nil, err
	}
	return rawconn.Wrap(conn), nil
}

// closeIdleConnections closes the idle connections of all pools.
func (c *Client) closeIdleConnections() {
	for _, pool := range []*http.Client{c.http, c.plain.Client, c.verified.Client, c.tunneled.Client} {
		pool.CloseIdleConnections()
	}
}

// validate returns an error for the first invalid option.
func (o *options) validate() error {
	switch {
	case o.pollInterval <= 0:
		return fmt.Errorf("client: WithPollInterval(%v): use a positive duration", o.pollInterval)
	case o.forwarding > ForwardNever:
		return fmt.Errorf("client: WithForwarding(%d): use ForwardAuto, ForwardAlways or ForwardNever", o.forwarding)
	case strings.ContainsAny(o.token, "\r\n"):
		return errors.New("client: WithAuthToken: the token contains a line break: copy it onto one line")
	case o.tls != nil && o.loadTLS != nil:
		return errors.New("client: WithTLS and WithCertificates exclude each other: use one")
	case o.secret != nil && (o.tls != nil || o.loadTLS != nil || o.token != ""):
		return errors.New("client: WithSecret makes the client an operator, and excludes WithTLS, WithCertificates " +
			"and WithAuthToken: for fewer rights, replace it with the output of `clusterkit keys show ca`")
	}
	return nil
}

// prepareTLS sets o.tls from the files of WithCertificates, or from the secret.
func (o *options) prepareTLS() (err error) {
	switch {
	case o.loadTLS != nil:
		if o.tls, err = o.loadTLS(); err != nil {
			return fmt.Errorf("client: WithCertificates: %w", err)
		}
	case o.secret != nil:
		secrets, err := credential.ParseSecrets(*o.secret)
		if err == nil {
			o.tls, err = clientauth.DeriveTLS(secrets, false)
		}
		if err != nil {
			return fmt.Errorf("client: WithSecret: %w", err)
		}
	}
	return nil
}

// serviceUsesTLS reports whether Transport uses TLS, whatever the scheme of a URL is.
func (o *options) serviceUsesTLS() bool { return o.tls != nil && (o.secret == nil || o.service == "") }

// Close cancels the requests in flight, closes the tables that were dialed through the
// client, and waits for the client's goroutines to exit. It returns the errors of closing those
// tables. Further calls return nil.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel() // No request can start after this point.
	for a := range c.inFlight {
		a.cancel(ErrClosed)
	}
	c.mu.Unlock()
	err := resources.Close(c)
	c.tasks.Wait()
	c.closeIdleConnections()
	c.dnsCache.Close()
	c.logQueue.Flush()
	return err
}

// beginRequest registers a dial that Close must wait for. It returns false after Close.
// Otherwise the caller must call c.tasks.Done when the dial finishes.
func (c *Client) beginRequest() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.tasks.Add(1)
	return true
}

// sharedResources gives the embedded resources.Slot an unexported field name.
type sharedResources = resources.Slot //nolint:unused // Client embeds it

// HTTP returns an HTTP/1.1 client for requests to a node of the caller's choice. It uses this client's
// TLS settings and DialContext, follows no redirects, and has no timeout. Close closes its
// idle connections.
func (c *Client) HTTP() *http.Client { return c.http }

// Routes returns the latest routes, or nil if the client has none yet. It does not block.
// The result is immutable and shared: do not modify it.
func (c *Client) Routes() *Routes { return c.routes.Load() }

// Ready waits until the client has routes, and returns them.
//
// The error is ErrClosed, ErrClusterChanged, or ErrNoRoutes with the last failure of each node. ErrNoRoutes
// wraps ctx.Err() after a timeout or cancellation. Ready fails without waiting if retrying cannot help,
// as with ErrIncompatible or a rejected token.
func (c *Client) Ready(ctx context.Context) (*Routes, error) {
	return c.WaitVersion(ctx, 0)
}

// WaitVersion is like Ready, but waits for routes with at least the given topology version.
func (c *Client) WaitVersion(ctx context.Context, version uint64) (*Routes, error) {
	for {
		c.mu.Lock()
		changed := c.changed
		fetchErr := c.fetchErr
		c.mu.Unlock()
		if err := c.Err(); err != nil {
			return nil, err
		}
		routes := c.routes.Load()
		if routes != nil && routes.Version >= version {
			return routes, nil
		}
		if isPermanent(fetchErr) {
			return nil, fmt.Errorf("%w: %w", ErrNoRoutes, fetchErr)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if fetchErr != nil {
				return nil, fmt.Errorf("%w: %w: %w", ErrNoRoutes, fetchErr, ctx.Err())
			}
			return nil, fmt.Errorf("%w: %w", ErrNoRoutes, ctx.Err())
		case <-c.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// setFetchError records the result of a fetch. It wakes WaitVersion if that may have to return
// the error: while the client has no routes, or if the cluster was replaced.
func (c *Client) setFetchError(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fetchErr = err
	if err != nil && (c.routes.Load() == nil || errors.Is(err, ErrClusterChanged)) {
		c.notifyWaiters()
	}
}

// notifyWaiters wakes the goroutines that wait for new routes. The caller must hold c.mu.
func (c *Client) notifyWaiters() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// changedChan returns a channel that is closed when new routes arrive.
func (c *Client) changedChan() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// Refresh makes the client fetch the topology immediately. Call it when the routes appear to be
// stale. It does not block.
func (c *Client) Refresh() { wakeup.Signal(c.refresh) }

// publish installs new routes, unless the current ones are at least as recent. It returns an error if they belong
// to another cluster.
func (c *Client) publish(routes *Routes) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.routes.Load()
	if old != nil && old.ClusterID != routes.ClusterID {
		return &otherClusterError{got: routes.ClusterID, want: old.ClusterID}
	}
	if old != nil && routes.Version <= old.Version {
		return nil
	}
	c.routes.Store(routes)
	c.checks.review(routes)
	for _, w := range c.watches {
		if w.cancel != nil && !routes.isActiveAddr(w.addr) {
			// The watched node is down, or the watch has no node. A down node may be partitioned,
			// and would then never report a change.
			w.cancel()
		}
	}
	for a := range c.inFlight {
		a.review(routes)
	}
	maps.DeleteFunc(c.forwarded, func(id string, _ time.Duration) bool { return routes.Node(id) == nil })
	c.notifyWaiters()
	return nil
}

// now returns the monotonic time since New.
func (c *Client) now() time.Duration { return time.Since(c.createdAt) }

// guardTLS returns a copy of c in which a fault of a certificate callback fails only the handshake.
// Package net/http runs handshakes on its own goroutines, where a panic would end the process.
func guardTLS(c *tls.Config) *tls.Config {
	if c == nil {
		return nil
	}
	guarded := c.Clone()
	if get := c.GetClientCertificate; get != nil {
		guarded.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return callOption(func() (*tls.Certificate, error) { return get(request) })
		}
	}
	if verify := c.VerifyPeerCertificate; verify != nil {
		guarded.VerifyPeerCertificate = func(raw [][]byte, chains [][]*x509.Certificate) error {
			return guard.Isolate(func() error { return verify(raw, chains) })
		}
	}
	if verify := c.VerifyConnection; verify != nil {
		guarded.VerifyConnection = func(state tls.ConnectionState) error {
			return guard.Isolate(func() error { return verify(state) })
		}
	}
	return guarded
}

// callOption calls a function of the application, and converts a fault to an error. It returns an ordinary
// error unchanged, because net/http looks at its type.
func callOption[T any](f func() (T, error)) (result T, err error) {
	guarded := guard.Isolate(func() error {
		result, err = f()
		return err
	})
	if guard.FaultOf(guarded) != nil {
		return result, guarded
	}
	return result, err
}
