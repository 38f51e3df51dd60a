package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/dial"
	"github.com/skshohagmiah/clusterkit/internal/quick"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// Client is a view of one cluster. Its methods may be called concurrently.
type Client struct {
	o       options
	names   *dial.Names // where nodes were last, for when DNS is gone
	http    *http.Client
	current atomic.Pointer[Map]
	refresh chan struct{} // cap 1: the map is known to be old
	began   time.Time
	turn    atomic.Uint64

	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu      sync.Mutex
	changed chan struct{} // closed at the next map, and the next trouble
	trouble error         // why the last round of nodes brought no map; nil if it did
	nodes   map[string]*circuit
	budget  budget
	closers []io.Closer
	watches [2]watch
}

type options struct {
	service   string
	tls       *tls.Config
	files     func() (*tls.Config, error) // reads those of WithCertificates
	token     string
	clear     bool // the token may be heard
	proxy     func(*http.Request) (*url.URL, error)
	logger    *slog.Logger
	poll      time.Duration
	attempt   time.Duration
	policy    ReadPolicy
	conns     int
	dial      func(ctx context.Context, network, addr string) (net.Conn, error)
	noStreams bool
}

// Option changes a default.
type Option func(*options)

// WithService says which of the nodes' services requests go to: Target.Addr is
// its address. Default: the nodes' own HTTP address.
func WithService(name string) Option { return func(o *options) { o.service = name } }

// WithTLS speaks HTTPS to the nodes' cluster API, under the given configuration.
// HTTP returns a client that uses it too. Nodes are dialled by addresses, and
// certificates of `clusterkit cert` need not name these: see WithCertificates.
func WithTLS(c *tls.Config) Option { return func(o *options) { o.tls = c } }

// WithCertificates is WithTLS for nodes whose certificates `clusterkit cert`
// has made: whoever answers must be a node by the authority of the PEM file ca,
// whatever its address. cert and key are the files of the client's own
// certificate, for clusters whose API asks for one, and "" otherwise; domain is
// TLS.Domain, "" for its default. The files are read once, by New.
func WithCertificates(ca, cert, key, domain string) Option {
	load := func() (*tls.Config, error) {
		if (cert == "") != (key == "") {
			return nil, errors.New("cert and key belong together: name both files, or neither")
		}
		return certs.ForClient(ca, cert, key, cmp.Or(domain, certs.DefaultDomain))
	}
	return func(o *options) { o.files = load }
}

// WithAuthToken gives the client the cluster's token, that of Options.AuthToken. It is
// shown to the cluster API of nodes that ask for it, and to no other service of
// theirs: by TLS, or on this machine. Default: none.
func WithAuthToken(token string) Option { return func(o *options) { o.token = token } }

// WithTokenInClear shows the token also to nodes on other machines that speak plain
// HTTP, and so to everybody on the way.
func WithTokenInClear() Option { return func(o *options) { o.clear = true } }

// WithProxy has requests go through the proxies that the function names, for example
// http.ProxyFromEnvironment. Default: through none.
func WithProxy(proxy func(*http.Request) (*url.URL, error)) Option {
	return func(o *options) { o.proxy = proxy }
}

// WithLogger has changes and troubles logged. Default: nothing is.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.logger = l } }

// WithPollInterval sets how often any node is asked whether the map has changed, whatever is
// told. Default 30 s, with a fifth of jitter.
func WithPollInterval(d time.Duration) Option { return func(o *options) { o.poll = d } }

// WithAttemptTimeout bounds one attempt of Do. Default 2 s.
func WithAttemptTimeout(d time.Duration) Option { return func(o *options) { o.attempt = d } }

// WithReadPolicy says where reads go. Default ReadPrimary.
func WithReadPolicy(p ReadPolicy) Option { return func(o *options) { o.policy = p } }

// WithConnections sets how many idle connections are kept to each node: about
// the number of concurrent requests. Default 64.
func WithConnections(n int) Option { return func(o *options) { o.conns = n } }

// WithDialer replaces the machine's network.
func WithDialer(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// WithoutEvents polls only: for networks whose proxies end requests that wait.
func WithoutEvents() Option { return func(o *options) { o.noStreams = true } }

// ReadPolicy says which replica a read asks.
type ReadPolicy uint8

const (
	// ReadPrimary asks the primary alone.
	ReadPrimary ReadPolicy = iota
	// ReadAny asks the in-sync replicas in turn.
	ReadAny
)

// New returns a client of the cluster that the seeds belong to: host:port of
// the cluster API of any nodes. It does not wait for them; the first request
// does, or Ready. The error names what is wrong with the arguments.
func New(seeds []string, opts ...Option) (*Client, error) {
	o := options{poll: 30 * time.Second, attempt: 2 * time.Second, conns: 64, logger: slog.New(slog.DiscardHandler)}
	for _, opt := range opts {
		opt(&o)
	}
	if len(seeds) == 0 {
		return nil, errors.New("client: seeds is empty: name the HTTP address of at least one node, " +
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
	if o.files != nil {
		var err error
		if o.tls, err = o.files(); err != nil {
			return nil, fmt.Errorf("client: WithCertificates: %w", err)
		}
	}
	transport := &http.Transport{
		Proxy: o.proxy, TLSClientConfig: o.tls, DialContext: o.dial,
		MaxIdleConnsPerHost: o.conns, IdleConnTimeout: 90 * time.Second,
		TLSHandshakeTimeout: 5 * time.Second, ForceAttemptHTTP2: o.tls != nil,
	}
	names := dial.New(dial.Machine)
	if o.dial == nil {
		transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			conn, err := names.Dial(ctx, (&net.Dialer{KeepAlive: 15 * time.Second}).DialContext, network, addr)
			if err != nil {
				return nil, err
			}
			return quick.Conn(conn), nil
		}
	}
	c := &Client{
		o: o, names: names, http: &http.Client{
			Transport:     transport,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		refresh: make(chan struct{}, 1), began: time.Now(), changed: make(chan struct{}),
		nodes:  make(map[string]*circuit),
		budget: budget{tokens: budgetMax},
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.tasks.Go(func() { c.follow(seeds) })
	return c, nil
}

// validate names what is wrong with the options.
func (o *options) validate() error {
	switch {
	case o.poll <= 0:
		return fmt.Errorf("client: WithPollInterval(%v): use a time above 0", o.poll)
	case o.attempt <= 0:
		return fmt.Errorf("client: WithAttemptTimeout(%v): use a time above 0", o.attempt)
	case o.conns <= 0:
		return fmt.Errorf("client: WithConnections(%d): use a number above 0", o.conns)
	case o.policy > ReadAny:
		return fmt.Errorf("client: WithReadPolicy(%d): use ReadPrimary or ReadAny", o.policy)
	case strings.ContainsAny(o.token, "\r\n"):
		return errors.New("client: WithAuthToken: a token has no line breaks: trim it")
	case o.tls != nil && o.files != nil:
		return errors.New("client: WithTLS and WithCertificates exclude each other: use one")
	}
	return nil
}

// Close ends everything that the client has begun, and returns when no
// goroutine of it is left. Requests under way fail.
func (c *Client) Close() {
	c.mu.Lock()
	c.cancel()
	attached := c.closers
	c.closers = nil
	c.mu.Unlock() // nothing begins from here on
	for _, a := range attached {
		if err := a.Close(); err != nil {
			c.o.logger.Warn("cannot close what is attached to the client", "error", err)
		}
	}
	c.tasks.Wait()
	c.http.CloseIdleConnections()
	c.names.Close()
}

// Attach has something live with the client, which Close closes, and returns it. A client
// has one of each type: if there is one already, it returns that. After Close it is closed
// at once.
func (c *Client) Attach(a io.Closer) io.Closer {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, other := range c.closers {
		if reflect.TypeOf(other) == reflect.TypeOf(a) {
			return other
		}
	}
	if c.ctx.Err() != nil {
		_ = a.Close() // nobody has used it
		return a
	}
	c.closers = append(c.closers, a)
	return a
}

// HTTP returns the client's HTTP client: keep-alive connections to every node,
// as many as WithConnections says, no redirects, no timeout of its own. Use it
// for requests to the nodes; it is closed with the client.
func (c *Client) HTTP() *http.Client { return c.http }

// Map returns the newest map, or nil before there is one.
func (c *Client) Map() *Map { return c.current.Load() }

// Ready returns the map, and waits for it if there is none yet. It does not
// wait when the nodes answer what waiting cannot change: ErrIncompatible, or
// that they do not know the client's token. See Do for the other errors, which
// say what each node answered last.
func (c *Client) Ready(ctx context.Context) (*Map, error) {
	return c.WaitVersion(ctx, 0)
}

// WaitVersion is Ready for a map that has at least the version.
func (c *Client) WaitVersion(ctx context.Context, version uint64) (*Map, error) {
	for {
		c.mu.Lock()
		changed, trouble := c.changed, c.trouble
		c.mu.Unlock()
		if m := c.current.Load(); m != nil && m.Version >= version {
			return m, nil
		}
		if _, final := errors.AsType[*permanentError](trouble); final {
			return nil, fmt.Errorf("%w: %w", ErrNoMap, trouble)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if trouble != nil {
				return nil, fmt.Errorf("%w: %w: %w", ErrNoMap, trouble, ctx.Err())
			}
			return nil, fmt.Errorf("%w: %w", ErrNoMap, ctx.Err())
		case <-c.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// troubled notes why no node has answered with a map; nil that one has.
func (c *Client) troubled(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.trouble = err; err != nil && c.current.Load() == nil {
		c.announce()
	}
}

// announce wakes whoever waits for a map. The caller holds mu.
func (c *Client) announce() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// next returns a channel that is closed when the next map arrives.
func (c *Client) next() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// Refresh says that the map is known to be old: it is fetched again at once.
// It does not wait.
func (c *Client) Refresh() { wakeup.Signal(c.refresh) }

// publish makes a map the current one, unless it is older.
func (c *Client) publish(m *Map) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.current.Load()
	if old != nil && old.ClusterID == m.ClusterID && m.Version <= old.Version {
		return
	}
	c.current.Store(m)
	for _, w := range c.watches {
		if w.abandon != nil && !m.active(w.addr) {
			w.abandon() // its cluster has given the node up, of which it may never hear
		}
	}
	for id := range c.nodes {
		if m.Node(id) == nil {
			delete(c.nodes, id)
		}
	}
	c.announce()
}

// now is the time on the client's clock.
func (c *Client) now() time.Duration { return time.Since(c.began) }
