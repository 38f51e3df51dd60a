package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/failover"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/load"
	"github.com/skshohagmiah/clusterkit/internal/transport/timelimit"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// callTimeout is the timeout of an RPC whose ctx has no deadline. A request body extends it according
// to its size.
const callTimeout = 5 * time.Second

// idleConnTimeout is how long an idle connection stays open. It is short because RPCs come in bursts,
// and each connection costs goroutines on both ends.
const idleConnTimeout = 5 * time.Second

// Client sends RPCs to other nodes over pooled connections. Its methods may be called concurrently.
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
		IdleConnTimeout:     idleConnTimeout,
		DisableCompression:  true,
	}}}
}

// Close closes the idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Propose requests that the node at addr commit the entry. It returns topology.ErrUnavailable if the
// node is unreachable, and topology.ErrUnknown if the response is lost. See Handler.Propose for other
// errors.
func (c *Client) Propose(ctx context.Context, addr string, e fsm.Entry) (fsm.Result, error) {
	body, err := fsm.EncodeEntry(e)
	if err != nil {
		return fsm.Result{}, err
	}
	var out fsm.Result
	err = c.call(ctx, http.MethodPost, addr, pathPropose, body, &out)
	return out, err
}

// Crash sends a crash report to the node at addr.
func (c *Client) Crash(ctx context.Context, addr string, crash fsm.CrashReport) error {
	return c.post(ctx, addr, pathCrash, crash, nil)
}

// WaitServing returns nil once the node at addr serves the requested partitions.
func (c *Client) WaitServing(ctx context.Context, addr string, request ServingRequest) error {
	return c.post(ctx, addr, pathServing, request, nil)
}

// FailoverTiming returns the durations of a failover that the node at addr knows. See Handler.FailoverTiming.
func (c *Client) FailoverTiming(ctx context.Context, addr string, id failover.ID) (failover.Timing, error) {
	var timing failover.Timing
	err := c.post(ctx, addr, pathFailover, id, &timing)
	return timing, err
}

// TakeLoad returns the load that the node at addr has counted since the previous call by any node.
func (c *Client) TakeLoad(ctx context.Context, addr string) (load.Sample, error) {
	var sample load.Sample
	err := c.call(ctx, http.MethodPost, addr, pathLoad, nil, &sample)
	return sample, err
}

// LoadSummary returns the load of the cluster, as the leader at addr describes it.
func (c *Client) LoadSummary(ctx context.Context, addr string) (*load.Summary, error) {
	summary := new(load.Summary)
	if err := c.call(ctx, http.MethodGet, addr, pathSummary, nil, summary); err != nil {
		return nil, err
	}
	return summary, nil
}

// WaitVersion returns nil once the node at addr has applied the version.
func (c *Client) WaitVersion(ctx context.Context, addr string, version uint64) error {
	return c.call(ctx, http.MethodGet, addr, pathWait+"?version="+strconv.FormatUint(version, 10), nil, nil)
}

// paddingBytes exceeds the payload of one packet, so that a padded request fails on a path that drops
// full-size packets (an MTU black hole).
const paddingBytes = 1500

// Identity returns the identity of the node at addr. Both the request and the response are padded to a
// full packet. It closes the connection afterwards, because a DNS name may point to another node next
// time.
func (c *Client) Identity(ctx context.Context, addr string) (Identity, error) {
	var id Identity
	padding := make([]byte, paddingBytes)
	_, _ = rand.Read(padding) // never fails; a tunnel cannot compress random bytes
	err := c.call(ctx, http.MethodPost, addr, pathIdentity, padding, &id)
	return id, err
}

// post performs an RPC whose request is encoded as JSON.
func (c *Client) post(ctx context.Context, addr, path string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return c.call(ctx, http.MethodPost, addr, path, body, result)
}

// call performs one RPC and decodes the response into result, unless result is nil. A transport error
// is topology.ErrUnavailable before a connection was obtained, and topology.ErrUnknown afterwards. A node that
// refuses the protocol version has not read the request, so that error is topology.ErrUnavailable too.
func (c *Client) call(ctx context.Context, method, addr, path string, body []byte, result any) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timelimit.ForSize(callTimeout, len(body)))
		defer cancel()
	}
	// Once the request has a connection, the server may have received and executed it.
	var sent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { sent.Store(true) },
	})
	req, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, bytes.NewReader(body))
	if err != nil {
		return fsm.OutcomeUnavailable.Errorf("cannot reach %s: %w", addr, err)
	}
	req.Close = path == pathIdentity
	resp, err := c.http.Do(req)
	if err != nil {
		if sent.Load() && !errors.Is(err, version.ErrIncompatible) {
			return fsm.OutcomeUnknown.Errorf("no response from %s: %w", addr, err)
		}
		return fsm.OutcomeUnavailable.Errorf("cannot reach %s: %w", addr, err)
	}
	defer func() { _ = resp.Body.Close() }()
	respBody, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	if err != nil {
		return fsm.OutcomeUnknown.Errorf("incomplete response from %s: %w", addr, err)
	}
	if resp.StatusCode != http.StatusOK {
		return decodeError(respBody)
	}
	if result == nil {
		return nil
	}
	if err := json.Unmarshal(respBody, result); err != nil {
		return fsm.OutcomeUnknown.Errorf("cannot decode response from %s: %w", addr, err)
	}
	return nil
}
