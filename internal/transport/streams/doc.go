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
package streams
