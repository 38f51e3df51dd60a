package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/timelimit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// callTimeout bounds a call that carries nothing and whose ctx has no deadline.
const callTimeout = 5 * time.Second

// idleConn is how long a connection without calls is kept: calls come in
// bursts, and each connection costs both ends goroutines.
const idleConn = 5 * time.Second

// Client calls other nodes over kept connections. Its methods may be called
// concurrently.
type Client struct {
	http *http.Client
}

// NewClient returns a client that dials through the port.
func NewClient(p *Port) *Client {
	return &Client{http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return p.Dial(ctx, Calls, addr)
		},
		MaxIdleConnsPerHost: 4,
		MaxConnsPerHost:     16,
		IdleConnTimeout:     idleConn,
		DisableCompression:  true,
	}}}
}

// Close closes the kept connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Propose asks the node at addr to commit the entry. See Handler.Propose for
// the errors; of a node that cannot be reached it is a topology.ErrUnavailable.
func (c *Client) Propose(ctx context.Context, addr string, e topology.Entry) (topology.Result, error) {
	body, err := topology.EncodeEntry(e)
	if err != nil {
		return topology.Result{}, err
	}
	var out topology.Result
	err = c.call(ctx, http.MethodPost, addr, pathPropose, body, &out)
	return out, err
}

// Crash tells the node at addr of a crash.
func (c *Client) Crash(ctx context.Context, addr string, crash topology.Crash) error {
	body, err := json.Marshal(crash)
	if err != nil {
		return err
	}
	return c.call(ctx, http.MethodPost, addr, pathCrash, body, nil)
}

// WaitVersion returns nil once the node at addr has applied the version.
func (c *Client) WaitVersion(ctx context.Context, addr string, version uint64) error {
	return c.call(ctx, http.MethodGet, addr, pathWait+"?version="+strconv.FormatUint(version, 10), nil, nil)
}

// loadBytes are more than a packet holds: a node is reached when they are.
const loadBytes = 1500

// Identity asks the node at addr who it is, with full packets both ways. It leaves
// no connection behind: a name may be another node's, or reach none, the next time.
func (c *Client) Identity(ctx context.Context, addr string) (Identity, error) {
	var id Identity
	load := make([]byte, loadBytes)
	_, _ = rand.Read(load) // it never fails; no tunnel compresses it
	err := c.call(ctx, http.MethodPost, addr, pathIdentity, load, &id)
	return id, err
}

// call makes one call. An error before the request could be written is a
// topology.ErrUnavailable; after that the outcome is ErrUnknown.
func (c *Client) call(ctx context.Context, method, addr, path string, body []byte, into any) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timelimit.Within(callTimeout, len(body)))
		defer cancel()
	}
	// Whether a byte of the request left this node decides between "nothing
	// was done" and "unknown".
	var sent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { sent.Store(true) },
	})
	req, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, bytes.NewReader(body))
	if err != nil {
		return topology.OutcomeUnavailable.Errorf("cannot reach %s: %w", addr, err)
	}
	req.Close = path == pathIdentity
	resp, err := c.http.Do(req)
	if err != nil {
		if sent.Load() {
			return topology.OutcomeUnknown.Errorf("no answer from %s: %w", addr, err)
		}
		return topology.OutcomeUnavailable.Errorf("cannot reach %s: %w", addr, err)
	}
	defer func() { _ = resp.Body.Close() }()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	if err != nil {
		return topology.OutcomeUnknown.Errorf("no whole answer from %s: %w", addr, err)
	}
	if resp.StatusCode != http.StatusOK {
		return decodeError(answer)
	}
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(answer, into); err != nil {
		return topology.OutcomeUnknown.Errorf("unreadable answer from %s: %w", addr, err)
	}
	return nil
}
