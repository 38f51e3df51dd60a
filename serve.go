package clusterkit

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Run runs the node and the application's HTTP server until ctx is done, and then stops both, so that a rolling
// restart fails no request. Declare tables and register hooks before you call it. A typical main function ends with:
//
//	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
//	defer stop()
//	return ck.Run(ctx, &http.Server{Addr: ":9080", Handler: mux, ReadHeaderTimeout: 5 * time.Second})
//
// Run listens on server.Addr, and calls [ClusterKit.Serve] and Start. The server accepts requests before the node is
// ready, so point your load balancer's probe at GET /ready of Options.HTTPAddr. Run also publishes the server's address
// for client.Transport. Set Options.Services["http"] instead if clients use a proxy, or if you call Start first.
//
// When ctx is done, Run calls [ClusterKit.Shutdown] with Options.ShutdownTimeout. With a Withdraw of 4 s, the node
// fails its probe, hands over its partitions, and accepts requests for another 4 s. Those in flight then have until 24
// s after the signal. So do not return ctx from server.BaseContext, which would cancel them.
//
// Pass a nil server if the program has none. If you run a server yourself, stop it before you cancel ctx.
//
// Run returns nil after ctx is done, and after Stop, Leave or server.Shutdown. It only logs an incomplete handover,
// because the other nodes take over regardless. If Start, the node or the server fails, Run stops the rest and returns
// that error. ErrInvalid names a setting to change, and ErrStopped means that the node had stopped before the call.
func (c *ClusterKit) Run(ctx context.Context, server *http.Server, options ...WorkloadOption) error {
	return textcheck.EscapeError(c.node.Run(ctx, server, requestGrace("Run", options)))
}

// Serve runs the application's HTTP server on l, with the node's TLS settings, until the node stops it gracefully.
// [ClusterKit.Run] calls it. Call it yourself, before or after Start, for a listener of your own or a second server:
//
//	go ck.Serve(&http.Server{Handler: adminMux, ReadHeaderTimeout: 5 * time.Second}, listener)
//
// Serve blocks, and closes l. Like http.Server.Serve, it returns http.ErrServerClosed as soon as the stop begins; wait
// for the requests in flight with [ClusterKit.Done]. A handler must therefore call Stop or Leave in a new goroutine,
// and close a hijacked connection when its request's context ends. Serve modifies server, so a second call with it
// returns ErrInvalid. Any other error reports unusable certificate files or a failed listener.
//
// Your handlers are open to every client; see [ClusterKit.Authenticate] and docs/security.md. Serve sets no timeouts,
// and ignores server.TLSConfig. It adds these protections:
//
//   - With Security.Secret or Security.TLS, it offers the node's certificate. TLS.HTTP says whether clients must use
//     TLS. A client's certificate gives its request that role.
//   - A browser's request from another origin gets status 403 if it could change state, unless
//     Security.TrustedOrigins lists the origin. Check WebSocket handshakes yourself.
//   - Of the connections without a certificate, at most 10,000 stay open. A new one evicts the longest idle.
//   - Against DNS rebinding, a server on loopback refuses plain HTTP for a name that is not in Security.HTTPNames.
//     Another server adds the header Clusterkit-Unknown-Host, so that your handler can refuse the request.
//
// For HTTP/2, which gRPC needs, call server.Protocols.SetUnencryptedHTTP2, also with TLS. Then lower
// server.MaxHeaderBytes, or one connection without credentials can hold 250 MB.
func (c *ClusterKit) Serve(server *http.Server, l net.Listener, options ...WorkloadOption) error {
	return c.node.Serve(server, l, requestGrace("Serve", options))
}

// Mount serves the application's handler on Options.HTTPAddr, so that other nodes and clients reach it at
// Node.IP. The handler gets every request whose path is not an endpoint of the HTTP API. GET / lists those.
//
// The handler has the TLS settings and the browser checks of [ClusterKit.Serve]. It is otherwise open to
// every client that reaches the address; wrap it in [ClusterKit.Authenticate] to require credentials.
// The address speaks HTTP/1.1. The API's rate limits and its read and write timeouts do not apply to the
// handler. Its clients may keep 10,000 connections in addition to those of the API, or an eighth of the
// process's file limit if that is less. A further connection evicts the one that has been idle longest.
//
// A stopping node serves the handler until it has handed over its partitions, and Options.Withdraw has passed. It
// then closes the address, and waits for the requests in flight. They can use tables, caches, locks and routes
// until they end. [WithGracePeriod] and [WithStreamGracePeriod] say how long the node waits.
//
// Call Mount before Start if hooks copy data through the handler. Like http.Handle, it panics if handler is
// nil or if a handler is already mounted.
func (c *ClusterKit) Mount(handler http.Handler, options ...WorkloadOption) {
	if handler == nil {
		panic(fmt.Errorf("%w: the handler is nil: pass one to Mount", ErrInvalid))
	}
	if err := c.node.Mount(handler, requestGrace("Mount", options)); err != nil {
		panic(err)
	}
}

// WorkloadOption configures a server, a mounted handler, or a route or a job of package workload. The call that
// declares one of those panics with ErrInvalid if an option does not apply to it, or has an invalid value.
type WorkloadOption = attach.Option

// WithGracePeriod sets how long a planned move or a stopping node waits for a request or a job. The period must be
// positive. The default is 30 s. When Run, Shutdown or Stop stops the node, the default is all the time that
// the call has, and no period extends that time.
//
// A request continues undisturbed during the period, and is canceled afterwards. Set a long period for reports or
// uploads that take more than 30 s. Set a short one for long polls, because new requests for the partition may have to
// wait as long, and let a canceled poll respond with status 204, or its client gets 502. A move that only balances the
// cluster waits for up to twice the period.
//
// A canceled handler of a route has one second to return before the next owner starts. If this option sets a longer
// period, the handler gets that period again instead, within the time of a stop. New requests for the partition wait,
// so it must not call a route there.
//
// A job is canceled first, and has the period to return. Afterwards its successor starts regardless.
//
// A failover has no grace period, and a node whose disk is full or stuck gives requests at most 3 s.
func WithGracePeriod(period time.Duration) WorkloadOption {
	return attach.NewOption(attach.OptionGracePeriod, func(o *attach.Options) error {
		return setPeriod(&o.Grace.Period, period)
	})
}

// WithStreamGracePeriod is like [WithGracePeriod] for the requests whose response is a stream, such as server-sent
// events or a WebSocket. The default is 200 ms, because most streams last until one side ends them. Set a longer period
// for streams that end by themselves, such as exports or generated text. It does not apply to jobs.
//
// A response is a stream if the handler has hijacked the connection, or if it is still open 100 ms after a flush.
// Flush within the first 4 KiB, so that a forwarding node notices too. A flush does not make a stream of a response
// with a Content-Length, a Content-Disposition or a status other than 200, or of a gRPC or Connect call that has sent
// only its header. A response that the handler compresses is a stream only if it has events or the messages of a call.
func WithStreamGracePeriod(period time.Duration) WorkloadOption {
	return attach.NewOption(attach.OptionStreamGracePeriod, func(o *attach.Options) error {
		return setPeriod(&o.Grace.Stream, period)
	})
}

func setPeriod(field *time.Duration, period time.Duration) error {
	if period <= 0 {
		return fmt.Errorf("the period is %v: use a positive one", period)
	}
	*field = min(period, inflight.NoLimit)
	return nil
}

// requestGrace returns the grace periods that the options of a server or a mounted handler set.
func requestGrace(call string, options []WorkloadOption) inflight.Grace {
	return attach.ResolveOptions(call, options, attach.OptionHashTags).Grace
}
