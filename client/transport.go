package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/transport/peek"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// ownerTimeout is how long a request without a deadline waits for an owner. It outlasts a failover.
	ownerTimeout = 10 * time.Second
	// minOwnerBackoff and maxOwnerBackoff bound the delay between attempts while the routes do not change.
	minOwnerBackoff = 10 * time.Millisecond
	maxOwnerBackoff = 500 * time.Millisecond
)

// Transport returns an http.RoundTripper that sends each request to Node.Addr of the primary of its key. It streams
// both bodies, and supports upgrades such as WebSockets. A running request has no timeout other than its context.
//
// keyOf is called once for each request, and may read up to 1 MiB of the body, like the function of workload.Route.
// It must not return "". Request.PathValue works only in a server, so use the URL. See also [WithHashTags].
//
// The transport repeats a request only if it got no connection, or if ClusterKit has refused it before its handler.
// It keeps trying until the request's deadline, or for 10 s if there is none. A body without GetBody is sent again
// only if it is unread; the header "Expect: 100-continue" keeps it unread until the handler wants it.
//
// Each error wraps its cause, and matches one of these:
//   - [ErrUnavailable]: the request has not run.
//   - [ErrUnknown]: it may have run. The connection broke, the context ended, the client was closed, or the cluster
//     declared the node failed. The same events fail a read of the response's body. An upgraded connection belongs
//     to the caller, and outlasts the last three.
//
// http.Client.Timeout hides these errors, so prefer a context. Any other response is returned as it is, including a
// handler's own 503, and the 502 of a route whose handler may have run.
//
// The node's address replaces the host of the URL, even after a redirect. It is also the Host header, unless
// Request.Host differs from the URL. The transport speaks HTTP/1.1, over TLS if the client or the URL asks for that.
// It never adds the token of WithAuthToken. It is safe for concurrent use.
func (c *Client) Transport(keyOf func(*http.Request) string) http.RoundTripper {
	return &transport{client: c, keyOf: keyOf}
}

type transport struct {
	client *Client
	keyOf  func(*http.Request) string
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(original *http.Request) (*http.Response, error) {
	request := original.Clone(original.Context())
	request.Body = cmp.Or(request.Body, noBody) // As in a server, keyOf may read the body of any request.
	key, request, err := peek.FindKey(request, t.keyOf)
	if err != nil {
		_ = request.Body.Close()
		return nil, outcome.Wrap(ErrUnavailable, err)
	}
	if t.client.opts.hashTags {
		key, _ = ring.HashTag(key)
	}
	call := &delivery{client: t.client, key: key, request: request, body: requestBody{unread: request.Body}}
	response, err := call.run()
	if err == nil {
		response.Request = original
		return response, nil
	}
	call.body.close()
	if call.mayHaveRun || original.Response != nil { // A redirect comes from a handler that has run.
		return nil, outcome.Wrap(ErrUnknown, err)
	}
	return nil, outcome.Wrap(ErrUnavailable, err)
}

// delivery holds the state of one request across its attempts.
type delivery struct {
	client     *Client
	key        string
	request    *http.Request
	body       requestBody
	mayHaveRun bool
}

// run makes attempts until one gets a response or may have run, or until the time for finding an owner is over.
func (d *delivery) run() (*http.Response, error) {
	if d.key == "" {
		return nil, errors.New("the request has no key: make the key function of Transport return one")
	}
	c := d.client
	if c.Routes() == nil {
		ctx, cancel := d.waitScope()
		defer cancel()
		if _, err := c.Ready(ctx); err != nil {
			return nil, err
		}
	}
	changed := c.changedChan()
	response, err := d.attempt()
	if err == nil {
		return response, nil
	}
	// The time starts only now, because a planned move may have held the first attempt back for long.
	ctx, cancel := d.waitScope()
	defer cancel()
	for failures := 1; err != nil; failures++ {
		c.Refresh()
		// Even if the cluster refuses to forward, the next owner may be reachable directly.
		_, isUnreachable := errors.AsType[*unreachableError](err)
		if d.mayHaveRun || (isPermanent(err) && !isUnreachable) {
			return nil, err
		}
		if bodyErr := d.body.rewind(d.request); bodyErr != nil {
			return nil, fmt.Errorf("%w: %w", err, bodyErr)
		}
		select {
		case <-changed:
		case <-time.After(wakeup.Backoff(failures, minOwnerBackoff, maxOwnerBackoff)):
		case <-c.ctx.Done():
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", err, context.Cause(ctx))
		}
		changed = c.changedChan()
		response, err = d.attempt()
	}
	return response, nil
}

// waitScope returns the context that limits the wait for an owner.
func (d *delivery) waitScope() (context.Context, context.CancelFunc) {
	ctx := d.request.Context()
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, ownerTimeout)
}

// attempt sends the request to the current owner.
func (d *delivery) attempt() (*http.Response, error) {
	a, err := d.client.beginAttempt(d.request.Context(), d.key)
	if err != nil {
		return nil, err
	}
	response, err := a.send(d.request, d.body.forAttempt(a.ctx, d.request))
	if err != nil {
		a.end()
		d.mayHaveRun = a.state.Load() == attemptSent
		return nil, fmt.Errorf("%s: %w", a.node.ID, err)
	}
	afterResponse(response, func() {
		a.end()
		d.body.close()
	})
	return response, nil
}
