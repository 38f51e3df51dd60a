// Package route serves HTTP requests on the primary of their key. The package is not public API.
//
// Suppose that a load balancer sends a request for the room "lobby" to node-1, and that node-2 is the primary of that
// key. Node-1 is the entry node. It finds the key, and forwards the request over the cluster port. An envelope in a
// header carries what HTTP does not, such as the key and the client's role. Node-2 runs the handler, and node-1 relays
// its response to the client. Had the request reached node-2, it would have called the handler directly, and the
// handler could not tell the difference.
//
// # One request, two paths
//
//	local:      client ── handlerRequest ── handler ── response ── client
//	forwarded:  client ── sealEnvelope ┄┄ openEnvelope ── handlerRequest ── handler
//	            handler ── response ── linkWriter ┄┄ relay ── response ── client
//
// Both paths build the handler's request with handlerRequest, which hides what an envelope cannot carry. On the way
// back, the entry node is a proxy: it relays the status, the headers, the body and the trailers. The type response
// offers a handler only what works on both paths. It also ends an interrupted response, on either node.
// transport.go explains how clients share the connections between nodes.
//
// # Loops
//
// Suppose that node-1 found the primary in topology version 70, and that version 71 moves the partition to node-3. If
// two nodes with different versions each forwarded the request to the other, it would never arrive. The envelope
// therefore has the sender's version, and the receiver waits until it has applied that one. Node-2 has 71 and finds
// another primary, so it returns the request to node-1 with that version; see returnRequest. Node-1 then forwards it to
// node-3. Each further hop needs another committed change of the primary.
//
// If the sender has already streamed the body, the receiver forwards the request itself.
//
// # Retries
//
// A node retries a request only until it has obtained a connection for it. The handler therefore runs at most once.
// Status 503 means that it has not run, and status 502 that it may have. rpcCodes has their codes in gRPC.
//
// # Forged envelopes
//
// Only the server on the cluster port reads envelopes, so a client cannot supply one. That server must never take a
// client's bytes for a request, so it closes a connection after each exchange that could leave such bytes behind; see
// guardConnection.
package route
