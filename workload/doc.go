// Package workload runs your code on the node that owns a key, and keeps your state in that node's memory. Suppose that
// three nodes serve game rooms, and that every node runs this code:
//
//	rooms := workload.NewState(ck, "rooms", options)
//	score := workload.NewFunc(ck, "score", roomOfPoint, addPoint)
//	leaders := workload.NewQuery(ck, "leaders", findLeaders)
//	mux.Handle("/rooms/{room}/", workload.Route(ck, "rooms", roomOfRequest, handler))
//	workload.Singleton(ck, "billing", sendInvoices)
//
// All calls of score and all requests for the room "lobby" now meet in one process, whichever node receives them, and
// find the room in rooms there. leaders asks every partition, and sendInvoices runs on one node. If a node stops or
// fails, others take its work over. [RunOnPrimary] runs a job for each partition. [Routes and jobs] teaches all of
// these, and how to protect data from work that overlaps after a network cut.
//
// Declare each under the same name on every node that can run it. Only a state must precede Start. A name has 1 to 64
// characters from A-Z, a-z, 0-9, ".", "_" and "-", and a node may declare 256. Like http.Handle, a declaration panics
// if its name is invalid or taken, or if an argument is nil. All functions are safe for concurrent use.
//
// # Middleware
//
// The handler of a route sees the same request on every node: its URL, headers, Host, RemoteAddr, and the path values
// that Request.Pattern names. Its context has the deadline, the OpenTelemetry span context and baggage, and the role
// from ClusterKit.Authenticate. Request.TLS and all other values cannot travel between nodes, so the route hides them
// even from a request that it does not forward.
//
// Put routers and middleware that set such values inside the route. Do the same with middleware that replaces the body,
// parses a multipart form, or recovers from panics.
//
// Put middleware that needs the client's connection outside, for example to set deadlines or send early hints. Inside,
// a handler can flush and hijack, but informational responses are dropped, and deadlines return http.ErrNotSupported.
// So does full duplex on HTTP/1; use HTTP/2 or a WebSocket. Outer middleware that wraps the ResponseWriter should give
// it an Unwrap method, so that the route can interrupt the connection.
//
// # Interrupted responses
//
// If the owner loses the key in the middle of a response, the route ends it, so that a part never looks complete. An
// ordinary client gets a read error, and the route panics with http.ErrAbortHandler. A WebSocket ends with the close
// code 1001, a stream of gRPC or Connect with Unavailable, and a stream of server-sent events simply ends. The
// handler's reads and writes fail 200 ms after its context is canceled.
//
// # gRPC
//
// The handler may be a *grpc.Server; see [Route a gRPC service]. The ReadTimeout and WriteTimeout of your http.Server
// then limit streams, and grpc.SetSendCompressor fails. Stop the node before you call GracefulStop, which discards the
// replies of the calls in flight. A client's retry policy retries the route's Unavailable, but never the handler's own
// errors.
//
// [Routes and jobs]: https://github.com/skshohagmiah/clusterkit/blob/main/docs/routes-and-jobs.md
// [Route a gRPC service]: https://github.com/skshohagmiah/clusterkit/blob/main/docs/grpc.md
package workload
