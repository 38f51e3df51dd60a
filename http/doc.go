// Package http is internal to ClusterKit, and may change with any release, but for NewServer and
// Listener. What it serves is public, the HTTP API of a node. It shows what the cluster looks like,
// whether this node is healthy, a stream of changes, metrics, and a dashboard. Import it as ckhttp.
//
// GET only reads; operations are POST, and need permission (see [Access]).
// There is no way to join: nodes do so through gossip and the leader's checks.
// openapi.yaml, served at
// /openapi.yaml, describes every endpoint. Errors are JSON:
//
//	{"error":{"code":"missing_parameter","message":"…"}}
//
// One request, from the outside in:
//
//	guard (panics, sizes, paths) ─▶ route (method, permission, query) ─▶ view of one topology ─▶ JSON
//
// The package decides nothing: it shows what its node says. It keeps no
// queue: a stream that falls behind is moved to the newest state, and what is
// remembered for streams that resume is bounded.
package http
