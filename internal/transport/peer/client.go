package peer

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// callTimeout is the timeout of an RPC whose ctx has no deadline. A request body extends it according
// to its size.
const callTimeout = 5 * time.Second

// Client sends RPCs to other nodes over pooled connections. Its methods may be called concurrently.
type Client struct {
	port *Port

	mu      sync.Mutex
	callees map[string]*callee // by address
}

// NewClient returns a client that dials through the port.
func NewClient(p *Port) *Client {
	return &Client{port: p, callees: make(map[string]*callee)}
}

// Propose requests that the node at addr commit the entry. It returns topology.ErrUnavailable if the
// node is unreachable, and topology.ErrUnknown if the response is lost. See Handler.Propose for other
// errors.
func (c *Client) Propose(ctx context.Context, addr string, e fsm.Entry) (fsm.Result, error) {
	body, err := fsm.EncodeEntry(e)
	if err != nil {
		return fsm.Result{}, err
	}
	return c.fetch[fsm.Result](ctx, addr, methodPropose, proposal{Format: body[0], Entry: body[1:]})
}

// Crash sends a crash report to the node at addr.
func (c *Client) Crash(ctx context.Context, addr string, crash topology.CrashReport) error {
	return c.call(ctx, addr, methodCrash, crash, nil)
}

// WaitServing returns nil once the node at addr serves the requested partitions.
func (c *Client) WaitServing(ctx context.Context, addr string, request ServingRequest) error {
	return c.call(ctx, addr, methodServing, request, nil)
}

// FailoverTiming returns the durations of a failover that the node at addr knows. See Handler.FailoverTiming.
func (c *Client) FailoverTiming(ctx context.Context, addr string, id failover.ID) (failover.Timing, error) {
	return c.fetch[failover.Timing](ctx, addr, methodFailover, id)
}

// FailoverHistory returns the failovers that the node at addr knows. See Handler.FailoverHistory.
func (c *Client) FailoverHistory(ctx context.Context, addr string) ([]failover.Failover, error) {
	return c.fetch[[]failover.Failover](ctx, addr, methodHistory, nil)
}

// TakeLoad returns the load that the node at addr has counted since the previous call by any node.
func (c *Client) TakeLoad(ctx context.Context, addr string) (load.Sample, error) {
	return c.fetch[load.Sample](ctx, addr, methodLoad, nil)
}

// LoadSummary returns the load of the cluster, as the leader at addr describes it.
func (c *Client) LoadSummary(ctx context.Context, addr string) (*load.Summary, error) {
	return c.fetch[*load.Summary](ctx, addr, methodSummary, nil)
}

// WaitVersion returns nil once the node at addr has applied the version.
func (c *Client) WaitVersion(ctx context.Context, addr string, version uint64) error {
	return c.call(ctx, addr, methodWait, version, nil)
}

// methodCompare is unknown to release 0.1.0, which responds with topology.ErrInvalid.
const methodCompare = "compare"

// Compare returns the checksums of the node at addr. See Handler.Compare.
func (c *Client) Compare(ctx context.Context, addr, fork string) (topology.Checksums, error) {
	return c.fetch[topology.Checksums](ctx, addr, methodCompare, fork)
}

// paddingBytes exceeds the payload of one packet, so that a padded request fails on a path that drops
// full-size packets (an MTU black hole).
const paddingBytes = 1500

// Identity returns the identity of the node at addr. Both the request and the response are padded to a
// full packet. It closes the connection afterwards, because a DNS name may point to another node next
// time.
func (c *Client) Identity(ctx context.Context, addr string) (Identity, error) {
	padding := make([]byte, paddingBytes)
	_, _ = rand.Read(padding) // never fails; a tunnel cannot compress random bytes
	return c.fetch[Identity](ctx, addr, methodIdentity, padding)
}

// fetch performs one RPC whose result is a T.
func (c *Client) fetch[T any](ctx context.Context, addr, method string, argument any) (result T, err error) {
	err = c.call(ctx, addr, method, argument, &result)
	return result, err
}

// call performs one RPC and decodes the response into result, unless result is nil. A transport error
// is topology.ErrUnavailable before a connection was obtained, and topology.ErrUnknown afterwards. A node that
// refuses the protocol version has not read the request, so that error is topology.ErrUnavailable too.
func (c *Client) call(ctx context.Context, addr, method string, argument, result any) error {
	body, err := json.Marshal(argument)
	if err != nil {
		return err
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, netutil.TimeoutForSize(callTimeout, len(body)))
		defer cancel()
	}
	node := c.retain(addr)
	defer c.release(node)
	conn, err := c.acquire(ctx, node)
	if err != nil {
		return fsm.OutcomeUnavailable.Errorf("cannot reach %s: %w", addr, err)
	}
	// From here on, the server may have received and executed the request.
	stop := context.AfterFunc(ctx, conn.messages.Close)
	response, err := conn.roundTrip(callRequest{Method: method, Argument: body})
	c.putBack(node, conn, stop() && err == nil && method != methodIdentity)
	switch {
	case errors.Is(err, version.ErrIncompatible):
		return fsm.OutcomeUnavailable.Errorf("cannot reach %s: %w", addr, err)
	case err != nil:
		return fsm.OutcomeUnknown.Errorf("no response from %s: %w", addr, cmp.Or(context.Cause(ctx), err))
	case response.Error != nil:
		return decodeError(*response.Error)
	case result == nil:
		return nil
	}
	if err := json.Unmarshal(response.Result, result); err != nil {
		return fsm.OutcomeUnknown.Errorf("cannot decode response from %s: %w", addr, err)
	}
	return nil
}
