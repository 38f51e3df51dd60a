package clusterkit

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/quiesce"
	"github.com/skshohagmiah/clusterkit/http/route"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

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
	mustDeclare(c.node.Mount(handler, resolveOptions("Mount", options, optionHashTags).Grace))
}

// Route returns a handler that runs handler on the primary of each request's key. It works in any server.
// Other nodes forward the request over the cluster port, including streamed bodies, HTTP/2 and WebSockets.
// Every node must declare the route under the same name, before or after Start. A node with Options.ForwardOnly
// declares only the routes that it receives requests for, and may pass a nil handler.
//
// The node that receives a request calls keyOf once. That function may read up to 1 MiB of the body, and
// handler still gets all of it. Both functions are called concurrently.
//
// The handler sees the same request on every node: its URL, headers, Host, RemoteAddr, and the path values that
// Request.Pattern names. Its context has the deadline, the OpenTelemetry span context and baggage, and the role
// from [ClusterKit.Authenticate]. Request.TLS and all other path and context values are hidden, even if the
// request is not forwarded. So put routers and middleware that use such values inside the route. Do the same with
// middleware that replaces the body, parses a multipart form, or recovers from panics.
//
// The handler can flush and hijack. Informational responses are dropped, and [http.ResponseController] returns
// http.ErrNotSupported for deadlines, and for full duplex on HTTP/1. Send early hints and set deadlines in
// middleware outside the route, and use HTTP/2 or a WebSocket for full duplex. Middleware that wraps the
// ResponseWriter should give it an Unwrap method, so that the route can interrupt the connection.
//
// The request's context is canceled, with the cause ErrNotPrimary, before the node loses the key. Reads and
// writes of the connection fail 200 ms later. A planned move first waits for the requests in flight; see
// [WithGracePeriod] and [WithStreamGracePeriod]. A handler may call other routes. A paused process observes
// the cancellation late, so store data with a table or with [ClusterKit.Write].
//
// A node that is cut off cancels the context only Failover.RideThrough after its lease has expired, when a new
// owner may already serve. Writes to the response block while the node has no lease.
//
// The handler runs at most once for each request. The route itself responds with these statuses, or with these
// codes to a client of gRPC or Connect:
//   - 400 or InvalidArgument if keyOf returns "" or more than 4,096 bytes.
//   - 413 or ResourceExhausted if keyOf returns "" after it has tried to read more than 1 MiB.
//   - 503 or Unavailable if it finds no reachable owner for five seconds. The handler has not run.
//   - 502 or Unknown if the owner failed or lost the key before it responded. The handler may have run.
//   - 504 or DeadlineExceeded if the owner has not responded a second after the request's deadline.
//
// The route also ends a response that is interrupted later. A stream of gRPC or Connect ends with Unavailable,
// and a WebSocket with the close code 1001. An event stream ends. The client of any other response gets a read
// error, and the route then panics with http.ErrAbortHandler.
//
// The handler may be a *grpc.Server; see docs/grpc.md. The ReadTimeout and WriteTimeout of your http.Server then limit
// streams, and grpc.SetSendCompressor fails. Stop the node before you call GracefulStop, which discards the replies of
// the calls in flight. A client's retry policy retries the route's Unavailable, but never the handler's own errors. It
// may also retry a call whose connection broke, although that call may have run.
//
// A route that is never idle, and calls itself within one partition in every request, cannot finish its requests for a
// move. Give the inner calls their own route.
//
// The name has 1 to 64 characters from A-Z, a-z, 0-9, ".", "_" and "-". A node may declare 256 routes and jobs.
// Like http.Handle, Route panics if the name is invalid or taken, or if another argument is nil.
func (c *ClusterKit) Route(
	name string, keyOf func(*http.Request) string, handler http.Handler, options ...WorkloadOption,
) http.Handler {
	if keyOf == nil {
		panic(fmt.Errorf("%w: route %q has a nil key function: pass one", ErrInvalid, name))
	}
	routed, err := c.node.Workloads.AddRoute(name, keyOf, handler, resolveOptions("Route", options))
	mustDeclare(err)
	return routed
}

// RunOnPrimary runs job once for each partition, on the partition's primary. It does not block, and each
// call of job has its own goroutine. Declare the job under the same name on every node that can run it, before
// or after Start. A partition whose primary has not declared it does not run it, so primary roles prefer the
// nodes that have.
//
// The job must return when its context is canceled. That happens in these cases:
//   - A planned move or a shutdown begins. The successor starts after the job has returned, or after its grace
//     period; see [WithGracePeriod]. The partition keeps serving during that time, so the job can still save
//     its progress with context.WithoutCancel. Requests continue too, and must now save before they reply; see
//     "State in memory" in docs/routes-and-jobs.md.
//   - The node has had no lease for Failover.RideThrough, or learns that it was marked as down. The successor
//     does not wait for the job to return, and starts at least 100 ms after the cancellation.
//   - The partition gets a new epoch on the same node, as in a split. The job restarts after it has returned.
//
// A paused process observes the cancellation late, so protect side effects with the token.
//
// If job returns an error or panics, the node logs that and calls it again, after a backoff that grows from
// 100 ms to 30 s. If it returns nil, it runs again only after one of the cases above. A job that keeps failing
// appears in Health.Problems on every node. If it fails in all partitions of one node for 30 s, and works
// on other nodes, those partitions move.
//
// RunOnPrimary panics if job is nil, or if the name is invalid or taken; see [ClusterKit.Route].
func (c *ClusterKit) RunOnPrimary(
	name string, job func(ctx context.Context, partition int, token FencingToken) error, options ...WorkloadOption,
) {
	if job == nil {
		panic(fmt.Errorf("%w: job %q is nil: pass a function", ErrInvalid, name))
	}
	workload := topology.Workload{Kind: topology.WorkloadJob, Name: name}
	mustDeclare(c.node.Workloads.AddJob(workload, func(ctx context.Context, token node.Token) error {
		return job(ctx, token.Partition, FencingToken(token))
	}, jobGracePeriod("RunOnPrimary", options)))
}

// Singleton runs job on one node of the cluster. "clusterkit status" shows that node.
//
// The cluster gives each singleton a home partition, which the token names, and runs it on that partition's primary.
// The rules of [ClusterKit.RunOnPrimary] apply. It also spreads the singletons evenly over the nodes that declare
// them, whatever their weights: six singletons on six nodes run one on each. Singletons share a home, and so a node,
// only if there are more of them than partitions.
//
// A successor's token has a higher Epoch. Compare only that field, because the home can change: in a split, or if no
// node declares the singleton for a while.
func (c *ClusterKit) Singleton(
	name string, job func(ctx context.Context, token FencingToken) error, options ...WorkloadOption,
) {
	if job == nil {
		panic(fmt.Errorf("%w: singleton %q is nil: pass a function", ErrInvalid, name))
	}
	workload := topology.Workload{Kind: topology.WorkloadSingleton, Name: name}
	mustDeclare(c.node.Workloads.AddJob(workload, func(ctx context.Context, token node.Token) error {
		return job(ctx, FencingToken(token))
	}, jobGracePeriod("Singleton", options)))
}

// mustDeclare panics with the error of a declaration. Such an error is a bug in the program, and a caller that
// ignored it would silently lack a route or a job.
func mustDeclare(err error) {
	if err != nil {
		panic(err)
	}
}

// WorkloadOption configures a route, a job, a mounted handler or a server. The call that declares one of those panics
// with ErrInvalid if an option does not apply to it, or has an invalid value.
type WorkloadOption struct {
	name  string
	apply func(*route.Options) error
}

// The names of the options, for errors.
const (
	optionHashTags          = "WithHashTags"
	optionGracePeriod       = "WithGracePeriod"
	optionStreamGracePeriod = "WithStreamGracePeriod"
)

// WithHashTags makes a route place keys as the tables of package replica do: "cart/{alice}/3" belongs to the
// partition of "alice". The handler then runs on the node that stores the key. By default, a route hashes the
// whole key, as GetPartition and Write do.
func WithHashTags() WorkloadOption {
	return WorkloadOption{optionHashTags, func(o *route.Options) error {
		o.HashTags = true
		return nil
	}}
}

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
	return WorkloadOption{optionGracePeriod, func(o *route.Options) error { return setPeriod(&o.Grace.Period, period) }}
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
	return WorkloadOption{optionStreamGracePeriod, func(o *route.Options) error {
		return setPeriod(&o.Grace.Stream, period)
	}}
}

func setPeriod(field *time.Duration, period time.Duration) error {
	if period <= 0 {
		return fmt.Errorf("the period is %v: use a positive one", period)
	}
	*field = min(period, quiesce.Never)
	return nil
}

// resolveOptions applies the options of a call. It panics if one is invalid, or has one of the refused names.
func resolveOptions(call string, options []WorkloadOption, refused ...string) route.Options {
	var resolved route.Options
	for _, option := range options {
		if slices.Contains(refused, option.name) {
			panic(fmt.Errorf("%w: %s does not apply to %s: remove the option", ErrInvalid, option.name, call))
		}
		if option.apply == nil {
			continue
		}
		if err := option.apply(&resolved); err != nil {
			panic(fmt.Errorf("%w: %s: %w", ErrInvalid, option.name, err))
		}
	}
	return resolved
}

// jobGracePeriod returns the grace period that the options of a job set, or 0.
func jobGracePeriod(call string, options []WorkloadOption) time.Duration {
	return resolveOptions(call, options, optionHashTags, optionStreamGracePeriod).Grace.Period
}

// ReportLoad adds a cost to the load of a key, so that the planner can give its partition a less busy node.
//
// Routes, tables, caches and state machines already count 1 for each request that they serve. Call ReportLoad for work
// that they do not see, or that is much heavier than a request:
//
//	ck.ReportLoad(tenant, float64(len(batch))) // a job has processed a batch
//	ck.ReportLoad(tenant, 50)                  // this request has cost as much as 50 others
//
// The unit of cost is one ordinary request, because all kinds of load add up. A node with 100 a second always counts
// as busy. Report only work that moves with the primary of the key. Any node may report it.
//
// The key selects its partition as in [ClusterKit.GetPartition]. For a table, or a route with [WithHashTags], pass
// the hash tag if the key has one. A job that works on a whole partition can call [ClusterKit.ReportPartitionLoad].
//
// ReportLoad is safe for concurrent use, does not block or allocate, and does not retain key. It ignores a cost that
// is not a positive number, and any call before the node has learned the topology. The resolution of cost is 0.001,
// and its limit is 1e9.
func (c *ClusterKit) ReportLoad(key string, cost float64) {
	if _, p := c.node.Ownership.Locate(key); p != nil {
		c.node.Ownership.Meter().Add(p.Index, key, cost)
	}
}

// ReportPartitionLoad is [ClusterKit.ReportLoad] for work that has no single key, such as that of a job of
// [ClusterKit.RunOnPrimary]. partition is an index, like FencingToken.Partition. One that does not exist is ignored.
func (c *ClusterKit) ReportPartitionLoad(partition int, cost float64) {
	c.node.Ownership.Meter().Add(partition, "", cost)
}
