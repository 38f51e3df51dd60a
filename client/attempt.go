package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
)

// The states of an attempt. Only in attemptSent may the request have run.
const (
	attemptNew       int32 = iota // net/http checks the request
	attemptDialing                // it waits for a connection
	attemptSent                   // it has got a connection
	attemptAbandoned              // it must not use a connection any longer, or the node has refused it
)

var (
	errOwnerChanged = errors.New("the key has moved to another node")
	errOwnerFailed  = errors.New("the cluster has declared the node failed")
	errConnBroke    = errors.New("the connection broke before the response")
)

// attempt sends a request to one node, on at most one connection.
type attempt struct {
	client *Client
	key    string
	node   *Node
	ctx    context.Context
	cancel context.CancelCauseFunc
	state  atomic.Int32
}

// beginAttempt returns an attempt for the owner of key. New routes and Close may cancel it, until the caller calls end.
func (c *Client) beginAttempt(ctx context.Context, key string) (*attempt, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, &permanentError{ErrClosed}
	}
	if err := c.Err(); err != nil {
		return nil, &permanentError{err}
	}
	p := c.Routes().Locate(key)
	switch {
	case p.Primary == nil || p.Primary.hasFailed:
		return nil, fmt.Errorf("%s has no primary", p.ID)
	case p.Primary.Addr == "":
		return nil, fmt.Errorf("%s has no service %q: add it to Options.Services", p.Primary.ID, c.opts.service)
	}
	a := &attempt{client: c, key: key, node: p.Primary}
	a.ctx, a.cancel = context.WithCancelCause(ctx)
	c.inFlight[a] = struct{}{}
	return a, nil
}

func (a *attempt) end() {
	a.cancel(nil)
	a.client.mu.Lock()
	defer a.client.mu.Unlock()
	delete(a.client.inFlight, a)
}

// review cancels the attempt if new routes show that it waits in vain. A request that was sent survives a move and a
// graceful stop, because the node still finishes or forwards it.
func (a *attempt) review(routes *Routes) {
	node := routes.Node(a.node.ID)
	switch {
	case node != nil && node.hasFailed:
		a.cancel(errOwnerFailed)
	case routes.Locate(a.key).Primary != node && a.state.CompareAndSwap(attemptDialing, attemptAbandoned):
		a.cancel(errOwnerChanged)
	}
}

// send returns the node's response, unless that is a refusal.
func (a *attempt) send(request *http.Request, body io.ReadCloser) (*http.Response, error) {
	id := rand.Text()
	trace := &httptrace.ClientTrace{GetConn: a.getConn, GotConn: a.gotConn}
	out := request.Clone(httptrace.WithClientTrace(a.ctx, trace))
	out.Body = body
	if out.Header != nil { // Otherwise net/http rejects the request.
		out.Header.Set(keyed.AttemptHeader, id)
	}
	if out.Host == out.URL.Host {
		out.Host = "" // The node would respond to a made-up name with status 421.
	}
	out.URL.Host = a.node.Addr
	if a.client.opts.serviceUsesTLS() {
		out.URL.Scheme = "https"
	}

	response, err := a.client.http.Transport.RoundTrip(out)
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case isUntrusted, a.state.Load() == attemptNew && a.ctx.Err() == nil:
		return nil, &permanentError{err}
	case err != nil:
		return nil, cmp.Or(context.Cause(a.ctx), err)
	case response.Header.Get(keyed.RefusedHeader) != id:
		return response, nil
	}
	a.state.Store(attemptAbandoned)
	defer func() { _ = response.Body.Close() }()
	reason, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes)) // The header is the proof.
	return nil, fmt.Errorf("refused with %q", strings.TrimSpace(string(reason)))
}

// getConn runs when net/http looks for a connection. If one breaks, net/http looks for a second, to replay a GET or a
// request with an Idempotency-Key. That request may have run, so the attempt ends instead.
func (a *attempt) getConn(string) {
	if !a.state.CompareAndSwap(attemptNew, attemptDialing) {
		a.cancel(errConnBroke)
	}
}

// gotConn runs before net/http writes to a connection. A canceled context would not stop that write reliably.
func (a *attempt) gotConn(got httptrace.GotConnInfo) {
	if !a.state.CompareAndSwap(attemptDialing, attemptSent) {
		_ = got.Conn.Close()
	}
}
