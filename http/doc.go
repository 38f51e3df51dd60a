// Package http serves the HTTP API of a node: the topology, health checks, an event stream, metrics, operator
// commands and a dashboard. The endpoints are public API. The Go names are not public API, and may change in any
// release, except for NewServer and Listener. Import it as ckhttp.
//
// Suppose that an operator sends POST /nodes/node-3/drain to a follower. The handler checks the token,
// and passes the command to its [Node], which has the leader commit it. The response follows when this
// node has applied that version, so a GET that comes next already shows the drain.
//
// A node serves this API at its HTTPAddr. [ClusterKit.Handler] returns it for another server, and
// [ClusterKit.Mount] serves the handlers of an application next to it.
//
// GET requests never change state. Operations use POST and require permission (see [Access]). No
// endpoint adds a node: nodes join through gossip, and the leader admits them. openapi.yaml, served at
// /openapi.yaml, describes every endpoint. Errors are JSON:
//
//	{"error":{"code":"missing_parameter","message":"…"}}
//
// A request passes through these stages:
//
//  1. [Handler.ServeHTTP] recovers panics, limits sizes and validates the path.
//  2. The route checks the origin, the permission, the query and the rate limit.
//  3. The endpoint reads an immutable topology, or calls the [Node], and writes the response.
//
// The package makes no cluster decisions; it reports what its [Node] returns. It does not queue
// events. A slow event stream skips ahead to the latest topology, and the history from which streams
// resume is bounded.
//
// # Subpackages
//
// A client that reads GET /cluster decodes it with [api], the only subpackage that is public API. [httpjson] has the
// responses that only the CLI decodes, and the directory ui has the dashboard. [mount] tracks the requests of the
// application's handlers and servers, so that a stopping node can wait for them.
//
// [ClusterKit.Handler]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.Handler
// [ClusterKit.Mount]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.Mount
// [api]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/http/api
// [httpjson]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/http/httpjson
// [mount]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/http/mount
package http
