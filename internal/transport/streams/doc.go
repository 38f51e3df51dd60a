// Package streams routes connections for application-defined protocols to their listeners.
// Nodes open streams on the cluster port and identify themselves by NodeID. Programs outside the
// cluster open streams through HTTPAddr and have no NodeID.
//
// Each stream starts with a handshake:
//
//	dialer ── protocol, source NodeID, target NodeID ──▶ acceptor
//	       ◀── status: accepted, or a rejection reason ──
//
// Each field is a string with a one-byte length prefix. The status is one byte. After the
// handshake, the connection belongs to the application.
package streams
