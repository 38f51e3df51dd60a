package clusterkit

import (
	"context"
	"fmt"
	"net/http"

	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/topology"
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
// The handler sees the same request on every node: its URL, headers, Host, RemoteAddr and path values. Its
// context has the deadline, the OpenTelemetry span context and baggage, and the role from
// [ClusterKit.Authenticate]. Request.TLS and all other context values are hidden, even if the request is not
// forwarded. So put routers and middleware that use such values inside the route. Do the same with middleware
// that replaces the body or parses a multipart form.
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
//   - 503 or Unavailable if it finds no reachable owner for five seconds. The handler has not run.
//   - 502 or Unknown if the owner failed or lost the key before it responded. The handler may have run.
//   - 504 or DeadlineExceeded if the owner has not responded a second after the request's deadline.
//
// The route also ends a response that is interrupted later. A stream of gRPC or Connect ends with Unavailable,
// and a WebSocket with the close code 1001. An event stream ends. The client of any other response gets a read
// error, and the route then panics with http.ErrAbortHandler.
//
// The name has 1 to 64 characters from A-Z, a-z, 0-9, ".", "_" and "-". A node may declare 256 routes and jobs.
// Like http.Handle, Route panics if the name is invalid or taken, or if another argument is nil.
func (c *ClusterKit) Route(
	name string, keyOf func(*http.Request) string, handler http.Handler, options ...WorkloadOption,
) http.Handler {
	if keyOf == nil {
		panic(fmt.Errorf("%w: route %q has a nil key function: pass one", ErrInvalid, name))
	}
	routed, err := c.node.AddRoute(name, keyOf, handler, resolveOptions("Route", options))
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
//     its progress with context.WithoutCancel.
//   - The node has had no lease for Failover.RideThrough, or learns that it was marked as down. The successor
//     does not wait for the job to return, and starts at least 100 ms after the cancellation.
//   - The partition gets a new epoch on the same node, as in a split. The job restarts after it has returned.
//
// A paused process observes the cancellation late, so protect side effects with the token. If
// Failover.OnQuorumLoss is Serve, a job also keeps running on a node in a network partition.
//
// If job returns an error or panics, the node logs that and calls it again, after a backoff that grows from
// 100 ms to 30 s. If it returns nil, it runs again only after one of the cases above. A job that keeps failing
// appears in Health.ServiceProblems on every node. If it fails in all partitions of one node for 30 s, and works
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
	mustDeclare(c.node.AddJob(workload, func(ctx context.Context, token node.Token) error {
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
	mustDeclare(c.node.AddJob(workload, func(ctx context.Context, token node.Token) error {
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
