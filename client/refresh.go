package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// maxTopologyBytes limits the response of GET /cluster. The largest possible cluster needs
	// about a third of it.
	maxTopologyBytes = 64 << 20
	// fetchTimeout is the base timeout of one fetch. It is extended while a large response arrives.
	fetchTimeout = 5 * time.Second
	// hedgeDelay is how long a fetch waits for a node's response before it also tries the next node.
	hedgeDelay = 500 * time.Millisecond
	// minFetchInterval is the minimum time between two fetches of one loop. It keeps the client
	// from fetching every version while the topology changes rapidly.
	minFetchInterval = 5 * time.Millisecond
	// minFetchBackoff and maxFetchBackoff bound the delay after a fetch has failed on all nodes.
	minFetchBackoff = 20 * time.Millisecond
	maxFetchBackoff = 2 * time.Second
	// longPollTimeout is how long a node may hold a long poll before it responds.
	longPollTimeout = 30 * time.Second
	// minWatchBackoff and maxWatchBackoff bound the delay after a long poll that ended early
	// without a change.
	minWatchBackoff = 20 * time.Millisecond
	maxWatchBackoff = 30 * time.Second
	// healthyWatchDuration is how long a long poll must last to reset that backoff.
	healthyWatchDuration = 5 * time.Second
	// nodesBeforeSeeds is how many nodes a fetch tries before the seeds. If these fail, the client may be unable
	// to reach any advertised address.
	nodesBeforeSeeds = 2
)

// pollLoop fetches the topology at startup, on Refresh and at the poll interval, until the client
// is closed. After the first success it starts two watchLoops, which deliver most changes. Polling
// is still necessary, because a partitioned node keeps reporting that nothing has changed.
func (c *Client) pollLoop() {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	needWatchers := !c.opts.pollOnly
	failures := 0
	for c.ctx.Err() == nil {
		from, err := c.fetchHedged(c.sources())
		if replaced, ok := errors.AsType[replacedError](err); ok {
			err = c.reportReplacement(replaced)
		} else if err == nil {
			c.clusterChanged.Store(nil)
		}
		c.setFetchError(err)
		if err != nil {
			c.opts.logger.Debug("topology fetch failed on all nodes", "error", err)
			failures++
			wakeup.Sleep(c.ctx, wakeup.Backoff(failures, minFetchBackoff, maxFetchBackoff))
			continue
		}
		failures = 0
		if needWatchers {
			needWatchers = false
			c.mu.Lock()
			c.watches[0].addr = from.addr
			c.mu.Unlock()
			watchers.Go(func() { c.watchLoop(0, from) })
			watchers.Go(func() { c.watchLoop(1, source{}) })
		}
		wakeup.Sleep(c.ctx, minFetchInterval)
		// Add up to 20% of jitter. The + 1 keeps the argument of rand.N positive.
		jitter := rand.N(c.opts.pollInterval/5 + 1) //#nosec G404 -- jitter needs no cryptographic randomness
		select {
		case <-c.refresh:
		case <-time.After(c.opts.pollInterval + jitter):
		case <-c.ctx.Done():
		}
	}
}

// watch is one long poll for the next topology. A client keeps two, on different nodes, because
// a node that hangs cannot report its own failover.
type watch struct {
	addr   string // the node's HTTP address, or "" if this watch has no node
	cancel context.CancelFunc
}

// watchLoop runs c.watches[slot] until the client is closed. It starts with the given source, and
// selects a node again whenever a long poll ends without a change. It backs off if long polls
// end early, so that it does not turn into a busy loop.
func (c *Client) watchLoop(slot int, from source) {
	failures := 0
	for c.ctx.Err() == nil {
		oldRoutes := c.Routes()
		start := c.now()
		ctx, cancel := context.WithCancel(c.ctx)
		c.mu.Lock()
		otherAddr := c.watches[1-slot].addr
		if from.addr == otherAddr {
			from = source{} // The two watches must not use the same node.
		}
		c.watches[slot] = watch{from.addr, cancel}
		c.mu.Unlock()

		updated := false
		if from.addr != "" {
			err := c.fetch(ctx, from, longPollTimeout, func() {})
			updated = err == nil && c.Routes() != oldRoutes
		}
		if updated || c.now()-start >= healthyWatchDuration {
			// Continue quickly. If the node has just crashed, a failover is about to follow.
			failures = 0
			wakeup.Sleep(ctx, minFetchInterval)
		} else {
			failures++
			// If this watch has no node, publish cancels ctx, because new routes may offer one.
			wakeup.Sleep(ctx, wakeup.Backoff(failures, minWatchBackoff, maxWatchBackoff))
		}
		cancel()
		if !updated {
			from = c.nextWatchSource(slot, otherAddr)
		}
	}
}

// nextWatchSource fetches the topology, and returns its source for the next long poll. The result is zero if no
// source responds. Only the first watch uses the seeds, because a seed may be another address of a watched node.
func (c *Client) nextWatchSource(slot int, otherAddr string) source {
	sources := slices.DeleteFunc(c.sources(), func(s source) bool {
		return s.addr == otherAddr || (s.isSeed && slot > 0)
	})
	from, err := c.fetchHedged(sources) // pollLoop reports fetch errors.
	if _, ok := errors.AsType[replacedError](err); ok {
		c.Refresh()
	}
	return from
}

// source is a way to fetch the topology.
type source struct {
	addr   string
	api    apiClient
	isSeed bool
}

// sources returns the active nodes in random order and the seeds, in the order in which to try them.
func (c *Client) sources() []source {
	var addrs []string
	if routes := c.Routes(); routes != nil {
		for _, n := range routes.Nodes {
			if n.Active {
				addrs = append(addrs, n.HTTP)
			}
		}
		//#nosec G404 -- the order only spreads load over the nodes
		rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	}
	c.mu.Lock()
	usesTunnels := len(c.forwarded) > 0 || c.opts.forwarding == ForwardAlways
	c.mu.Unlock()

	var sources []source
	add := func(client apiClient, isSeed bool, addrs []string) {
		for _, addr := range addrs {
			sources = append(sources, source{addr: addr, api: client, isSeed: isSeed})
		}
	}
	first := addrs[:min(len(addrs), nodesBeforeSeeds)]
	if usesTunnels {
		add(c.tunneled, false, first)
	} else {
		add(c.verified, false, first)
		addrs = addrs[len(first):]
	}
	add(c.plain, true, c.seeds)
	if c.opts.forwarding != ForwardAlways {
		add(c.verified, false, addrs)
	}
	return sources
}

// fetchHedged tries the sources in order until one fetch succeeds, and returns that source.
// It uses hedged requests: if a node does not respond within hedgeDelay, the next fetch starts
// while the earlier one continues.
//
// The error is a replacedError if a seed belongs to another cluster, and no source belongs to this one.
// An advertised address proves no replacement, because it may mean something else on the client's network.
func (c *Client) fetchHedged(sources []source) (source, error) {
	ctx, cancelAll := context.WithCancel(c.ctx)
	defer cancelAll()
	// Once a seed has changed its cluster, only the failure of all other fetches is missing, so they start together.
	hedging, startAll := context.WithCancel(ctx)
	defer startAll()
	var fetches sync.WaitGroup
	var replacement atomic.Pointer[otherClusterError]
	errs := make([]error, len(sources))
	started := 0
	for i, from := range sources {
		if ctx.Err() != nil {
			break
		}
		started++
		// headStart is done when this fetch finishes, or after hedgeDelay without a response.
		headStart, startNext := context.WithCancel(hedging)
		hedgeTimer := time.AfterFunc(hedgeDelay, startNext)
		fetches.Go(func() {
			defer startNext()
			defer hedgeTimer.Stop()
			err := c.fetch(ctx, from, 0, func() { hedgeTimer.Stop() })
			if err == nil {
				cancelAll()
				return
			}
			if ctx.Err() == nil {
				c.checks.forgetAddr(from.addr)
			}
			errs[i] = fmt.Errorf("%s: %w", from.addr, err)
			if other, ok := errors.AsType[*otherClusterError](err); ok && from.isSeed {
				replacement.Store(other)
				startAll()
			}
		})
		<-headStart.Done()
	}
	fetches.Wait()
	if c.ctx.Err() != nil {
		return source{}, ErrClosed
	}
	if i := slices.Index(errs[:started], nil); i >= 0 {
		return sources[i], nil
	}
	err := errors.Join(errs...)
	if other := replacement.Load(); other != nil && !errors.Is(err, errStaleNode) {
		return source{}, replacedError{other}
	}
	return source{}, err
}

// url returns the URL of a path in the HTTP API at addr.
func (c *Client) url(addr, path string) string {
	if c.opts.tls != nil {
		return "https://" + addr + path
	}
	return "http://" + addr + path
}

// send sends a request to a node's HTTP API, and adds the token if the node requires it. It must not
// be used for other services, which must not see the token.
//
// The check of the address may be hours old, and seeds have none. So only the challenge of a node obtains the token.
// If the request has streams.ClusterHeader, the nodes of other clusters send no challenge.
func (c *Client) send(client apiClient, req *http.Request) (*http.Response, error) {
	if c.opts.token != "" {
		req.Header.Set(access.HasTokenHeader, "true")
	}
	resp, err := client.Do(req)
	if err != nil || resp.StatusCode != http.StatusUnauthorized || c.opts.token == "" {
		return resp, err
	}
	_, _ = io.CopyN(io.Discard, resp.Body, maxErrorBytes) // The retry can then reuse the connection.
	_ = resp.Body.Close()
	if resp.Header.Get("WWW-Authenticate") != access.TokenChallenge {
		return nil, errForeignChallenge
	}
	// The URL says nothing about the path of a tunnel. openTunnel has checked that path.
	resp, err = clientauth.RetryWithToken(client.Client, req, c.opts.token, c.opts.insecureToken || client.isTunnel)
	if errors.Is(err, clientauth.ErrPlaintext) {
		return nil, &permanentError{errPlaintextToken}
	}
	return resp, err
}

var (
	errPlaintextToken = fmt.Errorf("%w: use WithCertificates or WithSecret, or WithInsecureToken on a trusted network",
		clientauth.ErrPlaintext)
	errForeignChallenge = errors.New("a server that is not a node asks for credentials: " +
		"check the address, and let proxies pass on the header WWW-Authenticate")
	errStaleNode = errors.New("the node is stale")
)

// fetch gets the topology from one node and publishes it. If wait is positive, the request is a long
// poll for the next version. The request is conditional, so an unchanged topology has no body.
// fetch calls onResponse before it downloads the body.
func (c *Client) fetch(ctx context.Context, from source, wait time.Duration, onResponse func()) error {
	ctx, download, cancel := newDownload(ctx, fetchTimeout+wait)
	defer cancel()
	path := "/cluster"
	var etag string
	if routes := c.Routes(); routes != nil {
		etag = routes.etag
		if wait > 0 {
			path = fmt.Sprintf("/cluster?version=%d&wait=%s", routes.Version, wait)
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url(from.addr, path), nil)
	if err != nil {
		return err
	}
	if etag != "" {
		req.Header.Set("If-None-Match", etag)
	}
	if !from.isSeed { // A seed must be able to show that another cluster has replaced this one.
		req.Header.Set(streams.ClusterHeader, c.Routes().ClusterID)
	}
	resp, err := c.send(from.api, req)
	if c.opts.secret != nil && certs.IsDistrust(err) {
		return fmt.Errorf("the node has a different secret: pass the cluster's to WithSecret (%w)", err)
	}
	if err != nil {
		return err
	}
	onResponse()
	defer func() { _ = resp.Body.Close() }()
	switch resp.StatusCode {
	case http.StatusNotModified:
		return nil
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return &permanentError{
			fmt.Errorf("GET /cluster returned %d: use WithSecret, or pass a token to WithAuthToken, and "+
				"any certificate that the cluster requires to WithCertificates; a node without credentials "+
				"serves only its own host, so give it a secret", resp.StatusCode),
		}
	case http.StatusBadRequest:
		return errors.New("GET /cluster returned 400: if the node requires HTTPS, use WithCertificates or WithSecret")
	default:
		return fmt.Errorf("GET /cluster returned %d", resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(download.reader(resp.Body), maxTopologyBytes+1))
	if err != nil {
		return err
	}
	if len(body) > maxTopologyBytes {
		return fmt.Errorf("the topology is larger than %d bytes", maxTopologyBytes)
	}
	if known := c.Routes(); known != nil && known.etag != etag && known.etag == resp.Header.Get("ETag") {
		return nil // A concurrent fetch has already published this version.
	}
	routes, err := parseRoutes(body, c.opts.service)
	if err != nil {
		return err
	}
	routes.etag = resp.Header.Get("ETag")
	routes.canForward = resp.Header.Get(streams.TunnelSupportHeader) != ""
	if err := c.publish(routes); err != nil {
		return err
	}
	if latest := c.routes.Load(); latest.Version > routes.Version && wait == 0 {
		return fmt.Errorf("%w: it has version %d, the client has %d", errStaleNode, routes.Version, latest.Version)
	}
	return nil
}

// parseRoutes decodes the response of GET /cluster.
func parseRoutes(body []byte, service string) (*Routes, error) {
	var doc api.Document
	err := json.Unmarshal(body, &doc)
	if errors.Is(err, version.ErrIncompatible) {
		return nil, &permanentError{fmt.Errorf("client: %w", err)}
	}
	if err != nil {
		return nil, fmt.Errorf("client: GET /cluster: %w: is this a ClusterKit HTTP address?", err)
	}
	return newRoutes(&doc, service)
}

// ErrClusterChanged means that the seeds lead to another cluster than the one that the client has used, and that
// no node of that one responds. The error is a [*ClusterChangedError].
var ErrClusterChanged = errors.New("client: the cluster was replaced by another cluster")

// ClusterChangedError reports a cluster that was redeployed with a new ID. It matches [ErrClusterChanged].
type ClusterChangedError struct {
	// OldID is the ID of the cluster that the client has used, and NewID is that of its replacement.
	OldID, NewID string
}

// Error implements error.
func (e *ClusterChangedError) Error() string {
	return fmt.Sprintf("%v: its ID changed from %s to %s: to use the new cluster, create a new client",
		ErrClusterChanged, e.OldID, e.NewID)
}

// Unwrap returns ErrClusterChanged.
func (e *ClusterChangedError) Unwrap() error { return ErrClusterChanged }

// Err returns a [*ClusterChangedError] while the client's cluster is replaced by another one.
// Otherwise it returns nil. The error ends if a node of the old cluster responds again. Err does not block.
func (c *Client) Err() error {
	if err := c.clusterChanged.Load(); err != nil {
		return err
	}
	return nil
}

// otherClusterError is the error of a fetch that returned the topology of another cluster.
type otherClusterError struct {
	got, want string
}

func (e *otherClusterError) Error() string {
	return fmt.Sprintf("the node belongs to another cluster (%s, want %s)", e.got, e.want)
}

// replacedError means that a seed belongs to another cluster, and that no node of the client's cluster responded.
type replacedError struct{ *otherClusterError }

// reportReplacement makes Err report that another cluster has replaced the client's, and returns that error.
func (c *Client) reportReplacement(replaced replacedError) error {
	changed := &ClusterChangedError{OldID: replaced.want, NewID: replaced.got}
	if previous := c.clusterChanged.Swap(changed); previous == nil {
		c.opts.logger.Error("the cluster was replaced", "old_id", changed.OldID, "new_id", changed.NewID)
	}
	return changed
}
