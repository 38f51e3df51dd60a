// Package streams routes connections for application-defined protocols to their listeners.
// Nodes open streams on the cluster port and identify themselves by NodeID. Programs outside the
// cluster open streams through HTTPAddr and have no NodeID.
//
// Each stream starts with a handshake:
//
//	dialer ── protocol, source NodeID, target NodeID, version ──▶ acceptor
//	       ◀── status: accepted, or a rejection reason ──────────
//
// The version and the status are one byte each. The other fields are strings with a one-byte length prefix.
// An acceptor that rejects the version adds the lowest and the highest version that it supports. After the
// handshake, the connection belongs to the application.
//
// # Tunnels
//
// A tunnel carries a client's connection through one node to another, for a client that can reach only the first.
//
//	client ── POST /forward?node=B ──▶ node A ── cluster port: TunnelHeader ──▶ node B
//	       ◀───────────── TLS, the token and HTTP requests, end to end ─────────────▶
//
// Suppose that a client reaches node A through a published port, and needs a key on node B. It asks A for a tunnel, and
// then starts TLS and sends its token through it, as on a new connection to B. Node A only copies bytes. Node B serves
// them like a new, unauthenticated connection to its HTTP API, so the client has exactly the rights that it would have
// if it connected directly, and none of A's.
//
// On the cluster port, A sends the [TunnelHeader] as JSON after a two-byte length, and B responds with one byte.
package streams
